//! The source of an ordered copy (`copy.ordered`): gives [`towpath_copy`]'s writer the definitions, loads and
//! transactions of a server.
//!
//! A position in the stream counts the binlog's transactions since the log began, so it continues on another server.
//! Snapshots know only file positions, which each transaction therefore carries in its ID.

mod checks;
mod connect;
mod group;
mod loads;
mod offset;
mod scan;
mod schema;
mod session;
mod snapshot;
mod task;
pub(crate) mod validation;
pub(crate) mod verify;

pub(crate) use self::offset::check_offset;
pub(crate) use self::task::OrderedTask;
