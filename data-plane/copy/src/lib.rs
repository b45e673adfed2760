//! Ordered copies of databases. A source writes table definitions, loads and transactions to one topic, and a sink
//! applies them. This crate has the format and both ends' logic, but no database code. `docs/develop/architecture.md`
//! defines its terms.

pub mod adoption;
pub mod cells;
pub mod conditions;
pub mod connector;
pub mod hiding;
pub mod keys;
pub mod messages;
pub mod record;
pub mod references;
pub mod render;
pub mod secret_columns;
pub mod sink;
pub mod source;
mod spill;
pub mod tokens;
pub mod translation;
pub mod verify;
