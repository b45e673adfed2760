//! Access to the server, for both record formats: connections, the replication slot, its feed of messages, and
//! positions in the log.

pub(crate) mod backlog;
pub(crate) mod checks;
pub(crate) mod database;
pub(crate) mod feed;
pub(crate) mod history;
pub(crate) mod monitor;
pub(crate) mod position;
pub(crate) mod slot;
pub(crate) mod standby_names;
pub(crate) mod visibility;
