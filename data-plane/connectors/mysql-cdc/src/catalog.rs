//! What both formats know of the captured tables: which exist or are hidden, and which may have changed without events.

pub(crate) mod backlog;
pub(crate) mod hidden;
pub(crate) mod restores;
pub(crate) mod stale;
pub(crate) mod statements;
pub(crate) mod tables;
pub(crate) mod validation;
