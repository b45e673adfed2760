//! SQLite's names, types and values.

use rusqlite::types::Value;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::messages::{Column, Name, Problem, Table, TypeKind};
use towpath_copy::sink::{Place, Role};
use towpath_copy::translation::{Dialect, Limits, from_hex, to_hex};

#[derive(Debug)]
pub(crate) struct SqliteDialect;

impl Dialect for SqliteDialect {
    fn is_native(&self, _engine: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits::NONE
    }

    /// Builds the table's name in lowercase. SQLite ignores case, and lowercase names let the sink notice when two of
    /// them collide.
    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        let prefix = schema.map(|schema| format!("{schema}_")).unwrap_or_default();
        let name = (prefix + name).to_ascii_lowercase();
        if name.starts_with("sqlite_") || name.starts_with("_towpath") {
            return Err("is reserved".to_owned());
        }
        Ok(Name::new("", name))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        if name.eq_ignore_ascii_case("_rowid_") {
            return Err("is reserved".to_owned());
        }
        Ok(name.to_ascii_lowercase())
    }

    fn adapt(&self, table: &mut Table, _engine: &str) -> Result<Vec<String>, Problem> {
        for column in &mut table.columns {
            let r#type = column.r#type.get_or_insert_default();
            if r#type.kind() == TypeKind::Boolean {
                // Store booleans as integers. The sink then converts the values to 0 and 1.
                r#type.set_kind(TypeKind::Int16);
            }
            let name = match r#type.kind() {
                TypeKind::Int16 | TypeKind::Int32 | TypeKind::Int64 => "INTEGER",
                TypeKind::Float32 | TypeKind::Float64 => "REAL",
                TypeKind::Binary => "BLOB",
                // Everything else is text, including decimals, which SQLite's numeric types would round.
                _ => "TEXT",
            };
            r#type.name = Some(Name::new("", name));
        }
        Ok(Vec::new())
    }
}

/// The type that [`SqliteDialect::adapt`] has chosen.
pub(crate) fn type_name(column: &Column) -> &str {
    let name = column.r#type.as_ref().and_then(|r#type| r#type.name.as_ref());
    name.map_or("", |name| &name.name)
}

/// Converts a value from the stream's text. SQLite parses the text of an integer itself.
pub(crate) fn to_value(column: &Column, text: Option<&[u8]>) -> Value {
    let Some(text) = text.map(String::from_utf8_lossy) else {
        return Value::Null;
    };
    let parsed = match type_name(column) {
        "REAL" => text.parse().ok().map(Value::Real),
        "BLOB" => from_hex(text.as_bytes()).map(Value::Blob),
        _ => None,
    };
    parsed.unwrap_or_else(|| Value::Text(text.into_owned()))
}

/// Converts a value to the stream's text.
pub(crate) fn to_text(value: Value) -> Option<Vec<u8>> {
    let text = match value {
        Value::Null => return None,
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Text(text) => text,
        Value::Blob(bytes) => to_hex(&bytes),
    };
    Some(text.into_bytes())
}

pub(crate) fn visible_name(table: &Table) -> &str {
    table.name.as_ref().map_or("", |name| &name.name)
}

pub(crate) fn quoted_table(place: &Place) -> String {
    match place.role {
        Role::Visible => quote_identifier(visible_name(&place.definition)),
        Role::Staging => format!("_towpath_staging_{}", place.number),
    }
}

pub(crate) fn column_list<'a>(columns: impl IntoIterator<Item = &'a Column>) -> String {
    columns
        .into_iter()
        .map(|column| quote_identifier(&column.name))
        .collect::<Vec<_>>()
        .join(", ")
}
