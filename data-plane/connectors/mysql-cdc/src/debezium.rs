//! The source of Debezium's records, with a topic for each table.
//!
//! The task reads a snapshot and then the binlog, as a replica does. The binlog has no column names, so the task keeps the
//! tables' definitions at its position, and stores their changes in Debezium's schema history.

mod auto_backfill;
mod captured;
mod live_table;
mod offset;
mod on_demand;
mod range_key;
mod records;
pub(crate) mod row_reader;
mod snapshot;
mod stream;
pub(crate) mod task;
pub(crate) mod validation;

use towpath_connect::{ConfigMap, OffsetMap, Result};

use self::offset::cascades::Cascades;
use self::offset::losses::Losses;
use self::offset::prepared::Prepared;
use self::offset::published::Published;
use self::on_demand::check_backfills;
use crate::catalog::restores::Restores;
use crate::keys::Class;

/// Fails if a task could not start from the offset.
pub(crate) async fn check_offset(class: Class, config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    Published::from_offset(offset)?;
    Cascades::from_offset(offset)?;
    Prepared::from_offset(offset)?;
    Restores::from_offset(offset)?;
    Losses::from_offset(offset)?;
    check_backfills(class, config, offset).await
}
