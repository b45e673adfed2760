//! Decides whether an error concerns the whole target or one table, and explains it. Messages reveal only a row's key.

use mysql_async::ServerError;
use towpath_connect::ConnectorError;
use towpath_connect::copy::CASTS;
use towpath_copy::cells::{self, Cells};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::codes::{is_denied, is_row_too_large};
use towpath_sql_target::faults::{Step, TableError, divergence};

use crate::link::Link;
use crate::validation;

pub(super) const NO_SUCH_TABLE: u16 = 1146;
pub(super) const NO_SUCH_INDEXED_COLUMN: u16 = 1072;
const NO_SUCH_DATABASE: u16 = 1049;
const NO_SUCH_COLUMN: u16 = 1054;
const DUPLICATE_KEY: u16 = 1062;
const INVALID_GEOMETRY: u16 = 1416;
/// MariaDB allows more fractional digits than MySQL.
const SCALE_TOO_LARGE: u16 = 1425;
/// The errors caused by a concurrent transaction.
const CONFLICTS: [u16; 3] = [
    1205, // ER_LOCK_WAIT_TIMEOUT
    1213, // ER_LOCK_DEADLOCK
    1412, // ER_TABLE_DEF_CHANGED
];
pub(super) const STATEMENT_TIMEOUTS: [u16; 2] = [
    1969, // ER_STATEMENT_TIMEOUT (MariaDB)
    3024, // ER_QUERY_TIMEOUT
];
/// A file, a tablespace or the binary log cannot be written, as on a full disk.
const STORAGE_ERRORS: [u16; 6] = [
    3,    // EE_WRITE
    1004, // ER_CANT_CREATE_FILE
    1026, // ER_ERROR_ON_WRITE
    1030, // ER_GET_ERRNO
    1598, // ER_BINLOG_LOGGING_IMPOSSIBLE
    3675, // ER_DISK_FULL_NOWAIT
];
/// The errors whose messages contain no row values and are safe to show, besides SQLSTATE class 42.
const QUOTABLE: [u16; 13] = [
    1048, // ER_BAD_NULL_ERROR
    1117, // ER_TOO_MANY_FIELDS
    1264, // ER_WARN_DATA_OUT_OF_RANGE
    1265, // WARN_DATA_TRUNCATED
    1283, // ER_BAD_FT_COLUMN
    1364, // ER_NO_DEFAULT_FOR_FIELD
    1406, // ER_DATA_TOO_LONG
    1451, // ER_ROW_IS_REFERENCED_2
    1452, // ER_NO_REFERENCED_ROW_2
    1829, // ER_FK_COLUMN_CANNOT_DROP_CHILD
    3730, // ER_FK_CANNOT_DROP_PARENT
    3819, // ER_CHECK_CONSTRAINT_VIOLATED
    4025, // ER_CONSTRAINT_FAILED (MariaDB)
];
const SYNTAX_ERROR: u16 = 1064;

const DATA_EXCEPTION_CLASS: &str = "22";
const SYNTAX_OR_ACCESS_CLASS: &str = "42";
const USER_EXCEPTION_CLASS: &str = "45";

const LOCK_REASON: &str = "another transaction in the target has a conflicting lock";
const LOCK_FIX: &str = "end the long transactions that the target's `information_schema.innodb_trx` shows";
const PACKET_FIX: &str = "raise that limit in the server's configuration, and in the target, run \
    `SET GLOBAL max_allowed_packet = 1073741824`";

fn server_error(error: &DbError) -> Option<&ServerError> {
    std::error::Error::source(error)?.downcast_ref()
}

/// Returns MySQL's error number, or 0 if the error did not come from the server.
pub(super) fn code(error: &DbError) -> u16 {
    server_error(error).map_or(0, |server| server.code)
}

pub(super) fn is_conflict(error: &DbError) -> bool {
    CONFLICTS.contains(&code(error))
}

/// Whether the error concerns only its statement, and not the whole target.
pub(super) fn is_refusal(error: &DbError) -> bool {
    let is_outage =
        error.is_read_only() || code(error) == NO_SUCH_DATABASE || STORAGE_ERRORS.contains(&code(error));
    is_conflict(error) || matches!(error, DbError::Statement(_) | DbError::Row(_)) && !is_outage
}

/// Returns `Ok(Some(error))` if only the statement failed, and `Err` if the whole target has a problem.
pub(super) fn refusal<T>(result: Result<T, DbError>) -> Result<Option<DbError>, DbError> {
    match result {
        Err(error) if !is_refusal(&error) => Err(error),
        other => Ok(other.err()),
    }
}

pub(super) fn target_error(error: DbError) -> ConnectorError {
    const ATTEMPT: &str = "could not write to the target";
    let code = code(&error);
    if error.is_read_only() {
        towpath_sql_client::read_only::wait_error(ATTEMPT)
    } else if matches!(code, NO_SUCH_DATABASE | NO_SUCH_TABLE) || STORAGE_ERRORS.contains(&code) {
        // These errors can be temporary: a restore drops and recreates the database or the state table.
        ConnectorError::retriable(ATTEMPT).with_source(error)
    } else {
        error.during(ATTEMPT)
    }
}

/// Describes the error. The server's own message is used only if it cannot contain row values.
pub(super) fn describe(error: &DbError) -> String {
    let Some(ServerError { code, message, state }) = server_error(error) else {
        return error.to_string();
    };
    let what = match *code {
        _ if is_conflict(error) => LOCK_REASON,
        _ if state.starts_with(USER_EXCEPTION_CLASS) => "a trigger raises an error",
        _ if QUOTABLE.contains(code)
            || state.starts_with(SYNTAX_OR_ACCESS_CLASS) && *code != SYNTAX_ERROR =>
        {
            message
        }
        DUPLICATE_KEY => "the key or a unique index already has a row's value",
        INVALID_GEOMETRY => "a value of a spatial column is not a valid geometry in the target",
        _ if state.starts_with(DATA_EXCEPTION_CLASS) => "a value does not fit its column",
        _ => "the target refuses the statement",
    };
    format!("{what} (error {code})")
}

/// Names the row that a statement with these `keys` failed on, if there is only one or the server gives its position.
pub(super) fn rejected_row(error: &DbError, place: &Place, keys: &[u8]) -> Option<String> {
    let ids = &place.definition.key;
    let keys: Vec<_> = Cells::new(keys).collect();
    let position: usize = if keys.len() == ids.len() {
        1
    } else {
        server_error(error)?
            .message
            .rsplit_once(" at row ")?
            .1
            .parse()
            .ok()?
    };

    let key = keys.chunks(ids.len().max(1)).nth(position.checked_sub(1)?)?;
    place.describe_cells(ids.iter().copied(), &cells::encode(key.iter().copied()))
}

pub(super) fn write_lock_error() -> TableError {
    let reason = format!("{}: {LOCK_REASON}", Step::Write.failure());
    TableError::Explained(FaultKind::Locked, Problem::new(reason, LOCK_FIX))
}

fn cast_fix(action: &str) -> String {
    format!("add the rule `TABLE.COLUMN={action}` for that column to the sink's `{CASTS}`")
}

/// Classifies a table's error and suggests a fix. Returns `Err` if the error concerns the whole target.
pub(super) async fn explain(
    link: &mut Link,
    error: TableError,
    step: Step,
    role: Role,
) -> Result<(FaultKind, Problem), DbError> {
    let row = link.take_rejected_row();
    let error = match error {
        TableError::Explained(kind, problem) => return Ok((kind, problem)),
        TableError::Database(error) if is_refusal(&error) => error,
        TableError::Database(error) => return Err(error),
    };

    let reason = format!("{}: {}", step.failure(), describe(&error));
    let fix = match (code(&error), step) {
        _ if is_conflict(&error) => return Ok((FaultKind::Locked, Problem::new(reason, LOCK_FIX))),
        _ if is_denied(&error) => &validation::grant_advice(link).await?,
        _ if matches!(error, DbError::Row(_)) => PACKET_FIX,
        _ if is_row_too_large(&error) => "exclude some of its columns",
        (DUPLICATE_KEY, Step::Write) if role == Role::Visible => {
            return Ok((FaultKind::Collision, divergence(reason)));
        }
        (NO_SUCH_TABLE | NO_SUCH_COLUMN | DUPLICATE_KEY, Step::Write) | (_, Step::Alter) => {
            return Ok((FaultKind::Diverged, divergence(reason)));
        }
        (SCALE_TOO_LARGE, _) => &cast_fix("text"),
        (INVALID_GEOMETRY, _) => &cast_fix("binary"),
        _ => {
            "remove the cause in the target, such as an added constraint, trigger or column, or exclude the table"
        }
    };

    let reason = match row {
        Some(row) if !is_denied(&error) => format!("{reason}, in {row}"),
        Some(_) | None => reason,
    };
    Ok((FaultKind::Rejected, Problem::new(reason, fix)))
}
