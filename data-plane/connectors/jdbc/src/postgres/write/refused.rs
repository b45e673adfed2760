//! Distinguishes rejected rows from table-level errors, and describes them without exposing the row's values.

use tokio_postgres::Error;
use tokio_postgres::error::DbError as ServerError;
use towpath_sql_client::error::{DbError, RowError};
use towpath_sql_client::postgres::errors;

use crate::sink::store::Action;

/// SQLSTATE classes that describe the statement, the schema, the session or the server, and never one row.
const NON_ROW_CLASSES: [&str; 27] = [
    "03", "08", "0A", "0B", "0L", "0P", "25", "26", "28", "2B", "2D", "34", "39", "3B", "3D", "3F", "40",
    "42", "53", "54", "55", "57", "58", "72", "F0", "HV", "XX",
];

/// Classifies an error from a write statement. `action` is `None` for statements without rows, such as `COMMIT`.
pub(super) fn while_writing(error: Error, action: Option<Action>, database: &str) -> DbError {
    let Some(server) = error.as_db_error() else {
        return errors::while_running(error, database);
    };
    let state = server.code().code();
    if let Some(problem) = problem(server, action) {
        return DbError::Row(RowError {
            // A foreign key, or a trigger's `SELECT … INTO STRICT` that found no row.
            is_retriable: matches!(state, "23503" | "P0002"),
            ..RowError::new(server.column(), problem)
        });
    }
    match state {
        "42P10" => DbError::Setting(
            "the table has no primary key or unique index on exactly the columns selected by `pk.mode` and \
             `pk.fields`; create one, or set `insert.mode` to `insert`"
                .to_owned(),
        ),
        // 55000 is usually transient, but not for writes: it means an upsert on a deferrable key, or a missing replica identity.
        "55000" | "2200H" => DbError::Statement(error.into()),
        _ => errors::while_running(error, database),
    }
}

/// Describes what is wrong with the row. Returns `None` if the error is not about a row.
fn problem(server: &ServerError, action: Option<Action>) -> Option<String> {
    let state = server.code().code();
    let routine = server.routine().unwrap_or_default();
    let is_of_class = |classes: &[&str]| classes.iter().any(|class| state.starts_with(class));
    let constraint = server
        .constraint()
        .map(|name| format!(" \"{name}\""))
        .unwrap_or_default();
    let is_delete = matches!(action, Some(Action::Delete | Action::Truncate));

    Some(match state {
        "23502" => "must not be null; make it nullable, or give the field a default".to_owned(),
        "23505" if matches!(action, Some(Action::Upsert | Action::Update)) => {
            format!(
                "a row with another key already has one of its unique values (unique constraint{constraint})"
            )
        }
        "23505" => format!(
            "a row with the same key already exists (unique constraint{constraint}); use `insert.mode` `upsert` if \
             later records replace earlier ones"
        ),
        "23503" | "23001" if is_delete => format!("another row refers to it (foreign key{constraint})"),
        "23503" => format!("the row that it refers to does not exist (foreign key{constraint})"),
        "23514" if routine == "ExecFindPartition" => {
            "no partition of the table takes the row; create one".to_owned()
        }
        "23514" => format!("the check{constraint} does not allow the row"),
        "22001" => "a text is longer than its column allows; make the column longer".to_owned(),
        "54000" => {
            "a value is too large for an index or a row; drop the index, or shorten the value".to_owned()
        }
        "22003" => "a number is too large for its column; use a wider type".to_owned(),
        "22P02" | "22007" | "22008" | "22023" | "22030" | "22032" => UNREADABLE.to_owned(),
        // The input functions of these types report bad text as a syntax error or an internal error.
        "42601" | "XX000" if is_text_parser(server.file().unwrap_or_default()) => UNREADABLE.to_owned(),
        "22021" | "22P05" => {
            "a text holds a character that the database cannot store, such as a zero byte".to_owned()
        }
        "42501" if routine == "ExecWithCheckOptions" => {
            "a row security policy does not allow the row".to_owned()
        }
        "44000" => "the check option of the view does not allow the row".to_owned(),
        // An exhausted sequence would reject every later row.
        "2200H" => return None,
        _ if is_of_class(&["21", "22", "23"]) => {
            format!("the database rejects its values (SQLSTATE {state})")
        }
        // A function can raise any SQLSTATE. Treat a raised class 42 as a row error, but not the other non-row classes.
        _ if is_of_class(&NON_ROW_CLASSES) && !(routine == "exec_stmt_raise" && is_of_class(&["42"])) => {
            return None;
        }
        // Omit the server's message, which may quote the row.
        _ => format!(
            "a trigger or function refuses the row (SQLSTATE {state}); the database's log has its message"
        ),
    })
}

const UNREADABLE: &str = "a value cannot be read as the type of its column; change the column, or convert the field with the `Cast` \
     transform";

fn is_text_parser(source_file: &str) -> bool {
    ["tsvector", "tsquery", "hstore_io", "ltree_io", "jsonpath_"]
        .iter()
        .any(|prefix| source_file.starts_with(prefix))
}
