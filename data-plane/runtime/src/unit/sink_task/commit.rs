//! Commits a sink task's offsets: those that the task reports as written, but never beyond the records it was given.

use tokio::time::{Instant, timeout};
use towpath_clock::now;
use towpath_connect::{ConnectorError, Result, TopicPartition, TopicPartitionOffsets};
use tracing::{debug, warn};

use super::super::client_error;
use super::SinkLoop;
use super::slow_call::with_keepalive;

impl SinkLoop {
    /// The periodic commit. If `pre_commit` fails, the error is logged and the uncommitted records are redelivered.
    pub(super) async fn commit(&mut self) -> Result<()> {
        let settings = self.context.environment.settings;
        self.commit_due_at = Instant::now() + settings.offset_flush_interval;
        let delivered = self.delivered(|_| true);
        if delivered.is_empty() {
            return Ok(());
        }
        let asked = self.pre_commit(&delivered).await;
        self.take_reported().await?;
        let committable = match asked {
            Ok(committable) => self.allowed(&delivered, committable),
            Err(error) => {
                let chain = towpath_connect::error::Chain(&error);
                warn!(error = %chain, "the sink failed to flush before a commit; rewinding to the last committed offsets");
                return self.rewind().await;
            }
        };
        if !self.flush_writes().await? {
            return Ok(());
        }
        if let Err(error) = self.write(committable).await {
            warn!(error = %towpath_connect::error::Chain(&error), "offsets were not committed; trying again at the next commit");
        }
        Ok(())
    }

    /// The commit before partitions are closed.
    pub(super) async fn closing_commit(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let delivered = self.delivered(|partition| partitions.contains(partition));
        if delivered.is_empty() {
            return Ok(());
        }
        let committable = self.pre_commit(&delivered).await;
        self.take_reported().await?;
        let committable = self.allowed(&delivered, committable?);
        if !self.flush_writes().await? {
            return Ok(());
        }
        self.write(committable).await
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let call = self.task.pre_commit(delivered);
        with_keepalive(call, &mut *self.consumer, &mut self.activity, &self.context).await
    }

    fn delivered(&self, wanted: impl Fn(&TopicPartition) -> bool) -> TopicPartitionOffsets {
        let all = self.assigned.by_partition.iter();
        all.filter(|(partition, _)| wanted(partition))
            .filter_map(|(partition, state)| Some((partition.clone(), state.delivered?)))
            .collect()
    }

    /// Drops offsets that are for unassigned partitions, are beyond the delivered records, or are already committed.
    fn allowed(
        &self,
        delivered: &TopicPartitionOffsets,
        wanted: TopicPartitionOffsets,
    ) -> TopicPartitionOffsets {
        let fine = |partition: &TopicPartition, offset: i64| {
            let within = delivered.get(partition).is_some_and(|most| offset <= *most);
            if !within {
                warn!(topic = %partition.topic, partition = partition.partition, offset, "the sink wants to commit an offset that it was not given; ignored");
            }
            within
                && self
                    .assigned
                    .by_partition
                    .get(partition)
                    .is_some_and(|state| state.committed != Some(offset))
        };
        wanted
            .into_iter()
            .filter(|(partition, offset)| fine(partition, *offset))
            .collect()
    }

    async fn write(&mut self, offsets: TopicPartitionOffsets) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let limit = self.context.environment.settings.offset_flush_timeout;
        let began = Instant::now();
        let committed = match timeout(limit, self.consumer.commit(&offsets)).await {
            Ok(committed) => committed.map_err(client_error),
            Err(_elapsed) => Err(ConnectorError::retriable(format!(
                "the group did not answer within {} ms",
                limit.as_millis()
            ))),
        };
        self.meter.committed(began.elapsed(), committed.is_ok());
        committed?;
        if let Some(traces) = &mut self.traces {
            traces.committed(now() - began.elapsed());
        }
        debug!(partitions = offsets.len(), "offsets committed");
        for (partition, offset) in offsets {
            if let Some(state) = self.assigned.by_partition.get_mut(&partition) {
                state.committed = Some(offset);
            }
        }
        Ok(())
    }
}
