//! The parts of change data capture (CDC) that do not depend on the database: Debezium's common settings, filters,
//! names and records. A connector reads its database's log, and passes each change to an [`Emitter`].

pub mod modes;
mod release;
mod table;

pub use release::{RELEASE_KEY, Release};
pub use table::{Column, Table, TableId};
