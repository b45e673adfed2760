//! Writes rows to the storages.

pub(crate) mod inserts;
