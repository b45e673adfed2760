//! A MySQL and MariaDB client for change data capture: queries in the text protocol, the replication protocol, and a
//! binlog decoder.
//!
//! Rows and events are slices of large read buffers. A caller takes them until the buffer is exhausted, and only then
//! awaits `fill`, so a row costs neither a system call nor an allocation.

mod binlog;
mod charset;
mod connection;
mod cursor;
mod error;
mod gtid;
mod login;
mod packets;
mod quote;
mod replication;
mod row;
mod settings;

pub use binlog::{
    Body, Cell, ColumnAttributes, Decoder, Event, Image, LoggedColumn, Rows, RowsKind, TableMap, column_type,
    decompress_column,
};
pub use charset::{Charset, charset_of_collation};
pub use connection::{Connection, Fetched, ORIGINAL_TIME_ZONE};
pub use error::Error;
pub use gtid::{Gtid, GtidSet};
pub use quote::quote_literal;
pub use replication::{BinlogReader, DumpRequest, LogPosition, Start};
pub use row::TextRow;
pub use settings::Settings;
pub use towpath_database::iam;

/// The kind of server. The two differ in their GTIDs and in some events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    MySql,
    MariaDb,
}
