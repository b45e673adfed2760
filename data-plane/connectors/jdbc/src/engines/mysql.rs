//! Reads values from the rows of MySQL's and MariaDB's catalog.

use mysql_async::{Row, Value};

pub(crate) fn text(row: &Row, index: usize) -> Option<String> {
    match row.as_ref(index)? {
        Value::Bytes(bytes) => String::from_utf8(bytes.clone()).ok(),
        _ => None,
    }
}
