//! Describes why the server rejected a row, without exposing the row's values.

use mysql_async::{Error, ServerError};
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::errors;

use super::{KEY_GUARD, ROW_GUARD};
use crate::sink::row_faults::{self, RowFault};
use crate::sink::store::Action;

/// The SQLSTATE classes of the server's own errors, of which only those that [`fault`] lists are about one row. Another
/// class comes from a `SIGNAL`.
const SERVER_CLASSES: [&str; 20] = [
    "08", "0A", "0K", "20", "21", "22", "23", "24", "25", "28", "2F", "35", "3D", "40", "42", "70", "HY",
    "OP", "S1", "XA",
];

/// Classifies an error from a write statement.
pub(super) fn while_writing(error: Error, action: Option<Action>, database: &str) -> DbError {
    let Error::Server(server_error) = &error else {
        return errors::while_running(error, database);
    };
    let fault = match (fault(server_error), server_error.code) {
        (Some(fault), _) => fault,
        (None, 1526) => return row_faults::missing_partition(),
        (None, _) => return errors::while_running(error, database),
    };

    let detail = match fault {
        RowFault::MissingParent | RowFault::HasChildren => Some("foreign key"),
        RowFault::TooLong => Some("a key has at most 3,072 bytes, which are 768 characters in `utf8mb4`"),
        RowFault::Character => Some("its character set lacks it"),
        _ => None,
    };
    // The message of the guard quotes the row's key.
    let column = column(&server_error.message).filter(|_| fault != RowFault::MissingRow);
    fault.error(action, column.as_deref(), detail)
}

/// Returns `None` if the error is not about a row.
fn fault(server_error: &ServerError) -> Option<RowFault> {
    let is_of_class = |classes: &[&str]| classes.iter().any(|class| server_error.state.starts_with(class));
    Some(match server_error.code {
        // Check the SQLSTATE before the error number, because a `SIGNAL` can set any error number.
        _ if is_of_class(&["45"]) => RowFault::Trigger,
        1048 | 1138 | 1263 => RowFault::Null,
        1364 => RowFault::NoField,
        1690 if server_error.message.contains(ROW_GUARD) => RowFault::MissingRow,
        1690 if server_error.message.contains(KEY_GUARD) => RowFault::Duplicate,
        1022 | 1062 | 1169 | 1586 | 1761 | 1762 | 1859 => RowFault::Duplicate,
        1264 | 1690 => RowFault::OutOfRange,
        1406 => RowFault::TooLong,
        1265 | 1292 | 1366 | 1367 | 1411 | 1416 | 3140 | 3141 => RowFault::Unreadable,
        1216 | 1452 => RowFault::MissingParent,
        1217 | 1451 => RowFault::HasChildren,
        3819 | 4025 => RowFault::Check,
        1369 => RowFault::ViewCheck,
        1267 | 1270 | 1271 | 1300 | 1977 | 3854 | 3988 => RowFault::Character,
        1172 | 1242 | 1329 | 1643 | 1644 => RowFault::Trigger,
        // The expression of a check or a generated column fails on a value: a divisor, a time, a geometry or JSON.
        1365 | 1441 | 3020 | 3037 | 3156 | 3643 => RowFault::Value,
        _ if is_of_class(&["22007", "22018", "22023", "2203", "22S"]) => RowFault::Value,
        _ if is_of_class(&SERVER_CLASSES) => return None,
        _ => RowFault::Trigger,
    })
}

/// Extracts the column name from the end of the message, because row values can appear earlier in it.
fn column(message: &str) -> Option<String> {
    let (_, rest) = message
        .rsplit_once("olumn ")
        .or_else(|| message.rsplit_once("Field "))?;
    let quote = rest.chars().next().filter(|c| matches!(c, '\'' | '`'))?;
    let name = rest.split(" at row").next()?.trim_end();
    let mut parts = name.split(quote).filter(|part| !matches!(*part, "" | "."));
    if quote == '`' {
        parts.next_back()
    } else {
        parts.next()
    }
    .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_name_is_extracted_from_the_server_error_message() {
        for (message, expected) in [
            ("Data too long for column 'name' at row 3", Some("name")),
            (
                "Incorrect integer value: 'a column 'x'' for column `db`.`t`.`n` at row 1",
                Some("n"),
            ),
            ("Column 'id' cannot be null", Some("id")),
            ("Field 'id' doesn't have a default value", Some("id")),
            ("Duplicate entry '1' for key 'PRIMARY'", None),
        ] {
            assert_eq!(column(message).as_deref(), expected, "{message}");
        }
    }
}
