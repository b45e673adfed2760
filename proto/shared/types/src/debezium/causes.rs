//! The codes with which a CDC source's validation marks the messages that the checks of a pipeline or a migration treat
//! specially.

use crate::ErrorCode;

/// The filters match no table.
pub const NO_TABLE: &str = "no-table";
/// A table's records would have no usable key.
pub const NO_RECORD_KEY: &str = "no-record-key";
/// The user may not take a snapshot's locks.
pub const CANNOT_LOCK: &str = "cannot-lock";
/// The server is MariaDB but the class is MySQL's, or the reverse.
pub const OTHER_ENGINE: &str = "other-engine";
/// An expression of a `column.*` setting matches no column.
pub const NO_COLUMN: &str = "no-column";
/// Another client is reading the replication slot. Unlike the other codes, this one is also sent to kcctl.
pub const SLOT_IN_USE: &str = ErrorCode::ResourceInUse.as_str();
