//! What the source and the sink share for each database: driver properties, errors and the forms of values. The
//! readers are in `source/engines`, and the writers in `sink/engines`.

pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod properties;
pub(crate) mod sqlite;
