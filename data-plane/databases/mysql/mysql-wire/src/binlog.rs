//! Binlog events, and their decoder.

mod compression;
mod decoder;
mod events;
mod optional_metadata;
mod rows;
mod table_map;

use std::sync::Arc;

pub use compression::decompress_column;
pub use decoder::Decoder;
pub use optional_metadata::ColumnAttributes;
pub use rows::{Cell, Image, Rows, RowsKind};
pub use table_map::{LoggedColumn, TableMap, column_type};

use crate::gtid::Gtid;

/// The size of the header that all events have.
const HEADER_BYTES: usize = 19;

/// One event. The events inside a compressed transaction are returned one by one, and MariaDB's compressed events look
/// like plain ones.
#[derive(Clone, Debug)]
pub struct Event {
    /// When the statement started, in seconds since the epoch.
    pub time: u32,
    pub server_id: u32,
    /// Where the event starts in its file. This is correct even beyond 4 GiB. The start and end positions are both 0
    /// for an event that the server generated only for this stream, such as a heartbeat.
    pub position: u64,
    pub next_position: u64,
    /// Whether the event is part of a compressed transaction. It then has the positions of the whole payload.
    pub is_nested: bool,
    pub body: Body,
}

/// The content of an event.
#[derive(Clone, Debug)]
pub enum Body {
    /// The following events are from this file. Every stream starts with this event.
    Rotate {
        file: String,
        position: u64,
    },
    Heartbeat,
    Gtid {
        /// `None` for an anonymous transaction.
        gtid: Option<Gtid>,
        /// When the transaction was committed on the server where it originated. Only MySQL 8.0 and later log it.
        commit_time_us: Option<i64>,
        /// Whether the event also stands for `BEGIN`, as in MariaDB unless a single statement follows.
        opens_transaction: bool,
        /// Whether the statement only announces or rolls back an `ALTER TABLE` (MariaDB's `binlog_alter_two_phase`).
        is_void: bool,
        /// Whether the event also stands for MariaDB's `XA START`.
        opens_xa: bool,
    },
    Query {
        thread: u32,
        database: String,
        /// The statement, decoded from the client's character set. Invalid bytes are replaced.
        sql: String,
        sql_mode: u64,
        server_collation: Option<u16>,
        /// Whether the statement is atomic DDL that committed a change. Only MySQL 8.0 and later log that.
        is_atomic_ddl: Option<bool>,
    },
    /// The statement that caused the following rows.
    RowsQuery(String),
    /// A table map. Repeated events with an unchanged map yield the same `Arc`, unless the decoder's cache overflows.
    TableMap(Arc<TableMap>),
    Rows(Rows),
    /// A commit, which includes MySQL's `XA COMMIT ... ONE PHASE`.
    Xid,
    /// Ends the changes of an XA transaction that is committed or rolled back later.
    XaPrepare,
    /// The server reports that changes may be missing from the log.
    Incident(String),
    /// An event that changes no data.
    Other,
}

#[cfg(test)]
mod tests;
