//! Databases as the targets of an ordered copy (`copy.ordered=true`). `towpath_copy` decides what to do, and each engine's
//! module turns its actions into SQL. This file chooses the engine.

mod backlog;
mod columns;
mod faults;
mod mysql;
mod names;
mod postgres;
mod predecessor;
pub(crate) mod settings;
pub(crate) mod validation;

use std::any::Any;

use towpath_connect::{ConfigMap, ConnectorError, Result, SinkTask, TopicPartition};
use towpath_copy::sink::CopyTask;

use self::mysql::MySqlTarget;
use self::postgres::PostgresTarget;
pub(crate) use self::settings::OrderedSettings;

/// The task's start reports an invalid configuration.
pub(crate) fn new_task(config: &ConfigMap) -> Box<dyn SinkTask> {
    if OrderedSettings::parse(config).is_ok_and(|settings| settings.is_mysql()) {
        Box::<CopyTask<MySqlTarget>>::default()
    } else {
        Box::<CopyTask<PostgresTarget>>::default()
    }
}

pub(crate) async fn open_reader(config: &ConfigMap) -> Result<Option<Box<dyn Any + Send>>> {
    if !config.is_ordered_copy() {
        return Ok(None);
    }
    let settings = OrderedSettings::parse(config)?;
    let reader = if settings.is_mysql() {
        mysql::verify::open(settings, config).await?
    } else {
        postgres::verify::open(settings, config).await?
    };
    Ok(Some(Box::new(reader)))
}

/// Forgets the position and the source, but not which tables are the sink's.
pub(crate) async fn reset(config: &ConfigMap, offsets: &[(TopicPartition, Option<i64>)]) -> Result<()> {
    let settings = OrderedSettings::parse(config)?;
    let is_reset = if settings.is_mysql() {
        mysql::state::reset(&settings, offsets).await?
    } else {
        postgres::state::reset(&settings, offsets).await?
    };
    let message = "a task still writes to the target; try again once it has stopped";
    is_reset
        .then_some(())
        .ok_or_else(|| ConnectorError::retriable(message))
}
