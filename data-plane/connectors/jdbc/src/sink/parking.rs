//! Holds the records that cannot be written yet, so that the task's other records continue: those of a topic whose table
//! is locked, and those of a partition that waits for another row. A partition with held records is paused, so few are
//! held. Seeking back instead would repeat transforms and dead letters.

mod dependency;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{
    Finding, FindingKind, Severity, SinkRecord, SinkTaskContext, Topic, TopicPartition, TopicPartitionOffsets,
};
use towpath_connector_kit::{Backoff, Jitter};
use towpath_sql_client::table::TableId;

use self::dependency::Dependency;
use super::offsets::partition_of;
use super::settings::SinkSettings;

/// The pauses between attempts, in which the table's readers and the other tables run undisturbed.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// The maximum number of topics that get a finding.
const MAX_FINDINGS: usize = 5;

#[derive(Debug)]
pub(crate) struct Parking {
    context: SinkTaskContext,
    /// The unwritten records of earlier batches, in order.
    records: Vec<SinkRecord>,
    paused: BTreeSet<TopicPartition>,
    locks: BTreeMap<Topic, Lock>,
    dependencies: BTreeMap<TopicPartition, Dependency>,
    /// `retry.backoff.ms`.
    max_dependency_pause: Duration,
}

/// The wait of a topic for its table.
#[derive(Debug)]
struct Lock {
    table: TableId,
    backoff: Backoff,
    /// The time of the next attempt. `None` while the records are being retried.
    retry_at: Option<Instant>,
}

impl Parking {
    pub(crate) fn new(context: SinkTaskContext, settings: &SinkSettings) -> Self {
        Self {
            context,
            records: Vec::new(),
            paused: BTreeSet::new(),
            locks: BTreeMap::new(),
            dependencies: BTreeMap::new(),
            max_dependency_pause: settings.retry_backoff,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.locks.is_empty() && self.dependencies.is_empty()
    }

    pub(crate) fn waits_for(&self, table: &TableId) -> bool {
        self.locks.values().any(|lock| lock.table == *table)
    }

    /// Whether a record that needs another row is held instead of rejected.
    pub(crate) fn may_wait(&self, record: &SinkRecord, settings: &SinkSettings) -> bool {
        // The row may be among the records of a locked table.
        let is_locked = self.locks.values().any(|lock| lock.retry_at.is_some());
        let has_retries = match self.dependencies.get(&partition_of(record)) {
            Some(dependency) => dependency.retries.are_left(settings),
            None => settings.max_retries > 0,
        };
        is_locked || has_retries
    }

    /// Holds a record that needs another row, and the later records of its partition.
    pub(crate) fn park_dependent(&mut self, record: &SinkRecord, table: &TableId, problem: &str) {
        let dependency = self.dependencies.entry(partition_of(record));
        dependency
            .or_insert_with(|| Dependency::new(self.max_dependency_pause))
            .hold(record.original_offset(), table, problem);
    }

    /// Holds the records of a topic whose table is locked.
    pub(crate) fn park(&mut self, topic: Topic, table: &TableId) {
        let lock = self.locks.entry(topic).or_insert_with_key(|topic| {
            tracing::warn!(%table, %topic, "table is locked by another session; its topic waits while the others continue");
            Lock {
                table: table.clone(),
                backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE).with_jitter(Jitter::None),
                retry_at: None,
            }
        });
        lock.table.clone_from(table);
        lock.retry_at =
            Some(Instant::now() + aligned_pause(lock.backoff.next_wait(), towpath_clock::now_ms()));
    }

    /// Retries the records that are due. Only one locked table is tried per batch, because each may wait again. The
    /// partitions that need other rows are tried together, because they may need each other's.
    pub(crate) fn release_next(&mut self) {
        let waiting = self.locks.values_mut().filter(|lock| lock.retry_at.is_some());
        if let Some(lock) = waiting.min_by_key(|lock| lock.retry_at) {
            lock.retry_at.take_if(|at| *at <= Instant::now());
        }

        if self.dependencies.values().any(Dependency::is_due) {
            self.dependencies.values_mut().for_each(Dependency::release);
        }
    }

    fn holds(&self, record: &SinkRecord) -> bool {
        let is_locked = |lock: &Lock| lock.retry_at.is_some();
        let is_dependent = |dependency: &Dependency| dependency.holds(record.original_offset());
        self.locks.get(record.original_topic()).is_some_and(is_locked)
            || (!self.dependencies.is_empty()
                && self
                    .dependencies
                    .get(&partition_of(record))
                    .is_some_and(is_dependent))
    }

    /// The held records that are being retried, followed by those of `batch` that do not have to wait.
    pub(crate) fn writable<'r>(&'r self, batch: &'r [SinkRecord]) -> impl Iterator<Item = &'r SinkRecord> {
        self.records
            .iter()
            .chain(batch)
            .filter(|record| !self.holds(record))
    }

    /// Holds the rest of a batch, after the [`Self::writable`] records have been committed. `is_done` selects the records
    /// that were written or rejected before they had to wait.
    pub(crate) fn accept(&mut self, batch: &[SinkRecord], is_done: impl Fn(&SinkRecord) -> bool) {
        if self.is_empty() {
            return;
        }

        let written = batch.iter().filter(|record| !self.holds(record));
        let oldest_ms = written
            .map(|record| record.record.timestamp.unwrap_or(i64::MIN))
            .min();
        for dependency in self.dependencies.values_mut() {
            dependency.schedule(oldest_ms, self.context.has_held_topics());
        }

        let mut records = std::mem::take(&mut self.records);
        let is_held = |record: &SinkRecord| self.holds(record) && !is_done(record);
        records.retain(is_held);
        records.extend(batch.iter().filter(|record| is_held(record)).cloned());
        self.records = records;
        self.update();
    }

    /// Drops the records of partitions that Kafka will deliver again.
    pub(crate) fn discard(&mut self, partitions: &[TopicPartition]) {
        self.records
            .retain(|record| !partitions.contains(&partition_of(record)));
        self.update();
    }

    /// Ends the waits that have no records left, and pauses exactly the partitions that must deliver no more.
    fn update(&mut self) {
        let mut counts: BTreeMap<TopicPartition, usize> = BTreeMap::new();
        for record in &self.records {
            *counts.entry(partition_of(record)).or_default() += 1;
        }

        let topics: BTreeSet<&Topic> = counts.keys().map(|partition| &partition.topic).collect();
        self.locks.retain(|topic, _| topics.contains(topic));
        self.dependencies
            .retain(|partition, _| counts.contains_key(partition));

        let reads_ahead = |partition: &TopicPartition, count: usize| {
            let dependency = self.dependencies.get(partition);
            !self.locks.contains_key(&partition.topic)
                && dependency.is_some_and(|dependency| dependency.reads_ahead(count))
        };
        let full = counts
            .into_iter()
            .filter(|(partition, count)| !reads_ahead(partition, *count));
        let paused: BTreeSet<_> = full.map(|(partition, _)| partition).collect();

        self.context
            .resume(&self.paused.difference(&paused).cloned().collect::<Vec<_>>());
        self.context
            .pause(&paused.difference(&self.paused).cloned().collect::<Vec<_>>());
        self.paused = paused;
    }

    /// Caps each delivered offset at the partition's first held record.
    pub(crate) fn committable(&self, delivered: &TopicPartitionOffsets) -> TopicPartitionOffsets {
        let mut offsets = delivered.clone();
        for record in &self.records {
            if let Some(offset) = offsets.get_mut(&partition_of(record)) {
                *offset = record.original_offset().min(*offset);
            }
        }
        offsets
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let dependencies = self
            .dependencies
            .iter()
            .filter_map(|(partition, dependency)| dependency.finding(partition));
        self.lock_findings().chain(dependencies).take(MAX_FINDINGS)
    }

    /// A single timeout is ordinary contention, and gives no finding.
    fn lock_findings(&self) -> impl Iterator<Item = Finding> {
        let lasting = self.locks.iter().filter(|(_, lock)| lock.backoff.attempts() > 1);
        lasting.map(|(topic, Lock { table, .. })| {
            let message = format!(
                "table \"{table}\" is locked by another session, so the records of topic \"{topic}\" wait"
            );
            let fix = "end the transactions that use the table, even if they only read it, or set a longer \
                `lock_timeout` (MySQL: `lock_wait_timeout`) in `connection.url`; the task retries";
            Finding::new(FindingKind::NoProgress, Severity::Degraded, message, fix)
        })
    }
}

/// Returns the pause until the clock is at a multiple of `period`. The pause is at least a quarter of `period`. All
/// tasks thus retry together, instead of blocking the table's readers one after the other.
fn aligned_pause(period: Duration, now_ms: i64) -> Duration {
    let period = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    let least = period / 4;
    Duration::from_millis((least + (-now_ms - least).rem_euclid(period)).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_time_out_at_different_times_retry_together() {
        for (now_ms, pause_ms) in [(81_200, 6_800), (82_500, 5_500), (86_000, 2_000), (87_000, 9_000)] {
            assert_eq!(aligned_pause(MAX_PAUSE, now_ms), Duration::from_millis(pause_ms));
        }
    }
}
