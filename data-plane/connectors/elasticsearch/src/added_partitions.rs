//! Pauses a topic's added partitions until the consumer group has committed the backlog of the old ones. Versions alone
//! do not suffice: the search engine soon forgets the version of a deleted document, and a placeholder needs the stored
//! value.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{
    Finding, FindingKind, Result, Severity, SinkRecord, SinkTaskContext, Topic, TopicPartition,
    TopicPartitionOffsets,
};
use towpath_connector_kit::change_events::TopicGaps;

use crate::moved_keys::MovedKeys;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a task commits often after it has found that a topic has grown, because another task may be waiting.
const FREQUENT_COMMITS: Duration = Duration::from_secs(30);
/// The default `index.gc_deletes`, for which the search engine remembers a deleted document's version.
const DELETE_MEMORY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct AddedPartitions {
    applies_deletes: bool,
    /// Whether a document depends on the order of its records, which time versions do not ensure.
    needs_order: bool,
    /// The topics in which an old record may have been applied after a newer one.
    gaps: TopicGaps,
    waits: BTreeMap<Topic, Wait>,
    commits_often_until: Option<Instant>,
    checked_at: Option<Instant>,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    paused: Vec<TopicPartition>,
    /// The offsets that the old partitions have to reach.
    ends: TopicPartitionOffsets,
    moved: MovedKeys,
    /// The old partitions with a backlog from which this task has had no record, because another task reads them.
    unseen: BTreeSet<i32>,
}

impl Wait {
    fn may_be_out_of_order(&self) -> bool {
        self.ends.len() > 1 && (self.moved.may_be_out_of_order || !self.unseen.is_empty())
    }
}

impl AddedPartitions {
    pub(crate) fn new(applies_deletes: bool) -> Self {
        Self {
            applies_deletes,
            ..Self::default()
        }
    }

    /// Pauses those of these newly assigned partitions of one topic that were added, and have no progress yet.
    pub(crate) async fn open(
        &mut self,
        context: &SinkTaskContext,
        partitions: &[TopicPartition],
        old_count: i32,
    ) -> Result<()> {
        let mut added = partitions.to_vec();
        added.retain(|one| (1..=one.partition).contains(&old_count));
        let (Some(group), Some(first)) = (context.consumer_group(), added.first()) else {
            return Ok(());
        };
        let topic = first.topic.clone();

        let committed = group.committed(&added).await?;
        added.retain(|partition| committed.get(partition).is_none_or(|offset| *offset == 0));
        if added.is_empty() {
            return Ok(());
        }

        let old = (0..old_count).map(|partition| TopicPartition {
            topic: topic.clone(),
            partition,
        });
        let ends = group.end_offsets(&old.collect::<Vec<_>>()).await?;
        if !ends.is_empty() {
            let reached = group.committed(&Vec::from_iter(ends.keys().cloned())).await?;
            let lagging = ends.iter().filter(|(old, end)| reached.get(old) < Some(end));
            let mut unseen: BTreeSet<_> = lagging.map(|(old, _)| old.partition).collect();
            // With a multiple of the old count, or with one backlog, no old partition can overtake another.
            let count = group
                .partition_count(&topic)
                .await?
                .and_then(|count| i32::try_from(count).ok());
            if unseen.len() < 2 || count.is_some_and(|count| count % old_count == 0) {
                unseen.clear();
            }

            context.pause(&added);
            let wait = self.waits.entry(topic).or_insert_with(|| Wait {
                since: Instant::now(),
                paused: Vec::new(),
                ends: TopicPartitionOffsets::new(),
                moved: MovedKeys::default(),
                unseen,
            });
            wait.paused.extend(added);
            wait.ends = ends;
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, partitions: &[TopicPartition]) {
        self.waits.retain(|_, wait| {
            wait.paused.retain(|partition| !partitions.contains(partition));
            !wait.paused.is_empty()
        });
    }

    /// Declares that the sink applies change events, or fills in placeholders.
    pub(crate) fn require_order(&mut self) {
        self.needs_order = true;
    }

    pub(crate) fn observe(&mut self, records: &[SinkRecord]) {
        if self.waits.is_empty() {
            return;
        }
        for record in records {
            if let Some(wait) = self.waits.get_mut(record.original_topic()) {
                wait.unseen.remove(&record.original_partition());
                wait.moved.observe(record);
            }
        }
    }

    pub(crate) fn commit_often(&mut self) {
        self.commits_often_until = Some(Instant::now() + FREQUENT_COMMITS);
    }

    /// Resumes the partitions that have waited long enough.
    pub(crate) async fn check(&mut self, context: &SinkTaskContext) -> Result<()> {
        self.commits_often_until.take_if(|until| *until <= Instant::now());
        let is_idle = self.waits.is_empty() && self.commits_often_until.is_none();
        if is_idle || self.checked_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return Ok(());
        }
        self.checked_at = Some(Instant::now());
        context.request_commit();

        let old: Vec<_> = self
            .waits
            .values()
            .flat_map(|wait| wait.ends.keys().cloned())
            .collect();
        let Some(group) = context.consumer_group().filter(|_| !old.is_empty()) else {
            return Ok(());
        };
        let committed = group.committed(&old).await?;

        let is_over = |wait: &Wait| {
            wait.ends
                .iter()
                .all(|(partition, end)| committed.get(partition) >= Some(end))
        };
        for (topic, wait) in self.waits.extract_if(.., |_, wait| is_over(wait)) {
            context.resume(&wait.paused);

            let is_slow = wait.ends.len() > 1 && wait.since.elapsed() > DELETE_MEMORY;
            let risk = if self.needs_order && wait.may_be_out_of_order() {
                "documents may be outdated, because their keys moved between partitions that had a backlog when the topic grew"
            } else if self.applies_deletes && is_slow {
                "deleted documents may have returned, because the sink needed over a minute for the backlog that it had when \
                 the topic grew"
            } else {
                continue;
            };
            self.gaps
                .add(&topic, risk.to_owned(), wait.ends.values().sum::<i64>());
        }
        Ok(())
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.wait_finding()
            .into_iter()
            .chain(self.gaps.finding("added-partitions", ""))
    }

    fn wait_finding(&self) -> Option<Finding> {
        let topic = self.waits.keys().next()?;
        let message = format!(
            "the partitions that were added to topic \"{topic}\" wait until the old ones have caught up"
        );
        let fix = "if this lasts, check the connector's other tasks";
        Some(Finding::new(
            FindingKind::NoProgress,
            Severity::Notice,
            message,
            fix,
        ))
    }
}
