//! Distinguishes rejected rows from table-level errors, and describes them without exposing the row's values.

use tokio_postgres::Error;
use tokio_postgres::error::DbError as ServerError;
use towpath_sql_client::error::DbError;
use towpath_sql_client::postgres::errors;

use crate::sink::row_faults::{self, RowFault};
use crate::sink::store::Action;

/// The server's own SQLSTATE classes, apart from those for errors in functions. Only the states that [`fault`] lists are
/// about one row.
const SERVER_CLASSES: [&str; 30] = [
    "03", "08", "0A", "0B", "0L", "0P", "21", "22", "23", "25", "26", "28", "2B", "2D", "34", "39", "3B",
    "3D", "3F", "40", "42", "53", "54", "55", "57", "58", "72", "F0", "HV", "XX",
];
/// The classes among those with which a trigger's `RAISE` refuses a row.
const RAISED_CLASSES: [&str; 4] = ["21", "22", "23", "42"];

/// Classifies an error from a write statement. `action` is `None` for statements without rows, such as `COMMIT`.
pub(super) fn while_writing(error: Error, action: Option<Action>, database: &str) -> DbError {
    let Some(server) = error.as_db_error() else {
        return errors::while_running(error, database);
    };
    let state = server.code().code();
    if state == "23514" && server.routine() == Some("ExecFindPartition") {
        return row_faults::missing_partition();
    }
    if let Some(fault) = fault(server, action) {
        return fault.error(action, server.column(), detail(server, fault).as_deref());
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

/// Whether a `bigint` did not fit a narrower integer column.
pub(super) fn is_narrowing(error: &Error) -> bool {
    let routine = error.as_db_error().and_then(ServerError::routine);
    matches!(routine, Some("int82" | "int84"))
}

/// Returns `None` if the error is not about a row.
fn fault(server: &ServerError, action: Option<Action>) -> Option<RowFault> {
    let state = server.code().code();
    let routine = server.routine().unwrap_or_default();
    let is_of_class = |classes: &[&str]| classes.iter().any(|class| state.starts_with(class));
    let is_delete = matches!(action, Some(Action::Delete | Action::Truncate));

    Some(match state {
        "23502" => RowFault::Null,
        "23505" => RowFault::Duplicate,
        "23001" => RowFault::HasChildren,
        "23503" if is_delete => RowFault::HasChildren,
        "23503" => RowFault::MissingParent,
        "23514" | "23P01" => RowFault::Check,
        "22001" => RowFault::TooLong,
        "54000" => RowFault::TooLarge,
        "22003" => RowFault::OutOfRange,
        // Text that is not a number, a time, an interval, JSON or XML.
        "22P02" | "22007" | "22008" | "22009" | "22015" | "22023" | "22030" | "22032" | "2200L" | "2200M"
        | "2200N" | "2200S" | "2200T" => RowFault::Unreadable,
        // The input functions of these types report bad text as a syntax error or an internal error.
        "42601" | "XX000" if is_text_parser(server.file().unwrap_or_default()) => RowFault::Unreadable,
        "22021" | "22P05" => RowFault::Character,
        // Values of the wrong length or shape, and those that the expression of a check or a generated column fails on.
        "21000" | "22000" | "22004" | "22011" | "22012" | "22018" | "2201E" | "2201F" | "22026" | "2202E"
        | "22P01" | "22P03" | "23000" => RowFault::Value,
        _ if state.starts_with("2203") => RowFault::Value,
        "42501" if routine == "ExecWithCheckOptions" => RowFault::RowSecurity,
        "44000" => RowFault::ViewCheck,
        // `SELECT … INTO STRICT`.
        "P0002" => RowFault::TriggerLookup,
        _ if routine == "exec_stmt_raise" && is_of_class(&RAISED_CLASSES) => RowFault::Trigger,
        _ if is_of_class(&SERVER_CLASSES) => return None,
        _ => RowFault::Trigger,
    })
}

/// Omits the server's message, which may quote the row.
fn detail(server: &ServerError, fault: RowFault) -> Option<String> {
    let state = server.code().code();
    let constraint = |noun: &str| match server.constraint() {
        Some(name) => format!("{noun} \"{name}\""),
        None => noun.to_owned(),
    };

    Some(match fault {
        RowFault::Duplicate => constraint("unique constraint"),
        RowFault::MissingParent | RowFault::HasChildren => constraint("foreign key"),
        RowFault::Check if state == "23P01" => constraint("exclusion constraint"),
        RowFault::Check => constraint("check"),
        RowFault::Character => "such as a zero byte".to_owned(),
        RowFault::Value => format!("SQLSTATE {state}"),
        RowFault::Trigger | RowFault::TriggerLookup => {
            format!("SQLSTATE {state}; the database's log has its message")
        }
        _ => return None,
    })
}

fn is_text_parser(source_file: &str) -> bool {
    ["tsvector", "tsquery", "hstore_io", "ltree_io", "jsonpath_"]
        .iter()
        .any(|prefix| source_file.starts_with(prefix))
}
