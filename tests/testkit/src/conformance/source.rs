//! The suite for sources: values fit their schemas, and a task resumes from any stored offset without a gap.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::data::validate;
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, ExactlyOnceSupport, OffsetMap, OffsetReader, Plugin, PluginFactory,
    Result, SourceConnector, SourceRecord, SourceTask, SourceTaskContext,
};

use super::{NAME, Violation, configuration, in_time, require};

const POLL_WAIT: Duration = Duration::from_millis(20);

/// An offset store that holds the offsets of these records, passed through JSON as in a real store.
struct Stored(Vec<SourceRecord>);

#[async_trait]
impl OffsetReader for Stored {
    async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        let newest = |partition| {
            let mut records = self
                .0
                .iter()
                .rev()
                .filter(|record| record.source_partition.as_deref() == Some(partition));
            serde_json::to_string(&records.find_map(|record| record.source_offset.as_ref()))
                .and_then(|json| serde_json::from_str(&json))
                .map_err(|cause| ConnectorError::bug("an offset cannot be stored").with_source(cause))
        };
        partitions.iter().map(newest).collect()
    }
}

/// A source task, driven the way the runtime drives it.
pub struct SourceRun {
    pub task: Box<dyn SourceTask>,
}

impl fmt::Debug for SourceRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceRun").finish_non_exhaustive()
    }
}

impl SourceRun {
    /// Starts the connector's only task, with the offsets of the `committed` records stored.
    pub async fn start(plugin: &Plugin, config: &ConfigMap, committed: &[SourceRecord]) -> Result<Self> {
        let context = SourceTaskContext::new(NAME, 0, Arc::new(Stored(committed.to_vec())));
        let mut task = connector(plugin)?.new_task();
        task.start(context, &configuration::only_task(plugin, config).await?)
            .await?;
        Ok(Self { task })
    }

    /// Polls until there are at least `count` records.
    pub async fn take(&mut self, count: usize) -> Result<Vec<SourceRecord>, Violation> {
        self.poll_until(|records| records.len() >= count).await
    }

    /// Polls at least once, and checks each key and value against its schema.
    async fn poll_until(
        &mut self,
        is_done: impl Fn(&[SourceRecord]) -> bool,
    ) -> Result<Vec<SourceRecord>, Violation> {
        let mut records = Vec::new();
        in_time("reading the expected records", async {
            loop {
                match self.task.poll(POLL_WAIT).await {
                    Ok(batch) => records.extend(batch),
                    Err(error) if error.kind() == ErrorKind::Retriable => {}
                    Err(error) => return Err(error.into()),
                }
                if is_done(&records) {
                    return Ok(());
                }
                // Lets the deadline fire even if `poll` never waits.
                tokio::task::yield_now().await;
            }
        })
        .await?;

        for SourceRecord { record, .. } in &records {
            for (schema, value) in [
                (&record.key_schema, &record.key),
                (&record.value_schema, &record.value),
            ] {
                schema
                    .as_ref()
                    .map_or(Ok(()), |schema| validate::value(schema, value))?;
            }
        }
        Ok(records)
    }
}

/// Runs the suite for a source whose system holds `count` records (at least three) with distinct values, in a fixed order.
pub async fn source(plugin: &Plugin, config: &ConfigMap, count: usize) -> Result<(), Violation> {
    require(count >= 3, "the suite needs at least three records")?;
    configuration::check(plugin, config).await?;
    let mut run = SourceRun::start(plugin, config, &[]).await?;
    let mut all = run.take(count).await?;
    // `poll` must also return when there is nothing to read.
    all.extend(run.take(0).await?);
    run.task.stop().await;
    require(
        all.len() == count,
        format!("the system holds {count} records, but {} were read", all.len()),
    )?;

    let last = &all[count - 1];
    let is_exact = connector(plugin)?.exactly_once_support(config)? == Some(ExactlyOnceSupport::Supported);
    for cut in [1, count / 2, count - 1] {
        let (committed, rest) = all.split_at(cut);
        let mut run = SourceRun::start(plugin, config, committed).await?;
        let resumed = run.poll_until(|records| contains(records, last)).await?;
        run.task.stop().await;
        require(
            rest.iter().all(|record| contains(&resumed, record)),
            format!("records were lost in a restart after record {cut}"),
        )?;
        require(
            !is_exact || committed[cut - 1].source_offset.is_none() || resumed.len() == rest.len(),
            format!("an exactly-once source repeated records in a restart after record {cut}"),
        )?;
    }

    // Users can write back an offset that they have read, and remove it.
    for offset in [last.source_offset.clone(), None] {
        let altered = [(last.source_partition.as_deref().cloned(), offset)];
        connector(plugin)?.alter_offsets(config, &altered).await?;
    }
    Ok(())
}

fn contains(records: &[SourceRecord], wanted: &SourceRecord) -> bool {
    records
        .iter()
        .any(|record| record.record.value == wanted.record.value)
}

fn connector(plugin: &Plugin) -> Result<Box<dyn SourceConnector>> {
    match plugin.factory {
        PluginFactory::Source(new) => Ok(new()),
        _ => Err(ConnectorError::bug(format!("{} is not a source", plugin.class))),
    }
}
