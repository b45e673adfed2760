//! The source of Debezium's records, with a topic for each table.
//!
//! The task reads a snapshot and then the binlog, as a replica does. The binlog has no column names, so the task keeps the
//! tables' definitions at its position, and stores their changes in Debezium's schema history.

mod auto_backfill;
mod captured;
pub(crate) mod offset;
pub(crate) mod on_demand;
pub(crate) mod range_key;
mod records;
pub(crate) mod row_reader;
pub(crate) mod snapshot;
pub(crate) mod stream;
pub(crate) mod task;
pub(crate) mod validation;
