//! Keeps documents correct after a topic has grown or was recreated: switches the topic to [time
//! versions](crate::clock), and decides what an unexplained version conflict leads to.
//!
//! An offset is committed only once Kafka has confirmed that the topic has not grown. At the switch, the uncommitted
//! records are read again. So every record that was produced after the growth gets a time version.
//!
//! Change events have versions of their own, which each task counts up in its epoch. A task starts a new epoch when a
//! key has moved to it from a task with a later one.

use std::collections::{BTreeMap, BTreeSet};

use towpath_connect::{ConnectorError, Result, Topic, TopicPartition, TopicPartitionOffsets};

use super::{IDLE, Started};
use crate::clock::{Clock, is_time_version};
use crate::history::Partitioning;
use crate::tracker::Conflicts;

impl Started {
    pub(super) async fn open_topics(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for partition in partitions {
            self.history
                .open(&self.context, partition, &mut self.documents.recreated);
        }

        for (topic, opened) in by_topic(partitions) {
            let mut partitioning = self.current_partitioning(topic).await?;
            let is_recreated =
                |one: &TopicPartition| self.documents.recreated.suffix(topic, one.partition).is_some();
            if self.follows_changes(topic) && opened.iter().any(is_recreated) {
                partitioning = partitioning.with_time_versions();
            }

            self.apply_partitioning(topic, partitioning);
            if let Some(old_count) = partitioning.old_count {
                self.added.open(&self.context, &opened, old_count).await?;
            }
        }

        self.history.store_notes(&self.context, &self.documents.recreated);
        Ok(())
    }

    /// Change events have no notes on partitions, so a partition counts as added if only lower ones have progress.
    pub(super) async fn open_event_topics(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let Some(group) = self
            .context
            .consumer_group()
            .filter(|_| !self.rejections.has_conflict_behavior())
        else {
            return Ok(());
        };

        for (topic, opened) in by_topic(partitions) {
            let count = group.partition_count(topic).await?.unwrap_or_default();
            if count < 2 {
                continue;
            }
            self.shared_topics.insert(topic.clone());

            let all = (0..).take(count).map(|partition| TopicPartition {
                topic: topic.clone(),
                partition,
            });
            let committed = group.committed(&all.collect::<Vec<_>>()).await?;
            if let Some((highest, _)) = committed.iter().rfind(|(_, offset)| **offset > 0) {
                self.added
                    .open(&self.context, &opened, highest.partition + 1)
                    .await?;
            }
        }
        Ok(())
    }

    /// Limits `offsets` to the records whose versions are final.
    pub(super) async fn confirm_versions(&mut self, offsets: &mut TopicPartitionOffsets) {
        let mut uncommitted = self.tracker.uncommitted_without_clock(offsets);
        let topics: BTreeSet<_> = uncommitted
            .keys()
            .map(|partition| partition.topic.clone())
            .collect();

        let mut unchanged = BTreeSet::new();
        for topic in topics {
            let Ok(partitioning) = self.current_partitioning(&topic).await else {
                break;
            };
            self.apply_partitioning(&topic, partitioning);
            if partitioning.old_count.is_none() {
                unchanged.insert(topic);
            }
        }

        uncommitted.retain(|partition, _| !unchanged.contains(&partition.topic));
        offsets.extend(uncommitted);
        self.tracker.mark_committed(offsets);
        self.history.store_notes(&self.context, &self.documents.recreated);
    }

    /// Handles the records that were rejected because of a higher version that no later record of their partition wrote.
    /// Returns the partitions that are read again.
    pub(super) async fn resolve_conflicts(&mut self, is_idle: bool) -> Result<Vec<TopicPartition>> {
        let is_at_end = is_idle && self.last_records_at.elapsed() >= IDLE;
        let end_of = |partition: &TopicPartition| match self.events {
            // A redelivered change event gets a new version, so no later record can explain its conflict.
            Some(_) => self.shared_topics.contains(&partition.topic).then_some(0),
            None => self.context.consumer_group()?.log_end_offset(partition),
        };
        let found = self.tracker.take_unexplained(is_at_end, end_of);
        self.conflicts.extend(found);

        // Ask Kafka first, so that an error leaves the conflicts in place.
        let mut topics = BTreeMap::new();
        for conflicts in &self.conflicts {
            let topic = &conflicts.place.topic;
            topics.insert(topic.clone(), self.current_partitioning(topic).await?);
        }

        let mut rewound = Vec::new();
        for conflicts in std::mem::take(&mut self.conflicts) {
            if !conflicts.partition.is_closed() {
                let partitioning = topics[&conflicts.place.topic];
                rewound.extend(self.resolve(conflicts, partitioning)?);
            }
        }
        Ok(rewound)
    }

    fn resolve(
        &mut self,
        conflicts: Conflicts,
        mut partitioning: Partitioning,
    ) -> Result<Vec<TopicPartition>> {
        let Conflicts {
            place,
            partition,
            pending,
        } = conflicts;
        let highest = pending.iter().map(|one| one.current).max().unwrap_or_default();
        // The versions of change events begin with a time too.
        let is_own = is_time_version(highest, towpath_clock::now_ms());
        if is_own && self.shared_topics.contains(&place.topic) {
            return Ok(Vec::from_iter(self.start_epoch(place)));
        }
        // A stored time version shows an earlier switch even if the connector was recreated, and so has no notes.
        if is_own && self.versions_by_offset(&place.topic) {
            partitioning = partitioning.with_time_versions();
        }

        match (partitioning.old_count, &partition.clock) {
            (Some(_), None) => Ok(self.apply_partitioning(&place.topic, partitioning)),
            (Some(_), Some(_)) if is_own => {
                let clock = Clock::new(place.partition, highest);
                Ok(Vec::from_iter(self.restart(place, clock)))
            }
            _ => {
                for one in pending {
                    let error = ConnectorError::external(self.describe_conflict(one.current));
                    self.rejections.conflict(&one.record, error)?;
                    partition.mark_abandoned(one.record.place().offset, Some(one.document));
                }
                Ok(Vec::new())
            }
        }
    }

    /// Reads a partition's unwritten change events again, as a new task would.
    fn start_epoch(&mut self, partition: TopicPartition) -> Option<TopicPartition> {
        let offset = self.tracker.first_outstanding(&partition)?;
        self.tracker.close(std::slice::from_ref(&partition));
        self.events.as_mut()?.start_epoch(&partition);

        self.context
            .seek(&TopicPartitionOffsets::from([(partition.clone(), offset)]));
        Some(partition)
    }

    fn versions_by_offset(&self, topic: &str) -> bool {
        self.writes_indexes && self.events.is_none() && self.documents.versions_by_offset(topic)
    }

    /// An explicit `behavior.on.version.conflict` decides about the conflicts instead.
    fn follows_changes(&self, topic: &str) -> bool {
        self.versions_by_offset(topic) && !self.rejections.has_conflict_behavior()
    }

    async fn current_partitioning(&self, topic: &Topic) -> Result<Partitioning> {
        if !self.versions_by_offset(topic) {
            return Ok(Partitioning::default());
        }
        let known = self.history.get(topic);
        if !self.follows_changes(topic) {
            return Ok(known);
        }

        let count = self.context.partition_count(topic).await?;
        let count = count.and_then(|count| i32::try_from(count).ok());
        Ok(count.map_or(known, |count| known.with_count(count)))
    }

    /// Gives the topic's partitions their clocks, if it needs time versions. Returns those that are read again.
    fn apply_partitioning(&mut self, topic: &Topic, partitioning: Partitioning) -> Vec<TopicPartition> {
        let known = self.history.get(topic);
        self.history.set(topic, partitioning);
        if partitioning.old_count.is_none() {
            return Vec::new();
        }
        if known.old_count != partitioning.old_count {
            self.added.commit_often();
        }

        let mut partitions: Vec<_> = self.history.assigned(topic).cloned().collect();
        partitions.retain(|partition| !self.tracker.has_clock(partition));
        let restart = |partition: TopicPartition| {
            let clock = Clock::new(partition.partition, 0);
            self.restart(partition, clock)
        };
        partitions.into_iter().filter_map(restart).collect()
    }

    /// Continues a partition with a new clock. Returns the partition if some of its records are read again.
    fn restart(&mut self, partition: TopicPartition, clock: Clock) -> Option<TopicPartition> {
        let offset = self.tracker.restart(&partition, clock)?;
        self.context
            .seek(&TopicPartitionOffsets::from([(partition.clone(), offset)]));
        Some(partition)
    }

    fn describe_conflict(&self, current: i64) -> String {
        if self.events.is_some() {
            return "something else wrote a newer version of the document; make this connector the index's only \
                    writer, and restart the task"
                .to_owned();
        }
        let newer = match current {
            i64::MAX => "a newer version of the document exists".to_owned(),
            current => {
                format!("version {current} of the document exists and is newer than this record's offset")
            }
        };
        format!(
            "{newer}, but no later record wrote it: the index has documents from an earlier topic of this name, or from another topic or partition; if partitions were added to the topic before this connector first read it, set `{}` to `upsert`; otherwise delete the index, or write to a new one, and read the topic again, or set `behavior.on.version.conflict` to `ignore`",
            self.write_method_key
        )
    }
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&Topic, Vec<TopicPartition>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions {
        topics
            .entry(&partition.topic)
            .or_default()
            .push(partition.clone());
    }
    topics
}
