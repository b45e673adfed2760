//! Reads and commits the group's offsets together with their [metadata](super::commit_metadata).

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use towpath_kafka_api::{ClientError, LossCause};
use towpath_librdkafka::{CommittedOffset, ConsumerError, ErrorCode, TopicPartition};

use super::commit_metadata::{LogIdentity, OffsetOrigin};
use super::identities::TopicState;
use super::progress::Progress;
use super::{COMMITTED_TIMEOUT, TaskConsumer, from_consumer_error};
use crate::subscription::DESCRIBE_TIMEOUT;

/// How often an assigned topic is described while a broker does not know it, and the delay in between. It is either
/// new or already deleted.
const DESCRIBE_ATTEMPTS: usize = 10;
const DESCRIBE_BACKOFF: Duration = Duration::from_millis(100);

type Offsets = Vec<(TopicPartition, i64)>;

impl TaskConsumer {
    /// Returns the offsets at which newly assigned partitions start. Cancel safe.
    pub(super) async fn load_offsets(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<Offsets, ClientError> {
        let timeout = self.local.api_timeout.min(COMMITTED_TIMEOUT);
        let group = self.consumer()?.group_view();
        let found = group.committed_with_metadata(partitions, timeout).await;
        let found = found.map_err(|error| self.cause_of(error))?;
        self.identify(partitions).await?;
        let (identities, cluster_id) = (self.watched.identities.clone(), self.consumer()?.cluster_id());
        let mut offsets = Offsets::new();
        for partition in partitions {
            match identities.state(&partition.topic) {
                TopicState::Exists => drop(self.progress.insert(partition.clone(), Progress::default())),
                TopicState::Missing | TopicState::Deleted => {}
                TopicState::Recreated => {
                    self.report_deletion(partition);
                    offsets.push((partition.clone(), 0));
                }
            }
        }
        let mut stale = Vec::new();
        for CommittedOffset {
            partition,
            offset,
            metadata,
        } in found
        {
            if identities.state(&partition.topic) == TopicState::Recreated {
                continue;
            }
            let topic_id = identities.id(&partition.topic).unwrap_or_default();
            let log = LogIdentity {
                cluster_id: &cluster_id,
                topic_id: &topic_id,
            };
            let records_end = match log.origin(offset, &metadata) {
                OffsetOrigin::Unknown => None,
                OffsetOrigin::ThisTopic { records_end } => Some(records_end),
                OffsetOrigin::DeletedTopic => {
                    self.report_loss(&partition, offset..offset, LossCause::TopicDeleted);
                    stale.push((partition, 0));
                    continue;
                }
            };
            let progress = self.progress.entry(partition.clone()).or_default();
            progress.committed = Some(records_end.unwrap_or(offset)..offset);
            progress.is_past_markers = records_end.is_some();
            offsets.push((partition, offset));
        }
        self.reset_offsets(&stale).await?;
        offsets.extend(stale);
        Ok(offsets)
    }

    /// Learns the current IDs of these partitions' topics, before any of their records is fetched.
    pub(super) async fn identify(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let names = BTreeSet::from_iter(partitions.iter().map(|partition| partition.topic.to_string()));
        let mut names = Vec::from_iter(names);
        for _ in 0..DESCRIBE_ATTEMPTS {
            self.consumer()?.keep_alive();
            let found = self.consumer()?.describe_topics(&names, DESCRIBE_TIMEOUT).await;
            let found = found.ok_or_else(crate::topic_ids::unanswered)?;
            let cluster_id = self.consumer()?.cluster_id();
            self.watched.identities.note_cluster(cluster_id);
            self.watched.identities.note_found(&found);
            self.note_recreation();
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

    /// Commits the `beginnings` of a recreated topic, for readers of the group that do not check the metadata, and so
    /// that `auto.offset.reset` does not apply.
    pub(super) async fn reset_offsets(
        &mut self,
        beginnings: &[(TopicPartition, i64)],
    ) -> Result<(), ClientError> {
        if !self.consumer()?.is_lost()
            && let Err(error) = self.consumer()?.commit(beginnings).await
        {
            tracing::warn!(%error, "could not reset the offsets of a recreated topic");
        }
        Ok(())
    }

    pub(super) async fn store_offsets(&mut self, offsets: Offsets) -> Result<(), ClientError> {
        let (count, passed) = (offsets.len(), self.consumer()?.passed_offsets());
        let mut commits = Vec::with_capacity(count);
        for (partition, offset) in offsets {
            let mut markers = offset..offset;
            if let Some(progress) = self.progress.get_mut(&partition) {
                markers = progress.markers_at(offset, passed.get(&partition));
                // The sink has these records even if the commit fails, as it does for a deleted topic.
                progress.confirm(markers.end);
            }
            if self.watched.identities.state(&partition.topic) != TopicState::Recreated {
                commits.push((partition, markers));
            }
        }
        if self.consumer()?.is_lost() {
            return Err(ClientError::Retriable(format!(
                "the offsets of {count} partitions could not be committed: this task was removed from its consumer group"
            )));
        }
        self.send_commit(&commits).await?;
        for (partition, markers) in commits {
            if let Some(progress) = self.progress.get_mut(&partition) {
                progress.committed = Some(markers);
            }
        }
        Ok(())
    }

    async fn send_commit(&mut self, commits: &[(TopicPartition, Range<i64>)]) -> Result<(), ClientError> {
        let cluster_id = self.consumer()?.cluster_id();
        let mut offsets = Vec::with_capacity(commits.len());
        for (partition, markers) in commits {
            let topic_id = self.watched.identities.id(&partition.topic).unwrap_or_default();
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
        let mut outcome = self.consumer()?.commit_with_metadata(&offsets).await;
        // A low `offset.metadata.max.bytes` must not prevent commits.
        if let Err(ConsumerError::Commit {
            code: ErrorCode::OffsetMetadataTooLarge,
            ..
        }) = outcome
        {
            offsets.iter_mut().for_each(|offset| offset.metadata.clear());
            outcome = self.consumer()?.commit_with_metadata(&offsets).await;
        }
        outcome.map_err(from_consumer_error)
    }

    pub(super) fn find_outdated_commits(&self) -> Vec<TopicPartition> {
        let Some(consumer) = &self.consumer else {
            return Vec::new();
        };
        let passed = consumer.passed_offsets();
        self.progress
            .iter()
            .filter(|(partition, progress)| progress.is_commit_outdated(passed.get(*partition)))
            .map(|(partition, _)| partition.clone())
            .collect()
    }
}
