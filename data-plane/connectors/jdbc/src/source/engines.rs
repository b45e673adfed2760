//! Each database's implementation of the source's `Session`.

pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod sqlite;
