//! Reads and commits the group's offsets together with their [metadata](super::commit_metadata), and resets those
//! of recreated topics.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use towpath_kafka_api::{ClientError, ConsumerEvent};
use towpath_librdkafka::{BatchConsumer, CommittedOffset, ConsumerError, ErrorCode, TopicPartition};

use super::commit_metadata::LogIdentity;
use super::convert::to_runtime_partitions;
use super::identities::Identities;
use super::ledger::StartOffsets;
use super::{COMMITTED_TIMEOUT, TaskConsumer, from_consumer_error};
use crate::subscription::DESCRIBE_TIMEOUT;

/// How many times an assigned topic is described while a broker does not know it, and the delay between attempts. A
/// topic that a broker does not know is either new or already deleted.
const DESCRIBE_ATTEMPTS: usize = 10;
const DESCRIBE_BACKOFF: Duration = Duration::from_millis(100);
/// How long a closing consumer looks for recreated topics.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

type Offsets = Vec<(TopicPartition, i64)>;

impl TaskConsumer {
    /// Returns the offsets at which newly assigned partitions start. Cancel safe.
    pub(super) async fn load_offsets(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<Offsets, ClientError> {
        let timeout = self.api_timeout.min(COMMITTED_TIMEOUT);
        let group = self.client.get()?.group_view();
        let found = group.committed_with_metadata(partitions, timeout).await;
        let found = found.map_err(|error| self.cause_of(error))?;
        self.identify(partitions).await?;

        let consumer = self.client.get()?;
        let StartOffsets { mut valid, replaced } =
            self.ledger.open(partitions, found, &consumer.cluster_id());

        reset_offsets(consumer, &replaced).await;
        valid.extend(replaced);
        Ok(valid)
    }

    /// Learns the current IDs of these partitions' topics, before any of their records is fetched.
    async fn identify(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let names: BTreeSet<_> = partitions
            .iter()
            .map(|partition| partition.topic.to_string())
            .collect();
        let mut names: Vec<_> = names.into_iter().collect();

        for _ in 0..DESCRIBE_ATTEMPTS {
            self.client.get()?.keep_alive();
            let found = self.client.get()?.describe_topics(&names, DESCRIBE_TIMEOUT).await;
            let found = found.ok_or_else(crate::topic_ids::unanswered)?;

            let cluster_id = self.client.get()?.cluster_id();
            self.watched.identities.note_cluster(cluster_id);
            self.watched.identities.note_found(&found);
            self.recreation.schedule_restart();

            names.retain(|name| !found.contains_key(name));
            if names.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(DESCRIBE_BACKOFF).await;
        }

        self.watched
            .identities
            .note_missing(|topic| names.iter().any(|name| name == topic));
        Ok(())
    }

    pub(super) async fn store_offsets(&mut self, offsets: Offsets) -> Result<(), ClientError> {
        let consumer = self.client.get()?;
        let count = offsets.len();
        let commits = self.ledger.prepare_commit(offsets, &consumer.passed_offsets());
        if consumer.is_lost() {
            return Err(ClientError::Retriable(format!(
                "the offsets of {count} partitions could not be committed: this task was removed from its consumer group"
            )));
        }

        send_commit(consumer, &self.watched.identities, &commits).await?;
        self.ledger.note_committed(commits);
        Ok(())
    }

    /// Restarts the task if topics were recreated. All partitions are revoked first, so that the sink flushes the
    /// records that Kafka no longer has. Cancel safe.
    pub(super) async fn restart_if_recreated(&mut self) -> Result<Option<ConsumerEvent>, ClientError> {
        let Some(beginnings) = self.recreation.due_restart(self.assignment.partitions()) else {
            return Ok(None);
        };
        if self.assignment.is_empty() {
            return Err(self.recreation.restart_error());
        }

        reset_offsets(self.client.get()?, &beginnings).await;

        self.recreation.stop_waiting();
        let revoked = self.assignment.revoke_all();
        Ok(Some(ConsumerEvent::Revoked(to_runtime_partitions(revoked))))
    }

    /// Checks once more for recreated topics and resets their offsets, because older workers and Kafka's tools ignore
    /// the commit metadata. If this fails, the next task still recognizes a stale offset by its metadata.
    pub(super) async fn reset_recreated_on_close(&mut self) {
        if self.assignment.is_empty() || !self.failures.is_reachable() {
            return;
        }

        let own = Arc::clone(self.assignment.partitions());
        let reset = async {
            self.identify(&own).await?;

            let beginnings = self.recreation.beginnings(&own);
            for (partition, _) in &beginnings {
                self.ledger.report_deletion(partition);
            }

            reset_offsets(self.client.get()?, &beginnings).await;
            Ok::<_, ClientError>(())
        };
        let _best_effort = tokio::time::timeout(LAST_CHECK_TIMEOUT, reset).await;
    }
}

/// Commits the `beginnings` of a recreated topic. This protects readers of the group that do not check the commit
/// metadata, and keeps `auto.offset.reset` from applying.
async fn reset_offsets(consumer: &BatchConsumer, beginnings: &[(TopicPartition, i64)]) {
    if !consumer.is_lost()
        && let Err(error) = consumer.commit(beginnings).await
    {
        tracing::warn!(%error, "could not reset the offsets of a recreated topic");
    }
}

async fn send_commit(
    consumer: &BatchConsumer,
    identities: &Identities,
    commits: &[(TopicPartition, Range<i64>)],
) -> Result<(), ClientError> {
    let cluster_id = consumer.cluster_id();
    let mut offsets = Vec::with_capacity(commits.len());
    for (partition, markers) in commits {
        let topic_id = identities.id(&partition.topic).unwrap_or_default();
        let log = LogIdentity {
            cluster_id: &cluster_id,
            topic_id: &topic_id,
        };
        offsets.push(CommittedOffset {
            partition: partition.clone(),
            offset: markers.end,
            metadata: log.metadata(markers),
        });
    }

    let mut outcome = consumer.commit_with_metadata(&offsets).await;
    // Retry without the metadata if it is too large, because a low `offset.metadata.max.bytes` must not prevent
    // commits.
    if let Err(ConsumerError::Commit {
        code: ErrorCode::OffsetMetadataTooLarge,
        ..
    }) = outcome
    {
        offsets.iter_mut().for_each(|offset| offset.metadata.clear());
        outcome = consumer.commit_with_metadata(&offsets).await;
    }
    outcome.map_err(from_consumer_error)
}
