//! The suite for sinks: nothing is committed before it is written, and rebalances and crashes lose nothing.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, ErrorKind, Plugin, PluginFactory, Result, Schema,
    SchemaBuilder, SinkRecord, SinkTask, SinkTaskContext, Struct, TimestampType, TopicPartition,
    TopicPartitionOffsets, Type, Value,
};

use super::{NAME, Violation, configuration, in_time, require};

pub(super) const BACKOFF: Duration = Duration::from_millis(20);

/// A sink task, driven the way the runtime drives it.
pub struct SinkRun {
    pub task: Box<dyn SinkTask>,
    pub context: SinkTaskContext,
    /// One past the last record that the task has taken from each partition.
    pub delivered: TopicPartitionOffsets,
}

impl fmt::Debug for SinkRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SinkRun")
            .field("delivered", &self.delivered)
            .finish_non_exhaustive()
    }
}

impl SinkRun {
    /// Starts the connector's only task and assigns it these partitions.
    pub async fn start(plugin: &Plugin, config: &ConfigMap, partitions: &[TopicPartition]) -> Result<Self> {
        let PluginFactory::Sink(new) = plugin.factory else {
            return Err(ConnectorError::bug(format!("{} is not a sink", plugin.class)));
        };
        let context = SinkTaskContext::new(NAME, 0)
            .tolerating_errors(config.get("errors.tolerance") == Some("all"))
            .keeping_reports(
                config.contains_key("errors.deadletterqueue.topic.name")
                    || config.get("errors.log.enable") == Some("true"),
            );
        let mut task = new().new_task();
        task.start(context.clone(), &configuration::only_task(plugin, config).await?)
            .await?;
        task.open(partitions).await?;
        Ok(Self {
            task,
            context,
            delivered: TopicPartitionOffsets::new(),
        })
    }

    /// Repeats `put` until the task takes the records.
    pub async fn put(&mut self, records: &[SinkRecord]) -> Result<(), Violation> {
        in_time("`put`", async {
            while let Err(error) = self.task.put(records).await {
                if error.kind() != ErrorKind::Retriable {
                    return Err(error.into());
                }
                tokio::time::sleep(BACKOFF).await;
            }
            Ok(())
        })
        .await?;
        self.mark_delivered(records);
        Ok(())
    }

    pub(super) fn mark_delivered(&mut self, records: &[SinkRecord]) {
        for record in records {
            let partition = super::tolerance::partition(record);
            self.delivered.insert(partition, record.original_offset() + 1);
        }
    }

    /// The offsets that the task allows to be committed now.
    pub async fn commit(&mut self) -> Result<TopicPartitionOffsets, Violation> {
        let offsets = in_time("`pre_commit`", async {
            Ok(self.task.pre_commit(&self.delivered).await?)
        })
        .await?;
        let are_delivered = offsets
            .iter()
            .all(|(partition, offset)| Some(offset) <= self.delivered.get(partition));
        require(
            are_delivered,
            format!("only delivered offsets may be committed, not {offsets:?}"),
        )?;
        Ok(offsets)
    }

    /// Waits until everything that was delivered can be committed.
    pub async fn flush(&mut self) -> Result<(), Violation> {
        in_time("writing the delivered records", async {
            while self.commit().await? != self.delivered {
                self.put(&[]).await?;
                tokio::time::sleep(BACKOFF).await;
            }
            Ok(())
        })
        .await
    }
}

/// Runs the suite for a sink. The records come from the topic in `topics`. Each has a unique number `n`, which is its key
/// and the only field of its value. `written` returns the numbers that the sink's system holds; duplicates are allowed.
pub async fn sink(
    plugin: &Plugin,
    config: &ConfigMap,
    written: impl AsyncFn() -> Vec<i64>,
) -> Result<(), Violation> {
    configuration::check(plugin, config).await?;
    let topic = config.get("topics").unwrap_or(NAME);
    let partitions = [0, 1].map(|partition| TopicPartition {
        topic: topic.into(),
        partition,
    });
    let [kept, moved] = &partitions;
    let commit = async |run: &mut SinkRun| {
        let offsets = run.commit().await?;
        are_written(&offsets, &written().await).map(|()| offsets)
    };

    let mut run = SinkRun::start(plugin, config, &partitions).await?;
    run.put(&[]).await?;
    run.put(&[numbered_records(kept, 0..10)?, numbered_records(moved, 0..10)?].concat())
        .await?;
    commit(&mut run).await?;
    run.flush().await?;

    // One partition is lost without a commit. The other carries on, and then the first comes back.
    run.put(&[numbered_records(moved, 10..20)?, numbered_records(kept, 10..20)?].concat())
        .await?;
    run.task.close(&partitions[1..]).await;
    run.delivered.remove(moved);
    run.flush().await?;
    commit(&mut run).await?;
    run.task.open(&partitions[1..]).await?;
    run.put(&numbered_records(moved, 10..30)?).await?;
    run.flush().await?;

    // The task is dropped without `stop`, and its successor starts at the last commit.
    run.put(&numbered_records(kept, 20..30)?).await?;
    drop(run);
    let mut run = SinkRun::start(plugin, config, &partitions).await?;
    run.put(&[numbered_records(kept, 20..40)?, numbered_records(moved, 30..40)?].concat())
        .await?;
    run.flush().await?;
    commit(&mut run).await?;
    run.task.close(&partitions).await;
    run.task.stop().await;

    let distinct: BTreeSet<i64> = written().await.into_iter().collect();
    require(
        distinct.into_iter().eq(0..80),
        "the system must hold the records that were put, and no others",
    )
}

fn are_written(committed: &TopicPartitionOffsets, written: &[i64]) -> Result<(), Violation> {
    for (partition, end) in committed {
        let missing: Vec<i64> = (0..*end)
            .filter(|offset| !written.contains(&number(partition, *offset)))
            .collect();
        require(
            missing.is_empty(),
            format!(
                "offsets {missing:?} of partition {} were committed before they were written",
                partition.partition
            ),
        )?;
    }
    Ok(())
}

fn number(partition: &TopicPartition, offset: i64) -> i64 {
    offset * 2 + i64::from(partition.partition)
}

/// The records that [`sink()`] writes, at these offsets.
pub fn numbered_records(partition: &TopicPartition, offsets: Range<i64>) -> Result<Vec<SinkRecord>> {
    let schema = SchemaBuilder::new_struct()
        .field("n", Schema::required(Type::Int64))
        .build()?;
    let record = |offset| {
        let n = Value::Int64(number(partition, offset));
        let value = Value::Struct(Struct::of(Arc::clone(&schema), vec![n.clone()])?);
        let mut record =
            ConnectRecord::of_value(Arc::clone(&partition.topic), Some(Arc::clone(&schema)), value);
        record.key_schema = Some(Schema::required(Type::Int64));
        record.key = n;
        Ok(SinkRecord::new(
            record,
            partition.partition,
            offset,
            TimestampType::NoTimestampType,
        ))
    };
    offsets.map(record).collect()
}
