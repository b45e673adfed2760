//! The wait of a partition whose next record needs another row, as for a foreign key.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity, TopicPartition};
use towpath_connector_kit::{Backoff, Jitter};
use towpath_sql_client::table::TableId;

use crate::sink::retries::Retries;

/// The pause before the first retry, which doubles with each. The other row usually arrives within milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// A shorter wait is ordinary, and gives no finding.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// A partition delivers up to this many records behind the waiting one, because they may contain the other row.
const READ_AHEAD_RECORDS: usize = 1000;
/// The partition stops delivering at this retry.
const READ_AHEAD_RETRIES: u32 = 2;

#[derive(Debug)]
pub(super) struct Dependency {
    pub(super) retries: Retries,
    /// The first offset that is held. `None` while the records are being retried.
    held_from: Option<i64>,
    /// The offset whose retries are counted. A later offset starts a new wait.
    counted_offset: Option<i64>,
    since: Instant,
    since_ms: i64,
    /// `None` until the attempt that has found the dependency has ended.
    retry_at: Option<Instant>,
    backoff: Backoff,
    cause: String,
}

impl Dependency {
    pub(super) fn new(max_pause: Duration) -> Self {
        Self {
            retries: Retries::default(),
            held_from: None,
            counted_offset: None,
            since: Instant::now(),
            since_ms: towpath_clock::now_ms(),
            retry_at: None,
            backoff: Backoff::new(FIRST_PAUSE, max_pause).with_jitter(Jitter::None),
            cause: String::new(),
        }
    }

    pub(super) fn hold(&mut self, offset: i64, table: &TableId, problem: &str) {
        if !self.holds(offset) {
            self.held_from = Some(offset);
            self.cause = format!("table \"{table}\" refuses a record: {problem}");
        }
    }

    pub(super) fn holds(&self, offset: i64) -> bool {
        self.held_from.is_some_and(|first| offset >= first)
    }

    /// Plans the next retry after a batch. `oldest_ms` is the oldest timestamp of the records that the batch has written.
    pub(super) fn schedule(&mut self, oldest_ms: Option<i64>, has_held_topics: bool) {
        if self.held_from != self.counted_offset {
            self.counted_offset = self.held_from;
            self.retries = Retries::default();
            self.since = Instant::now();
            self.since_ms = towpath_clock::now_ms();
        }

        let pause = self.backoff.wait_after(self.retries.count());
        self.retry_at.get_or_insert_with(|| Instant::now() + pause);

        // Retries count only once the other partitions have delivered what they had when the wait began.
        if has_held_topics || oldest_ms.is_some_and(|oldest_ms| oldest_ms < self.since_ms) {
            self.retries.extend_period();
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.retry_at.is_some_and(|at| at <= Instant::now())
    }

    pub(super) fn release(&mut self) {
        self.held_from = None;
        self.retry_at = None;
        self.retries.add();
    }

    /// Whether the partition may deliver more than its `held` records. It stops early, so that no record arrives just
    /// before the last retry, and is rejected without a wait.
    pub(super) fn reads_ahead(&self, held: usize) -> bool {
        held < READ_AHEAD_RECORDS && self.retries.count() < READ_AHEAD_RETRIES
    }

    pub(super) fn finding(&self, partition: &TopicPartition) -> Option<Finding> {
        (self.since.elapsed() >= REPORT_AFTER).then(|| {
            let message = format!(
                "partition {} of topic \"{}\" waits, because {}",
                partition.partition, partition.topic, self.cause
            );
            let fix = "check that the other table's records reach the database; the task retries as `max.retries` allows";
            Finding::new(FindingKind::NoProgress, Severity::Degraded, message, fix)
        })
    }
}
