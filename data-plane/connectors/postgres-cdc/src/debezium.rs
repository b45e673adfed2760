//! Debezium's record format, with a topic for each table: the task, its snapshots, its stream and its backfills.

pub(crate) mod auto_backfill;
mod captured;
mod gap;
mod messages;
pub(crate) mod on_demand;
pub(crate) mod record_key;
mod records;
mod row_filters;
pub(crate) mod row_reader;
mod snapshot;
mod stream;
pub(crate) mod task;
