//! A model of MySQL and MariaDB tables, and the parser of the statements that change them.
//!
//! The model equals Debezium's, because it is written to the schema history and to schema change events. It differs
//! only where Debezium's would give wrong values or keys. Only table and database statements are parsed. If one of them is
//! not fully understood, its table becomes [`Known::Unknown`]; all other statements have no effect.
//!
//! Ordered copies use the same parser with the server's own model, which is in [`shape`].

mod alter;
mod cascades;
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
mod keys;
mod lexer;
mod model;
pub mod shape;
mod statement;
#[cfg(test)]
mod tests;
mod text;
mod unlogged;
mod writes;

pub use cascades::{CascadingKey, Propagation, cascading_keys};
pub use catalog::Catalog;
pub use classify::{
    ConditionalCreation, StatementKind, classify, conditional_creation, dropped_database, indexed_table,
    may_have_password, mentioned_tables, rebuilt_tables, rename_targets,
};
pub use effect::{Effect, Event};
pub use model::{ColumnDef, Known, Options, Session, TableDef, UniqueIndex, jdbc};
pub use unlogged::Unlogged;
pub use writes::emptied_table;
