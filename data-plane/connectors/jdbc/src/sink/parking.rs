//! Holds the records of topics whose table is locked, so that the task's other topics continue. A partition with held
//! records is paused, so at most one batch is held. Seeking back instead would repeat transforms and dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{
    Finding, FindingKind, Severity, SinkRecord, SinkTaskContext, Topic, TopicPartition, TopicPartitionOffsets,
};
use towpath_connector_kit::{Backoff, Jitter};

use super::offsets::partition_of;
use crate::table::TableId;

/// The pauses between attempts, in which the table's readers and the other tables run undisturbed.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// The maximum number of topics that get a finding.
const MAX_FINDINGS: usize = 5;

#[derive(Debug)]
pub(crate) struct Parking {
    context: SinkTaskContext,
    topics: BTreeMap<Topic, Parked>,
}

#[derive(Debug)]
struct Parked {
    table: TableId,
    backoff: Backoff,
    /// The time of the next attempt. `None` while the records are being retried.
    retry_at: Option<Instant>,
    /// The unwritten records of earlier batches, in order.
    records: Vec<SinkRecord>,
}

impl Parking {
    pub(crate) fn new(context: SinkTaskContext) -> Self {
        Self {
            context,
            topics: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Whether [`Self::writable`] omits a topic.
    pub(crate) fn is_blocking(&self) -> bool {
        self.topics.values().any(|parked| parked.retry_at.is_some())
    }

    pub(crate) fn waits_for(&self, table: &TableId) -> bool {
        self.topics.values().any(|parked| parked.table == *table)
    }

    pub(crate) fn park(&mut self, topic: Topic, table: &TableId) {
        let parked = self.topics.entry(topic).or_insert_with_key(|topic| {
            tracing::warn!(%table, %topic, "table is locked by another session; its topic waits while the others continue");
            Parked {
                table: table.clone(),
                backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE).with_jitter(Jitter::None),
                retry_at: None,
                records: Vec::new(),
            }
        });
        parked.table.clone_from(table);
        parked.retry_at =
            Some(Instant::now() + aligned_pause(parked.backoff.next_wait(), towpath_clock::now_ms()));
    }

    /// Retries the topic that has been due the longest. Only one is tried per batch, because each may wait again.
    pub(crate) fn release_next(&mut self) {
        let waiting = self
            .topics
            .values_mut()
            .filter(|parked| parked.retry_at.is_some());
        if let Some(parked) = waiting.min_by_key(|parked| parked.retry_at) {
            parked.retry_at.take_if(|at| *at <= Instant::now());
        }
    }

    /// The held records that are being retried, followed by those of `batch` whose topics do not have to wait.
    pub(crate) fn writable<'r>(&'r self, batch: &'r [SinkRecord]) -> impl Iterator<Item = &'r SinkRecord> {
        let held = self.topics.values().flat_map(|parked| &parked.records);
        held.chain(batch).filter(|record| {
            let parked = self.topics.get(record.original_topic());
            parked.is_none_or(|parked| parked.retry_at.is_none())
        })
    }

    /// Holds the rest of a batch, after the [`Self::writable`] records have been committed. `is_done` selects the records
    /// that were written or rejected before their topic had to wait.
    pub(crate) fn accept(&mut self, batch: &[SinkRecord], is_done: impl Fn(&SinkRecord) -> bool) {
        self.update(|topic, parked| {
            let added = batch.iter().filter(|record| record.original_topic() == topic);
            parked.records.extend(added.cloned());
            parked
                .records
                .retain(|record| parked.retry_at.is_some() && !is_done(record));
        });
    }

    /// Drops the records of partitions that Kafka will deliver again.
    pub(crate) fn discard(&mut self, partitions: &[TopicPartition]) {
        self.update(|_, parked| {
            parked
                .records
                .retain(|record| !partitions.contains(&partition_of(record)));
        });
    }

    /// Changes the held records, and then pauses exactly the partitions that have held records.
    fn update(&mut self, change: impl Fn(&Topic, &mut Parked)) {
        self.topics.retain(|topic, parked| {
            let before: BTreeSet<_> = parked.records.iter().map(partition_of).collect();
            change(topic, parked);
            let after: BTreeSet<_> = parked.records.iter().map(partition_of).collect();
            self.context
                .resume(&before.difference(&after).cloned().collect::<Vec<_>>());
            self.context
                .pause(&after.difference(&before).cloned().collect::<Vec<_>>());
            !after.is_empty()
        });
    }

    /// Caps each delivered offset at the partition's first held record.
    pub(crate) fn committable(&self, delivered: &TopicPartitionOffsets) -> TopicPartitionOffsets {
        let mut offsets = delivered.clone();
        for record in self.topics.values().flat_map(|parked| &parked.records) {
            if let Some(offset) = offsets.get_mut(&partition_of(record)) {
                *offset = record.original_offset().min(*offset);
            }
        }
        offsets
    }

    /// Reports the locked tables. A single timeout is ordinary contention, and gives no finding.
    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let lasting = self
            .topics
            .iter()
            .filter(|(_, parked)| parked.backoff.attempts() > 1);
        lasting.take(MAX_FINDINGS).map(|(topic, Parked { table, .. })| {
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
