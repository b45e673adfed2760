//! Maps the source's names and types to ClickHouse's.

use towpath_copy::messages::{Column, Name, Problem, Table, TypeKind};
use towpath_copy::translation::{Dialect, Limits};

use crate::values::{ColumnType, Scalar};

/// The limit for the [`file_name_bytes`] of a database and a table together.
pub(crate) const MAX_NAMES_BYTES: usize = 213;
/// The room that the storage database's name must leave for a [`stem`] and its suffix.
pub(crate) const MIN_TABLE_NAME_BYTES: usize = MAX_STEM_BYTES + 32;
const MAX_STEM_BYTES: usize = 64;
/// Column names that the server stores without their quotes in a key or an index. It then misreads the table, or cannot
/// load it.
const UNQUOTED_KEYWORDS: [&str; 6] = ["false", "inf", "infinity", "nan", "not", "true"];
const MAX_PRECISION: u8 = 76;
/// The scale of a decimal whose precision is unconstrained, or above [`MAX_PRECISION`].
const DEFAULT_SCALE: u8 = 30;

#[derive(Debug, Default)]
pub(crate) struct ClickHouseDialect {
    pub(crate) date_years: Option<(u32, u32)>,
    pub(crate) timestamp_years: Option<(u32, u32)>,
    pub(crate) max_name_bytes: usize,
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

    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem> {
        if table.columns.is_empty() {
            return Err(Problem::new(
                "it has no columns",
                "add a column, or exclude the table",
            ));
        }
        table.indexes.clear();
        for column in &mut table.columns {
            column.is_nullable &= !table.key.contains(&column.id);
            let data_type = column.r#type.get_or_insert_default();
            // MySQL's only decimals without a precision are `BIGINT UNSIGNED` and `BIT(64)`.
            let is_unsigned = matches!(engine, "mysql" | "mariadb") && data_type.modifiers.is_empty();
            if data_type.kind() != TypeKind::Decimal || is_unsigned {
                data_type.modifiers.clear();
            } else if decimal(&data_type.modifiers).is_none() {
                data_type.modifiers = vec![MAX_PRECISION.to_string(), DEFAULT_SCALE.to_string()];
            }
            let name = scalar(data_type.kind(), &data_type.modifiers).to_string();
            data_type.name = Some(Name::new("", name));
        }
        Ok(Vec::new())
    }
}

/// Returns the type of a column that the dialect has adapted.
pub(crate) fn column_type(column: &Column) -> ColumnType {
    let data_type = column.r#type.as_ref();
    ColumnType {
        scalar: data_type.map_or(Scalar::Text, |own| scalar(own.kind(), &own.modifiers)),
        is_nullable: column.is_nullable,
    }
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
