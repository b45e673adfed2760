//! A model of MySQL and MariaDB tables, and the parser of the statements that change them.
//!
//! The model equals Debezium's, because it is written to the schema history and to schema change events. It differs
//! only where Debezium's would decode rows wrongly. Only table and database statements are parsed. If one of them is
//! not fully understood, its table becomes [`Known::Unknown`]; all other statements have no effect.

mod alter;
mod catalog;
mod classify;
mod clause;
mod column;
mod create;
mod cursor;
mod data_type;
mod default_value;
mod dialect;
mod effect;
mod element;
mod lexer;
mod model;
mod statement;
#[cfg(test)]
mod tests;
mod text;

pub use catalog::Catalog;
pub use classify::{StatementKind, classify, mentioned_tables};
pub use effect::{Effect, Event};
pub use model::{ColumnDef, Known, Options, Session, TableDef, jdbc};
