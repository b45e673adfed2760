//! The server's error codes that several modules handle.

use towpath_mysql_wire::Error;

pub(crate) const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// The server's error for a position that it cannot send.
pub(crate) const FATAL_ERROR_READING_BINLOG: u16 = 1236;
/// The server's error for a table that was created or rebuilt after the transaction began.
pub(crate) const TABLE_DEFINITION_CHANGED: u16 = 1412;

/// Whether the server refused a command for lack of a privilege.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(error.code(), Some(1044 | 1045 | 1142 | 1143 | 1227))
}

pub(crate) fn is_table_missing(error: &Error) -> bool {
    const UNKNOWN_DATABASE: u16 = 1049;
    const NO_SUCH_TABLE: u16 = 1146;
    matches!(error.code(), Some(UNKNOWN_DATABASE | NO_SUCH_TABLE))
}
