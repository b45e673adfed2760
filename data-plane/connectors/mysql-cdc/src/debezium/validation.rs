//! The checks that only Debezium's format needs.

mod columns;
mod copies;
pub(crate) mod history;
