//! A PostgreSQL client for change data capture: simple queries in text format, the logical replication protocol, and a
//! decoder for version 1 of `pgoutput`.
//!
//! Rows and changes are slices of large read buffers. A caller takes messages until the buffer is exhausted, and only
//! then awaits `fill`, so a message costs neither a system call nor an allocation.

mod connection;
mod cursor;
mod error;
mod exchange;
mod guard;
mod inbox;
mod login;
mod lsn;
mod pgoutput;
mod quote;
mod replication;
mod settings;
mod transport;
mod tuple;

pub use connection::Connection;
pub use error::Error;
pub use exchange::Fetched;
pub use guard::{Guard, GuardStatus};
pub use lsn::{Lsn, ParseLsnError};
pub use pgoutput::{Message, Relation, RelationColumn};
pub use quote::quote_literal;
pub use replication::{Received, ReplicationReader, StatusUpdate, StatusWriter};
pub use settings::Settings;
pub use tuple::{Cell, Tuple};
