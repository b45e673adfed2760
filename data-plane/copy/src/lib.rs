//! Ordered copies of databases. A source writes table definitions, loads and transactions to one topic, and a sink
//! applies them. This crate has the format and the logic of both ends; the connectors supply the databases.

pub mod cells;
pub mod keys;
pub mod messages;
pub mod record;
pub mod render;
pub mod sink;
pub mod source;
pub mod verify;
