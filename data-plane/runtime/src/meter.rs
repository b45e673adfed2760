//! Per-task counters and timings for metrics. Every possible outcome of a record has a counter. The task loops only
//! increment the counters, once per batch where possible.

mod recent;
mod steps;
mod window;

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::metrics::{SourceMetrics, SourceProgress};

pub(crate) use recent::Recent;
pub(crate) use steps::{Step, StepTimer, TransformSampler};
pub use steps::{StepClock, TimeShares};
pub use window::{Window, WindowStats};

use crate::limits::ThrottledBy;

/// How long a task still counts as throttled after it has waited for a limit.
const THROTTLED_FOR: Duration = Duration::from_secs(3);

/// The measurements of one task since it started on this worker. They survive restarts after failures.
#[derive(Debug, Default)]
pub struct TaskMeter {
    /// Records that `poll` returned, or that were consumed.
    pub read: Counter,
    /// Records that Kafka acknowledged, or that `put` accepted.
    pub delivered: Counter,
    /// Records that `put` accepted but that the sink later reported as errant and skipped.
    pub skipped_after_put: Counter,
    /// The highest value that [`Self::net_delivered`] has returned.
    max_net_delivered: AtomicU64,
    /// Records that a transform dropped.
    pub filtered: Counter,
    /// Records skipped because of a tolerated error, including those sent to the dead letter topic.
    pub skipped: Counter,
    /// Retries of a single record.
    pub retries: Counter,
    /// Retries of a `poll`, a `put` or a batch sent to Kafka.
    pub repeats: Counter,
    /// Records that could not be processed, regardless of the outcome.
    pub errors: Counter,
    /// Records that failed the task.
    pub failed: Counter,
    /// Record errors that were logged.
    pub errors_logged: Counter,
    /// Dead letters handed to the producer.
    pub dead_letters: Counter,
    /// Dead letters that could not be written to Kafka.
    pub lost_dead_letters: Counter,
    /// The bytes of the keys and values that were consumed or handed to the producer.
    pub bytes: Counter,
    /// How long the task has occupied a thread of the runtime.
    pub busy_nanos: Counter,
    /// Successful offset commits.
    pub commits: Counter,
    /// Failed offset commits.
    pub failed_commits: Counter,
    /// The time spent waiting for a limit, in microseconds.
    pub throttled_micros: Counter,
    /// Where the task's time goes.
    pub steps: StepClock,
    pub(crate) buffered_bytes: AtomicUsize,
    /// Records that have been read but not yet acknowledged or committed.
    active: AtomicU64,
    /// The number of partitions assigned to a sink task.
    partitions: AtomicU64,
    /// The lag plus one, or 0 if the lag is unknown.
    lag: AtomicU64,
    /// The time of the last error in milliseconds since the Unix epoch, or 0 if there was none.
    last_error_ms: AtomicI64,
    /// The metrics of the current source task instance. A std mutex: never held across an await or a plugin call.
    source: Mutex<Option<Weak<dyn SourceMetrics>>>,
    read_before_start: AtomicU64,
    /// The sliding windows for [`TaskStats`]. A std mutex: locked once per batch, never across an await.
    windows: Mutex<Windows>,
    created_at: CreatedAt,
}

#[derive(Debug)]
struct CreatedAt(Instant);

impl Default for CreatedAt {
    fn default() -> Self {
        Self(Instant::now())
    }
}

#[derive(Debug, Default)]
struct Windows {
    read: Window,
    delivered: Window,
    recently_read: Recent,
    recently_delivered: Recent,
    batch_time: Window,
    active: Window,
    commit_time: Window,
    commits: Window,
    transactions: Window,
    /// When the task last waited for a limit.
    throttled: Option<(Instant, ThrottledBy)>,
    settled: Option<(u64, Instant)>,
}

/// A task's statistics for the last minute. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TaskStats {
    /// The sizes of polled or consumed batches.
    pub read: WindowStats,
    /// The sizes of acknowledged or `put` batches.
    pub delivered: WindowStats,
    /// How long `poll` or `put` took.
    pub batch_time: WindowStats,
    /// Samples of the number of in-flight records.
    pub active: WindowStats,
    /// The durations of successful offset commits.
    pub commit_time: WindowStats,
    /// 1 for each successful commit and 0 for each failed one.
    pub commits: WindowStats,
    /// The number of records per transaction.
    pub transactions: WindowStats,
    /// The current number of in-flight records.
    pub active_now: u64,
    /// Partitions assigned to a sink task.
    pub partitions: u64,
    /// The records that a sink task has yet to write. `None` for a source, or if the lag is unknown.
    pub lag: Option<u64>,
    /// The time of the last error in milliseconds since the Unix epoch, or 0 if there was none.
    pub last_error_ms: i64,
}

impl TaskMeter {
    /// Returns the time since the counters began at zero.
    pub fn age(&self) -> Duration {
        self.created_at.0.elapsed()
    }

    /// Counts a polled or consumed batch. `took` is `None` if the duration is not meaningful.
    pub(crate) fn record_read(&self, records: usize, took: Option<Duration>) {
        self.read.add_len(records);
        let at = Instant::now();
        let mut windows = self.windows();
        windows.read.add(at, count(records));
        windows.recently_read.add(at, count(records));
        if let Some(took) = took {
            windows.batch_time.add(at, millis(took));
        }
    }

    /// Counts records that Kafka acknowledged or `put` accepted. `took` is the duration, if known.
    pub(crate) fn record_delivered(&self, records: usize, took: Option<Duration>) {
        self.delivered.add_len(records);
        let at = Instant::now();
        let mut windows = self.windows();
        windows.delivered.add(at, count(records));
        windows.recently_delivered.add(at, count(records));
        if let Some(took) = took {
            windows.batch_time.add(at, millis(took));
        }
    }

    /// Returns `delivered` minus `skipped_after_put`, but never less than an earlier result, because Prometheus would
    /// treat a decrease as a counter reset.
    pub fn net_delivered(&self) -> u64 {
        let now = self.delivered.get().saturating_sub(self.skipped_after_put.get());
        self.max_net_delivered.fetch_max(now, Ordering::Relaxed).max(now)
    }

    /// Counts the bytes of a batch, given as keys and values.
    pub(crate) fn record_bytes<'a>(&self, records: impl Iterator<Item = [&'a Option<bytes::Bytes>; 2]>) {
        self.bytes
            .add_len(records.flatten().flatten().map(bytes::Bytes::len).sum());
    }

    /// Sets the number of in-flight records.
    pub(crate) fn set_active(&self, records: usize) {
        let records = u64::try_from(records).unwrap_or(u64::MAX);
        if self.active.swap(records, Ordering::Relaxed) != records {
            let mut windows = self.windows();
            #[expect(clippy::cast_precision_loss, reason = "an average need not be exact")]
            windows.active.add(Instant::now(), records as f64);
        }
    }

    /// Counts a successful or failed offset commit.
    pub fn committed(&self, took: Duration, is_done: bool) {
        let at = Instant::now();
        let mut windows = self.windows();
        windows.commits.add(at, f64::from(u8::from(is_done)));
        if is_done {
            self.commits.add(1);
            windows.commit_time.add(at, millis(took));
        } else {
            self.failed_commits.add(1);
        }
    }

    /// Records the size of a committed transaction.
    pub fn transaction(&self, records: usize) {
        self.windows().transactions.add(Instant::now(), count(records));
    }

    /// Returns the estimated memory of the records that the task holds. Always 0 without a memory budget.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn record_throttled(&self, by: ThrottledBy, waited: Duration) {
        self.throttled_micros
            .add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX));
        self.windows().throttled = Some((Instant::now(), by));
    }

    /// Returns the limit that the task has waited for in the last few seconds, if any.
    pub fn throttled_by(&self) -> Option<ThrottledBy> {
        let (at, by) = self.windows().throttled?;
        (at.elapsed() < THROTTLED_FOR).then_some(by)
    }

    /// Sets the number of partitions assigned to a sink task.
    pub(crate) fn set_partitions(&self, partitions: usize) {
        let partitions = u64::try_from(partitions).unwrap_or(u64::MAX);
        self.partitions.store(partitions, Ordering::Relaxed);
    }

    /// Notes that Kafka or the sink has accepted all records that were read, except possibly the last `pending`.
    pub(crate) fn settle(&self, pending: u64) {
        self.windows().settled = Some((self.read.get().saturating_sub(pending), Instant::now()));
    }

    /// Returns the value of `read` up to which Kafka or the sink has accepted every record, and when the task noted it.
    pub fn settled(&self) -> Option<(u64, Instant)> {
        self.windows().settled
    }

    /// Returns the value of `read` when the current source task instance started.
    pub fn read_before_start(&self) -> u64 {
        self.read_before_start.load(Ordering::Relaxed)
    }

    pub(crate) fn set_source_metrics(&self, metrics: Option<Arc<dyn SourceMetrics>>) {
        self.read_before_start.store(self.read.get(), Ordering::Relaxed);
        *self.source.lock().unwrap_or_else(PoisonError::into_inner) = metrics.as_ref().map(Arc::downgrade);
    }

    /// Returns the source task's own metrics, or `None` if it has none or is not running.
    pub fn source_metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        self.source
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()?
            .upgrade()
    }

    /// Returns the progress that the source task reports, if any.
    pub fn source_progress(&self) -> Option<SourceProgress> {
        Some(self.source_metrics()?.progress()).filter(|progress| *progress != SourceProgress::default())
    }

    /// Sets a sink task's consumer lag.
    pub(crate) fn set_lag(&self, records: Option<u64>) {
        let known = records.map_or(0, |records| records.saturating_add(1));
        self.lag.store(known, Ordering::Relaxed);
    }

    /// Counts a record that could not be processed.
    pub fn record_error(&self) {
        self.errors.add(1);
        let since_epoch = now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let millis = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        self.last_error_ms.store(millis, Ordering::Relaxed);
    }

    /// Returns the records read per second, over the last ten seconds.
    pub fn read_rate(&self) -> f64 {
        self.windows().recently_read.per_second(Instant::now())
    }

    /// Returns the records delivered per second, over the last ten seconds.
    pub fn delivery_rate(&self) -> f64 {
        self.windows().recently_delivered.per_second(Instant::now())
    }

    /// Returns the statistics for the last minute.
    pub fn stats(&self) -> TaskStats {
        let at = Instant::now();
        let windows = self.windows();
        TaskStats {
            read: windows.read.stats(at),
            delivered: windows.delivered.stats(at),
            batch_time: windows.batch_time.stats(at),
            active: windows.active.stats(at),
            commit_time: windows.commit_time.stats(at),
            commits: windows.commits.stats(at),
            transactions: windows.transactions.stats(at),
            active_now: self.active.load(Ordering::Relaxed),
            partitions: self.partitions.load(Ordering::Relaxed),
            lag: self.lag.load(Ordering::Relaxed).checked_sub(1),
            last_error_ms: self.last_error_ms.load(Ordering::Relaxed),
        }
    }

    fn windows(&self) -> MutexGuard<'_, Windows> {
        self.windows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(records: usize) -> f64 {
    f64::from(u32::try_from(records).unwrap_or(u32::MAX))
}

fn millis(took: Duration) -> f64 {
    took.as_secs_f64() * 1_000.0
}

/// Counts the starts of connectors or of tasks on this worker, including restarts after failures.
#[derive(Debug, Default)]
pub struct Starts {
    pub attempts: Counter,
    /// Starts that reached RUNNING or PAUSED.
    pub successes: Counter,
    /// Starts that ended in FAILED before reaching RUNNING or PAUSED.
    pub failures: Counter,
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Like [`Self::add`], for a `usize`.
    fn add_len(&self, n: usize) {
        self.add(u64::try_from(n).unwrap_or(u64::MAX));
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
