//! Describes why the server rejected a row, without exposing the row's values.

use mysql_async::{Error, ServerError};
use towpath_sql_client::error::{DbError, RowError};

use super::super::errors;
use super::KEY_GUARD;
use crate::sink::store::Action;

const OTHER_ROW: &str = "a row with another key already has one of its unique values";

/// Classifies an error from a write statement.
pub(super) fn while_writing(error: Error, action: Option<Action>, database: &str) -> DbError {
    let Error::Server(server_error) = &error else {
        return errors::while_running(error, database);
    };
    let Some(problem) = problem(server_error, action) else {
        return errors::while_running(error, database);
    };
    DbError::Row(RowError {
        // Foreign key violations, for both missing parents and remaining children.
        is_retriable: matches!(server_error.code, 1216 | 1217 | 1451 | 1452),
        ..RowError::new(column(&server_error.message).as_deref(), problem)
    })
}

/// SQLSTATE classes that the server uses for errors unrelated to a row. An unrecognized class comes from a `SIGNAL`.
const NON_ROW_CLASSES: [&str; 18] = [
    "08", "0A", "0K", "20", "21", "24", "25", "28", "2F", "35", "3D", "40", "42", "70", "HY", "OP", "S1",
    "XA",
];

fn problem(server_error: &ServerError, action: Option<Action>) -> Option<&'static str> {
    let is_of_class = |classes: &[&str]| classes.iter().any(|class| server_error.state.starts_with(class));
    Some(match server_error.code {
        // Check the SQLSTATE before the error number, because a `SIGNAL` can set any error number.
        _ if is_of_class(&["45"]) => "a trigger refuses the row",
        1048 | 1263 => "must not be null; make it nullable, or give the field a default",
        1364 => "has no default, and the record has no field for it; add a default or the field",
        1690 if server_error.message.contains(KEY_GUARD) => OTHER_ROW,
        1022 | 1062 | 1169 | 1586 if action != Some(Action::Insert) => OTHER_ROW,
        1022 | 1062 | 1169 | 1586 => {
            "a row with the same key already exists; use `insert.mode` `upsert` if later records replace earlier ones"
        }
        1264 | 1690 => "a number is out of the range of its column; use a wider type",
        1406 => {
            "a text is longer than its column allows; make the column longer. A key has at most 3,072 bytes, which are 768 \
             characters in `utf8mb4`"
        }
        1265 | 1292 | 1366 | 1367 | 1411 | 1416 | 3140 | 3141 => {
            "a value cannot be read as the type of its column; change the column, or convert the field with the \
             `Cast` transform"
        }
        1216 | 1452 => "the row that it refers to does not exist (foreign key)",
        1217 | 1451 => "another row refers to it (foreign key)",
        3819 | 4025 => "a check of the table does not allow the row",
        1526 => "no partition of the table takes the row",
        1369 => "the check option of the view does not allow the row",
        1267 | 1270 | 1271 | 1300 | 1977 | 3854 | 3988 => {
            "a text holds a character that the character set of its column lacks"
        }
        1172 | 1242 | 1329 | 1643 | 1644 => "a trigger refuses the row",
        _ if is_of_class(&["22", "23"]) => "the database rejects its values",
        _ if !is_of_class(&NON_ROW_CLASSES) => "a trigger refuses the row",
        _ => return None,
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
