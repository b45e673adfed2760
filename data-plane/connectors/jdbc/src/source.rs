//! The JDBC source, which copies tables or query results to topics.

pub(crate) mod connector;
mod cursor;
pub(crate) mod cursor_columns;
pub(crate) mod engines;
mod fence;
mod filter;
mod look_back;
mod monitor;
pub(crate) mod number;
mod offset;
mod outages;
mod query;
mod reader;
mod reused_ids;
mod rows;
mod schema;
pub(crate) mod session;
pub(crate) mod settings;
mod statement;
pub(crate) mod table;
mod task;
mod temporal;
mod types;
mod unread;
pub(crate) mod validation;
mod work;
