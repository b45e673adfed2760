//! Each database's implementation of the sink's `Store`.

pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod sqlite;
