//! The source of an ordered copy (`copy.ordered`): gives [`towpath_copy`]'s writer the definitions, loads and
//! transactions of a database.
//!
//! PostgreSQL does not log DDL, so each change is read between two checks of the catalog. The later check, which sees
//! the change's transaction, gives the definition. The earlier check, which the stream has passed, tells which columns
//! may have been different. A table whose changes the two checks do not explain gets a new generation.

mod checks;
mod connect;
mod definitions;
mod empty_partitions;
mod layouts;
mod loads;
mod names;
mod offset;
mod prunes;
mod rows;
mod session;
mod tables;
mod task;
pub(crate) mod verify;

pub(crate) use self::connect::NEEDS_PRIMARY;
pub(crate) use self::definitions::{Definitions, Flaw, FlawKind};
pub(crate) use self::offset::check_offset;
pub(crate) use self::tables::stored_bytes;
pub(crate) use self::task::OrderedTask;
