//! Maps the source's names and types to ClickHouse's.

use towpath_copy::messages::{
    Column, Conversion, Fallback, Name, Problem, Table, Translation, Type, TypeKind,
};
use towpath_copy::translation::{Dialect, Limits};

use crate::layouts::Layouts;
use crate::numbers::{self, MAX_PRECISION};
use crate::values::{ColumnType, Scalar};

/// The limit for the [`file_name_bytes`] of a database and a table together.
pub(crate) const MAX_NAMES_BYTES: usize = 213;
/// The room that the storage database's name must leave for a [`stem`] and its suffix.
pub(crate) const MIN_TABLE_NAME_BYTES: usize = MAX_STEM_BYTES + 32;
const MAX_STEM_BYTES: usize = 64;
/// Column names that the server stores without their quotes in a key or an index. It then misreads the table, or cannot
/// load it.
const UNQUOTED_KEYWORDS: [&str; 6] = ["false", "inf", "infinity", "nan", "not", "true"];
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
                    scalar = numbers::widened(scalar);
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

/// Returns the type of a column that the dialect has adapted.
pub(crate) fn column_type(column: &Column) -> ColumnType {
    let scalar = |own: &Type| match own.name.as_ref().map(|name| name.name.as_str()) {
        Some("UInt8") => Scalar::UInt8,
        Some("UInt16") => Scalar::UInt16,
        Some("UInt32") => Scalar::UInt32,
        // The modifiers are the digits that the column accepts, which can be fewer than its type has.
        Some(name) if name.starts_with("Decimal(76,") => numbers::widened(scalar(own.kind(), &own.modifiers)),
        _ => scalar(own.kind(), &own.modifiers),
    };
    ColumnType {
        scalar: column.r#type.as_ref().map_or(Scalar::Text, scalar),
        is_nullable: column.is_nullable,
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
            numbers::accepted_digits(declared(0).zip(declared(1)), is_key)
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

fn scalar(kind: TypeKind, modifiers: &[String]) -> Scalar {
    match kind {
        TypeKind::Boolean => Scalar::Bool,
        TypeKind::Int16 => Scalar::Int16,
        TypeKind::Int32 => Scalar::Int32,
        TypeKind::Int64 => Scalar::Int64,
        TypeKind::Float32 => Scalar::Float32,
        TypeKind::Float64 => Scalar::Float64,
        TypeKind::Decimal => decimal(modifiers).unwrap_or(Scalar::UInt64),
        TypeKind::Binary => Scalar::Binary,
        TypeKind::Date => Scalar::Date,
        TypeKind::Timestamp => Scalar::Timestamp,
        TypeKind::Instant => Scalar::Instant,
        TypeKind::Uuid => Scalar::Uuid,
        // Store JSON as text, because ClickHouse's JSON type drops nulls and rejects top-level arrays.
        TypeKind::Json | TypeKind::Unspecified | TypeKind::Text | TypeKind::Time | TypeKind::Duration => {
            Scalar::Text
        }
    }
}

fn decimal(modifiers: &[String]) -> Option<Scalar> {
    let precision = modifiers.first()?.parse().ok()?;
    let scale = modifiers.get(1)?.parse().ok()?;
    (1..=MAX_PRECISION)
        .contains(&precision)
        .then_some(Scalar::Decimal { precision, scale })
}

pub(crate) fn view_name(table: &Table) -> &str {
    table.name.as_ref().map_or("", |name| &name.name)
}

/// The length of a name on the server's disk, where special characters are percent-encoded.
pub(crate) fn file_name_bytes(name: &str) -> usize {
    let is_special = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    name.len() + 2 * name.bytes().filter(is_special).count()
}

/// Derives the name of a storage or its column from the source's name. The result has no leading `_`, which the sink's
/// own names and ClickHouse's virtual columns use, and no `.`, which would denote a subcolumn.
pub(crate) fn stem(name: &str) -> String {
    let mut stem = name.replace(|c: char| !c.is_alphanumeric(), "_");
    if !stem.starts_with(char::is_alphabetic) {
        stem.insert(0, 'x');
    }
    if UNQUOTED_KEYWORDS.contains(&stem.to_ascii_lowercase().as_str()) {
        stem.push('_');
    }
    while file_name_bytes(&stem) > MAX_STEM_BYTES {
        stem.pop();
    }
    stem
}

/// Returns the [`stem`] of `name`, with a number if it is taken.
pub(crate) fn unused_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let stem = stem(name);
    let numbered = (2..u32::MAX).map(|number| format!("{stem}_{number}"));
    let mut names = std::iter::once(stem.clone()).chain(numbered);
    names.find(|name| !is_taken(name)).expect("few names are taken")
}
