//! Decides whether an error concerns the whole target or one table, and explains it without the values of rows.

use mysql_async::ServerError;
use towpath_connect::ConnectorError;
use towpath_connect::copy::CASTS;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, TargetError};

use super::Session;
use crate::error::DbError;
use crate::mysql::write::codes::{is_denied, is_row_too_large};
use crate::ordered::faults::{ActionError, Step, TableError, divergence};

pub(super) const NO_SUCH_TABLE: u16 = 1146;
pub(super) const NO_SUCH_INDEXED_COLUMN: u16 = 1072;
const NO_SUCH_DATABASE: u16 = 1049;
const NO_SUCH_COLUMN: u16 = 1054;
const DUPLICATE_KEY: u16 = 1062;
const INVALID_GEOMETRY: u16 = 1416;
/// MariaDB allows more fractional digits than MySQL.
const SCALE_TOO_LARGE: u16 = 1425;
/// A lock timeout, a deadlock, and a table that another session has rebuilt during the transaction.
const CONFLICTS: [u16; 3] = [1205, 1213, 1412];
/// A file, a tablespace or the binary log cannot be written, as on a full disk.
const STORAGE_ERRORS: [u16; 6] = [3, 1004, 1026, 1030, 1598, 3675];
/// The errors outside SQLSTATE class 42 whose messages name only columns and constraints.
const QUOTABLE: [u16; 13] = [
    1048, 1117, 1264, 1265, 1283, 1364, 1406, 1451, 1452, 1829, 3730, 3819, 4025,
];
const SYNTAX_ERROR: u16 = 1064;

const LOCK_FIX: &str = "end the long transactions that the target's `information_schema.innodb_trx` shows";
const PACKET_FIX: &str = "raise that limit in the server's configuration, and in the target, run \
    `SET GLOBAL max_allowed_packet = 1073741824`";

fn server_error(error: &DbError) -> Option<&ServerError> {
    std::error::Error::source(error)?.downcast_ref()
}

/// 0 unless the server sent the error.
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

/// Separates an error that concerns only its statement from one of the whole target.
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
        crate::sink::read_only::wait_error(ATTEMPT)
    } else if matches!(code, NO_SUCH_DATABASE | NO_SUCH_TABLE) || STORAGE_ERRORS.contains(&code) {
        // A restore drops the database or the state for a while.
        ConnectorError::retriable(ATTEMPT).with_source(error)
    } else {
        error.during(ATTEMPT)
    }
}

/// Returns the server's message if it cannot quote a row, and otherwise a description.
pub(super) fn describe(error: &DbError) -> String {
    let Some(ServerError { code, message, state }) = server_error(error) else {
        return error.to_string();
    };
    let what = match *code {
        _ if is_conflict(error) => "another transaction in the target has a conflicting lock",
        _ if state.starts_with("45") => "a trigger raises an error",
        _ if QUOTABLE.contains(code) || state.starts_with("42") && *code != SYNTAX_ERROR => message,
        DUPLICATE_KEY => "the key or a unique index already has a row's value",
        INVALID_GEOMETRY => "a value of a spatial column is not a valid geometry in the target",
        _ if state.starts_with("22") => "a value does not fit its column",
        _ => "the target refuses the statement",
    };
    format!("{what} (error {code})")
}

fn cast_fix(action: &str) -> String {
    format!("add the rule `TABLE.COLUMN={action}` for that column to the sink's `{CASTS}`")
}

impl Session {
    /// Rolls back, and explains the error.
    pub(super) async fn recover(&mut self, error: ActionError) -> TargetError {
        let explained = match (error, self.rollback().await) {
            (ActionError::Target(error), _) => return error,
            (ActionError::Database(error), _) | (ActionError::Table(..), Err(error)) => Err(error),
            (ActionError::Table(step, place, error), Ok(())) => {
                let explained = self.explain(*error, step).await;
                explained.map(|(kind, problem)| place.fault(kind, problem))
            }
        };
        explained.map_or_else(|error| target_error(error).into(), TargetError::Table)
    }

    /// Returns the error itself if it concerns the whole target.
    async fn explain(&mut self, error: TableError, step: Step) -> Result<(FaultKind, Problem), DbError> {
        let error = match error {
            TableError::Explained(kind, problem) => return Ok((kind, problem)),
            TableError::Database(error) if is_refusal(&error) => error,
            TableError::Database(error) => return Err(error),
        };
        let reason = format!("{}: {}", step.failure(), describe(&error));
        let fix = match (code(&error), step) {
            _ if is_conflict(&error) => return Ok((FaultKind::Locked, Problem::new(reason, LOCK_FIX))),
            _ if is_denied(&error) => &self.link.grant_advice().await?,
            _ if matches!(error, DbError::Row(_)) => PACKET_FIX,
            _ if is_row_too_large(&error) => "exclude some of its columns",
            (NO_SUCH_TABLE | NO_SUCH_COLUMN | DUPLICATE_KEY, Step::Write) | (_, Step::Alter) => {
                return Ok((FaultKind::Diverged, divergence(reason)));
            }
            (SCALE_TOO_LARGE, _) => &cast_fix("text"),
            (INVALID_GEOMETRY, _) => &cast_fix("binary"),
            _ => {
                "remove the cause in the target, such as an added constraint, trigger or column, or exclude the table"
            }
        };
        Ok((FaultKind::Rejected, Problem::new(reason, fix)))
    }
}
