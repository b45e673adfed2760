//! SQLite's driver properties, units of time, timeouts and errors.

use std::time::Duration;

use rusqlite::ErrorCode;
use tokio::task::JoinSet;
use tokio::time::timeout;
use towpath_database::properties::Properties;
use towpath_sql_client::error::DbError;

/// The known properties: first the supported ones, then those that only tune the Java driver and are silently ignored.
pub(super) const KNOWN: [&[&str]; 2] = [
    &[
        "busy_timeout",
        "date_class",
        "date_precision",
        "date_string_format",
        "foreign_keys",
        "journal_mode",
        "mode",
        "synchronous",
    ],
    &[
        "cache",
        "cache_size",
        "enable_load_extension",
        "encoding",
        "locking_mode",
        "mmap_size",
        "open_mode",
        "read_uncommitted",
        "shared_cache",
        "temp_store",
        "transaction_mode",
    ],
];

/// The default time to wait for a writer's lock.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `close` waits for the blocking work to finish.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const MILLIS_PER_DAY: f64 = 86_400_000.0;
/// 1970-01-01T00:00:00Z as a Julian day.
pub(crate) const EPOCH_JULIAN_DAY: f64 = 2_440_587.5;

/// The unit of integers in time columns, from the driver property `date_precision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    Seconds,
    Millis,
}

impl Precision {
    pub(crate) fn from_properties(properties: &Properties) -> Self {
        let word = properties.get("date_precision").unwrap_or_default();
        if word.eq_ignore_ascii_case("seconds") {
            Self::Seconds
        } else {
            Self::Millis
        }
    }
}

/// Waits for the blocking work of a session or store that is closing.
pub(crate) async fn finish(mut work: JoinSet<()>, display_url: &str) {
    let ended = async { while work.join_next().await.is_some() {} };
    if timeout(CLOSE_TIMEOUT, ended).await.is_err() {
        tracing::debug!(database = %display_url, "closing a database file took too long");
    }
}

pub(crate) fn while_opening(error: rusqlite::Error, display_url: &str) -> DbError {
    let database = display_url.to_owned();
    let source = error.to_string().into();
    match error.sqlite_error_code() {
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => DbError::Refused {
            database,
            advice: "the file is not a SQLite database".to_owned(),
            source,
        },
        Some(ErrorCode::PermissionDenied) => DbError::Refused {
            database,
            advice: "the file may not be read by this process".to_owned(),
            source,
        },
        // The file or its directory does not exist, or the path is a directory.
        Some(ErrorCode::CannotOpen) => DbError::NotFound { database, source },
        _ => DbError::Unreachable { database, source },
    }
}

pub(crate) fn while_running(error: rusqlite::Error, display_url: &str) -> DbError {
    let source = error.to_string().into();
    match error.sqlite_error_code() {
        // Lock contention, a concurrent schema change, or no memory or disk space for temporary files.
        Some(
            ErrorCode::DatabaseBusy
            | ErrorCode::DatabaseLocked
            | ErrorCode::FileLockingProtocolFailed
            | ErrorCode::SchemaChanged
            | ErrorCode::OutOfMemory
            | ErrorCode::DiskFull,
        ) => DbError::Busy(source),
        Some(ErrorCode::OperationInterrupted) => DbError::Stopped,
        Some(ErrorCode::CannotOpen | ErrorCode::SystemIoFailure) => DbError::lost(display_url, source),
        _ => DbError::Statement(source),
    }
}
