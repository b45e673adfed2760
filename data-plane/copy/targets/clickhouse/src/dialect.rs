//! Adapts the source's tables to ClickHouse's names and types.

use towpath_copy::messages::{Column, Conversion, Fallback, Name, Problem, Table, Translation, TypeKind};
use towpath_copy::translation::{Dialect, Limits};

use crate::layouts::Layouts;
use crate::names::file_name_bytes;
use crate::types::{MAX_PRECISION, accepted_digits, decimal, scalar, widened};
use crate::values::Scalar;

/// The scale of unconstrained and wide decimals before [`TYPES_FOR_QUERIES`].
const FIRST_DEFAULT_SCALE: u8 = 30;
/// The revision that keeps declared scales, unsigned integers, and `NOT NULL` on dates.
const TYPES_FOR_QUERIES: u32 = 1;

#[derive(Debug, Default)]
pub(crate) struct ClickHouseDialect {
    pub(crate) date_years: Option<(u32, u32)>,
    pub(crate) timestamp_years: Option<(u32, u32)>,
    pub(crate) max_name_bytes: usize,
    pub(crate) layouts: Layouts,
}

impl Dialect for ClickHouseDialect {
    fn is_native(&self, _engine: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits {
            holds_special_floats: true,
            date_years: self.date_years,
            timestamp_years: self.timestamp_years,
            ..Limits::NONE
        }
    }

    fn trims_padding(&self) -> bool {
        true
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        let name = schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}_{name}"));
        if file_name_bytes(&name) > self.max_name_bytes {
            return Err("is too long for ClickHouse".to_owned());
        }
        Ok(Name::new("", self.column_identity(&name)?))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        if name.starts_with("_towpath") {
            return Err("has a reserved prefix".to_owned());
        }
        Ok(name.to_owned())
    }

    fn adapt(&self, table: &mut Table, _engine: &str) -> Result<Vec<String>, Problem> {
        if table.columns.is_empty() {
            return Err(Problem::new(
                "it has no columns",
                "add a column, or exclude the table",
            ));
        }
        table.indexes.clear();
        for column in &mut table.columns {
            column.is_nullable &= !table.key.contains(&column.id);
        }
        Ok(Vec::new())
    }

    fn refine(
        &self,
        engine: &str,
        source: &Table,
        table: &mut Table,
        translation: &mut Translation,
    ) -> Result<(), Problem> {
        let is_mysql = matches!(engine, "mysql" | "mariadb");
        for column in &mut table.columns {
            let Some(original) = source.column(column.id) else {
                continue;
            };
            let conversion = translation
                .conversions
                .get(&column.id)
                .copied()
                .unwrap_or_default();
            let data_type = column.r#type.get_or_insert_default();
            // MySQL's only decimals without a precision are `BIGINT UNSIGNED` and `BIT(64)`.
            if data_type.kind() != TypeKind::Decimal || (is_mysql && data_type.modifiers.is_empty()) {
                data_type.modifiers.clear();
            } else {
                let is_key = table.key.contains(&column.id);
                let digits = decimal_digits(&data_type.modifiers, &conversion, is_key, translation.revision);
                data_type.modifiers = digits.map(|count| count.to_string()).into();
            }

            let mut scalar = scalar(data_type.kind(), &data_type.modifiers);
            if translation.revision >= TYPES_FOR_QUERIES {
                scalar = as_unsigned(scalar, original);
                if !conversion.rounds {
                    scalar = widened(scalar);
                }
                // Only MySQL has invalid dates, which become NULL by default.
                if !is_mysql && conversion.fallback() != Fallback::Null {
                    column.is_nullable &= original.is_nullable;
                }
            }
            data_type.name = Some(Name::new("", scalar.to_string()));
        }

        if engine == "postgresql" {
            translation.keeps_expressions = true;
            translation.incomparable_columns = incomparable_columns(source, table, translation);
        }
        table.target_layout = self.layouts.resolve(source, table, self.max_name_bytes)?;
        Ok(())
    }

    fn revision(&self) -> u32 {
        TYPES_FOR_QUERIES
    }

    fn unmatched_rules(&self, sources: &[&Table]) -> Vec<String> {
        self.layouts.unmatched(sources)
    }
}

/// Returns the precision and scale for a decimal whose source or cast rule has these `modifiers`.
fn decimal_digits(modifiers: &[String], conversion: &Conversion, is_key: bool, revision: u32) -> [u8; 2] {
    let is_first = revision < TYPES_FOR_QUERIES;
    match decimal(modifiers) {
        Some(Scalar::Decimal { precision, scale }) if is_first || conversion.rounds => [precision, scale],
        _ if is_first => [MAX_PRECISION, FIRST_DEFAULT_SCALE],
        _ => {
            let declared = |at: usize| modifiers.get(at)?.parse().ok();
            accepted_digits(declared(0).zip(declared(1)), is_key)
        }
    }
}

/// Returns the unsigned type for the signed `scalar` that holds one of MySQL's unsigned integers.
fn as_unsigned(scalar: Scalar, original: &Column) -> Scalar {
    let name = original.r#type.as_ref().and_then(|own| own.name.as_ref());
    match (name.map(|name| name.name.as_str()), scalar) {
        (Some("tinyint unsigned"), Scalar::Int16) => Scalar::UInt8,
        (Some("smallint unsigned"), Scalar::Int32) => Scalar::UInt16,
        (Some("mediumint unsigned"), Scalar::Int32) | (Some("int unsigned"), Scalar::Int64) => Scalar::UInt32,
        _ => scalar,
    }
}

/// Returns the source's names of the columns whose names, values or comparisons differ in the copy.
fn incomparable_columns(source: &Table, table: &Table, translation: &Translation) -> Vec<String> {
    let is_exact = |own: &Conversion| {
        own.fallback() != Fallback::Null && !own.rounds && (own.is_array || own.cast_kind == own.source_kind)
    };
    let is_comparable = |original: &Column| {
        original.collation.is_none()
            && table
                .column(original.id)
                .is_some_and(|column| column.name == original.name)
            && translation.conversions.get(&original.id).is_none_or(is_exact)
    };
    let others = source.columns.iter().filter(|original| !is_comparable(original));
    others.map(|original| original.name.clone()).collect()
}
