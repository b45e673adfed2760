//! Cursor columns: finds them in a result, reads their values, and uses them to identify a row in error messages.

use towpath_connect::Value;
use towpath_java_time::moment::Moment;
use towpath_java_time::zone::Zone;
use towpath_sql_client::error::{DbError, FieldError};

use crate::source::schema::Field;
use crate::source::types::Target;

/// Finds an exact match, or else a unique case-insensitive match.
pub(crate) fn find_name(names: &[&str], wanted: &str) -> Option<usize> {
    if let Some(index) = names.iter().position(|name| *name == wanted) {
        return Some(index);
    }
    let mut found = (0..names.len()).filter(|&index| names[index].to_lowercase() == wanted.to_lowercase());
    match (found.next(), found.next()) {
        (Some(index), None) => Some(index),
        _ => None,
    }
}

pub(super) fn missing(kind: &str, name: &str) -> DbError {
    DbError::Setting(format!(
        "there is no {kind} column \"{name}\", or several that differ by case only; check `{kind}.column.name`"
    ))
}

pub(super) fn incrementing_field(fields: &[Field], name: &str) -> Result<usize, DbError> {
    let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
    let index = find_name(&names, name).ok_or_else(|| missing("incrementing", name))?;
    match &fields[index].target {
        Target::Int8 | Target::Int16 | Target::Int32 | Target::Int64 | Target::Decimal { scale: 0, .. } => {
            Ok(index)
        }
        _ => Err(DbError::Setting(format!(
            "the incrementing column \"{name}\" must hold integers, or decimal numbers of scale 0"
        ))),
    }
}

pub(super) fn incrementing_value(value: &Value) -> Result<i64, FieldError> {
    let number = match value {
        Value::Decimal(number) => number.to_i64(),
        other => other.as_integer(),
    };
    number.ok_or(FieldError::Unfit(if value.is_null() {
        "a null"
    } else {
        "a number beyond 64 bits"
    }))
}

/// Identifies a row by its ID, as text that follows a column name in an error.
pub(super) fn by_number(field: &Field, number: i64) -> String {
    format!(" of the row with \"{}\" {number}", field.name)
}

/// Identifies a row by its timestamp in `zone`, as text that follows a column name in an error.
pub(super) fn by_time(columns: &[String], moment: Moment, zone: Zone) -> String {
    let at = zone.wall(moment).civil();
    let fraction = match at.nanos {
        0 => String::new(),
        nanos => format!(".{nanos:09}").trim_end_matches('0').to_owned(),
    };
    format!(" of the row with \"{}\" {at}{fraction}", columns.join("\", \""))
}
