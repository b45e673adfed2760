//! Parses the JSON of a document into cells, in the same way for a record and for a stored document. Numbers keep every
//! digit.

use std::sync::Arc;

use bytestring::ByteString;
use serde_json::value::RawValue;
use towpath_connect::verify::{RowKey, TargetRow};
use towpath_connect::{ConnectorError, Map, Result, Value};
use towpath_connector_kit::spelling;
use towpath_json::{Cursor, Kind, Number, SyntaxError};

use super::definitions::{NO_SOURCE, unverifiable_index};

/// The search engines' own limit on nesting depth. It also bounds the recursion.
const MAX_DEPTH: usize = 1000;

pub(crate) type Cells = Vec<(Arc<str>, Option<Value>)>;

pub(super) fn stored_row(index: &str, key: RowKey, source: Option<&RawValue>) -> Result<TargetRow> {
    let source = source.ok_or_else(|| unverifiable_index(index, NO_SOURCE))?;
    let cells = fields(source.get().as_bytes())?;
    Ok(TargetRow { key, cells })
}

/// Returns the top-level fields of a document.
pub(crate) fn fields(json: &[u8]) -> Result<Cells> {
    let Value::Map(members) = value(json)? else {
        return Err(ConnectorError::data("the document is not a JSON object"));
    };
    let cell = |(name, member): (Value, Value)| (Arc::from(name.as_str().unwrap_or_default()), Some(member));
    Ok(members.into_iter().map(cell).collect())
}

pub(crate) fn value(json: &[u8]) -> Result<Value> {
    let unreadable = || ConnectorError::data("cannot parse a document");
    let text = ByteString::try_from(json).map_err(|cause| unreadable().with_source(cause))?;
    read(&mut Cursor::new(&text), 0).map_err(|cause| unreadable().with_source(cause))
}

/// Reads a JSON value. Unlike [`towpath_json::schemaless::read`], this does not round fractions to doubles.
fn read(cursor: &mut Cursor<'_>, depth: usize) -> Result<Value, SyntaxError> {
    if depth > MAX_DEPTH {
        return Err(cursor.error("nested too deeply"));
    }
    match cursor.kind()? {
        Kind::Object => {
            let mut members = Vec::new();
            cursor.object(|cursor, name| {
                read(cursor, depth + 1).map(|member| members.push((Value::from(&*name), member)))
            })?;
            Ok(Value::Map(Map::from_entries(members)))
        }
        Kind::Array => {
            let mut elements = Vec::new();
            cursor.array(|cursor| read(cursor, depth + 1).map(|element| elements.push(element)))?;
            Ok(Value::Array(elements))
        }
        Kind::String => cursor.string().map(Value::String),
        Kind::Number => cursor.number().map(exact),
        Kind::Boolean => cursor.boolean().map(Value::Boolean),
        Kind::Null | Kind::Missing => cursor.null().map(|()| Value::Null),
    }
}

/// Normalizes the strings in a row, so that a value is spelled the same whether it came from a MySQL snapshot or from
/// the binlog.
pub(super) fn normalize(row: &mut TargetRow) {
    for (_, cell) in &mut row.cells {
        *cell = cell.take().map(normalized);
    }
}

/// Normalizes every string in a value. With `change.events.unwrap`, a string may be part of a JSON column. Without that
/// setting, a string may be a whole JSON column.
fn normalized(value: Value) -> Value {
    match value {
        Value::String(text) => {
            let value = Value::String(text.slice_ref(spelling::json_string(&text)));
            spelling::normalize(None, &value).unwrap_or(value)
        }
        Value::Array(elements) => Value::Array(elements.into_iter().map(normalized).collect()),
        Value::Map(members) => {
            let members = members
                .into_iter()
                .map(|(name, member)| (name, normalized(member)));
            Value::Map(Map::from_entries(members.collect()))
        }
        other => other,
    }
}

/// Converts a JSON number without losing digits. A number whose exponent is out of range is kept as text.
fn exact(number: Number<'_>) -> Value {
    match number.text().parse() {
        Ok(integer) => Value::Int64(integer),
        Err(_) => spelling::json_double(number.text())
            .or_else(|| number.decimal())
            .map_or_else(|| Value::from(number.text()), Value::Decimal),
    }
}
