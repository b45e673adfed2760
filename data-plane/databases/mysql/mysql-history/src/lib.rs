//! The schemas of MySQL and MariaDB tables at a binlog position, kept in Debezium's schema history.
//!
//! Debezium and Towpath can continue each other's history. What Debezium's format cannot express, such as a table whose
//! definition is unknown, is stored in additional fields that Debezium ignores.

mod changes;
mod event;
mod filter;
mod format;
mod order;
mod recovery;
mod renames;
mod scan;
mod schemas;
mod server;
mod settings;
mod store;

pub use changes::SchemaChange;
pub use order::GTID_SETBACKS;
pub use renames::Renames;
pub use schemas::{Applied, Definitions, Schemas, Scope, Writers};
pub use server::read_tables;
pub use settings::{BROKERS, HistorySettings, claims, define_keys, keep_in_memory};
