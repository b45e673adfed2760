//! Recognizes the statement errors that the sink handles specially.

use mysql_async::ServerError;

use crate::error::DbError;

fn code(error: &DbError) -> Option<u16> {
    match error {
        DbError::Statement(cause) => cause.downcast_ref::<ServerError>().map(|error| error.code),
        _ => None,
    }
}

/// Whether the user lacks a privilege for a database, table or column.
pub fn is_denied(error: &DbError) -> bool {
    matches!(code(error), Some(1044 | 1142 | 1143))
}

/// Whether the columns exceed the maximum size of a row.
pub fn is_row_too_large(error: &DbError) -> bool {
    matches!(code(error), Some(1074 | 1118))
}
