//! What both formats ask of the server: connections, binlog positions, and queries that must not block the application.

pub(crate) mod barrier;
pub(crate) mod binlog;
pub(crate) mod codes;
pub(crate) mod database;
pub(crate) mod guard;
pub(crate) mod position;
pub(crate) mod reselect;
pub(crate) mod sql;
pub(crate) mod start;
pub(crate) mod validation;
