//! Chooses `fetch.max.bytes` from what recent fetches returned. It does no I/O.
//!
//! librdkafka has one fetch in flight per broker, so a distant broker needs large fetches. But it decompresses a whole
//! response at once and allocates a descriptor for each record, so a fetch can expand to many times its size. The size
//! therefore starts small, and grows only while the reader waits for a backlog and the records fit a memory budget.

use std::time::{Duration, Instant};

/// The smallest and initial size of an adaptive fetch, unless memory is short.
pub const MIN_FETCH_BYTES: usize = 256 << 10;
/// Limits the damage when records suddenly compress much better than those that the size was chosen for.
const MAX_BYTES: usize = 8 << 20;
/// The memory that the records of one round of fetches may take, unless memory is short.
const MEMORY_BUDGET: usize = 24 << 20;
/// A response of the smallest size fits the memory budget unless it expands by more than this factor.
const ASSUMED_EXPANSION: usize = 32;
/// A burst of this many memory budgets spans several responses.
const LONG_BURST: usize = 8;
/// librdkafka's memory per queued record, in addition to its key and value.
const RECORD_OVERHEAD_BYTES: usize = 400;
/// The size grows by at most this factor at a time.
const MAX_GROWTH: usize = 4;
/// The time that a response should take at most. A longer wait means that the link's bandwidth is the limit, and a
/// larger fetch would only come closer to the request timeout.
const TARGET_WAIT: Duration = Duration::from_secs(2);
/// The size returns to its minimum after this long without a record, in case fetches are timing out.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// A gap between records ends a burst if it lasts a quarter of the previous wait, within these bounds. Shorter gaps occur
/// while librdkafka parses a response, especially on a busy machine.
const LEAST_WAIT: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(20));

/// Records that were read without waiting for the broker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Burst {
    pub(super) records: usize,
    /// The total size of keys, values and headers.
    pub(super) bytes: usize,
}

impl Burst {
    pub(super) fn memory(self) -> usize {
        self.bytes + self.records * RECORD_OVERHEAD_BYTES
    }
}

#[derive(Debug)]
pub(super) struct FetchSize {
    bytes: usize,
    budget: usize,
    burst: Burst,
    /// When the queue became empty, and whether the broker had more records then.
    drained: Option<(Instant, bool)>,
    /// The gap that ended the last burst.
    last_wait: Duration,
    /// How many of the coming bursts were requested before the last change of the size.
    outdated_bursts: u8,
}

impl FetchSize {
    pub(super) fn new() -> Self {
        Self {
            bytes: MIN_FETCH_BYTES,
            budget: MEMORY_BUDGET,
            burst: Burst::default(),
            drained: None,
            last_wait: Duration::ZERO,
            outdated_bursts: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the memory that one round of fetches may take. The size shrinks at once, and grows only as usual.
    pub(super) fn limit_memory(&mut self, bytes: usize) {
        let budget = bytes.clamp(ASSUMED_EXPANSION, MEMORY_BUDGET);
        let scaled = self.bytes * budget.min(self.budget) / self.budget;
        let was_least = self.bytes == self.least();
        self.budget = budget;
        self.bytes = if was_least {
            self.least()
        } else {
            scaled.max(self.least())
        };
    }

    fn least(&self) -> usize {
        MIN_FETCH_BYTES.min(self.budget / ASSUMED_EXPANSION)
    }

    /// Notes a read of at least one record, after which `queued` records remain. If none remains, `is_behind` may be
    /// asked whether the broker has more.
    pub(super) fn note_read(
        &mut self,
        read: Burst,
        queued: usize,
        now: Instant,
        is_behind: impl FnOnce() -> bool,
    ) {
        if let Some((since, was_behind)) = self.drained.take()
            && now.saturating_duration_since(since) >= (self.last_wait / 4).clamp(LEAST_WAIT.0, LEAST_WAIT.1)
        {
            self.last_wait = now - since;
            self.end_burst(was_behind);
        }
        self.burst.records = self.burst.records.saturating_add(read.records);
        self.burst.bytes = self.burst.bytes.saturating_add(read.bytes);
        let queued_memory = queued * (self.burst.memory() / self.burst.records);
        if queued_memory > 2 * self.budget {
            // The records have become more compressible, or more brokers have a backlog.
            self.bytes = self.least();
        }
        if self.burst.memory() > LONG_BURST * self.budget {
            // The reader no longer waits, so a smaller size costs no throughput.
            (self.bytes, self.burst) = ((self.bytes / 2).max(self.least()), read);
        }
        if queued == 0 {
            let may_change = self.bytes > self.least() || self.was_limited(self.burst);
            self.drained = Some((now, may_change && is_behind()));
        }
    }

    /// Notes a read that returned no record.
    pub(super) fn note_nothing(&mut self, now: Instant) {
        if self
            .drained
            .is_some_and(|(since, _)| now.saturating_duration_since(since) >= STALLED_AFTER)
        {
            let budget = std::mem::replace(self, Self::new()).budget;
            self.limit_memory(budget);
        }
    }

    /// A small burst was not cut short by the size, but by an open transaction or a partition's own limit.
    fn was_limited(&self, burst: Burst) -> bool {
        burst.memory() >= self.bytes / 2
    }

    fn end_burst(&mut self, was_behind: bool) {
        let burst = std::mem::take(&mut self.burst);
        if self.outdated_bursts > 0 {
            self.outdated_bursts -= 1;
            return;
        }
        let within_budget = self.bytes * self.budget / burst.memory().max(1);
        let in_time = self.bytes as u128 * TARGET_WAIT.as_micros() / self.last_wait.as_micros().max(1);
        let most = within_budget.min(usize::try_from(in_time).unwrap_or(usize::MAX));
        let wanted = match (was_behind, self.was_limited(burst)) {
            (true, true) => most.clamp(self.bytes / 2, self.bytes * MAX_GROWTH),
            (false, false) => self.bytes / 2,
            _ => self.bytes,
        };
        let wanted = wanted.clamp(self.least(), MAX_BYTES);
        if wanted != self.bytes {
            // One response has just arrived, and librdkafka has already sent the next fetch.
            (self.bytes, self.outdated_bursts) = (wanted, 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker with an endless backlog of equal records. As in librdkafka, the next fetch is sent before the previous
    /// response is read.
    struct Backlog {
        size: FetchSize,
        requested: usize,
        now: Instant,
    }

    impl Backlog {
        fn new() -> Self {
            Self {
                size: FetchSize::new(),
                requested: MIN_FETCH_BYTES,
                now: Instant::now(),
            }
        }

        /// Returns the most memory that one of 30 responses took.
        fn fetch(&mut self, round_trip: Duration, record_bytes: usize, compression: usize) -> usize {
            let responses = (0..30).map(|_| {
                let bytes = std::mem::replace(&mut self.requested, self.size.bytes()) * compression;
                let records = bytes / record_bytes;
                let response = Burst { records, bytes };
                self.now += round_trip;
                self.size.note_read(response, 0, self.now, || true);
                response.memory()
            });
            responses.max().unwrap()
        }
    }

    const FAR: Duration = Duration::from_millis(80);

    #[test]
    fn fetch_size_grows_to_the_memory_budget_on_a_high_latency_link() {
        for (record_bytes, compression) in [(100, 1), (100, 10), (1000, 3), (100_000, 50)] {
            let memory = Backlog::new().fetch(FAR, record_bytes, compression);
            let near_budget = MEMORY_BUDGET * 9 / 10..MEMORY_BUDGET * 11 / 10;
            assert!(
                near_budget.contains(&memory),
                "{record_bytes} B, {compression}x: {memory}"
            );
        }
    }

    #[test]
    fn fetch_size_respects_a_lowered_memory_limit() {
        const LIMIT: usize = 1 << 20;
        for compression in [1, 10, 20] {
            let mut backlog = Backlog::new();
            backlog.fetch(FAR, 1000, compression);
            backlog.size.limit_memory(LIMIT);
            backlog.requested = backlog.size.bytes();
            let memory = backlog.fetch(FAR, 1000, compression);
            assert!(
                (LIMIT / 2..LIMIT * 12 / 10).contains(&memory),
                "{compression}x: {memory}"
            );
        }
    }

    #[test]
    fn fetch_size_grows_despite_high_framing_overhead() {
        let (mut size, mut now) = (FetchSize::new(), Instant::now());
        // Batches of one 50-byte record take about 120 bytes each.
        let records = MIN_FETCH_BYTES / 120;
        let bytes = records * 50;
        for _ in 0..2 {
            now += FAR;
            size.note_read(Burst { records, bytes }, 0, now, || true);
        }
        assert!(size.bytes() > MIN_FETCH_BYTES);
    }

    #[test]
    fn fetch_size_is_stable_despite_pauses_within_a_response() {
        let mut backlog = Backlog::new();
        backlog.fetch(FAR, 1000, 10);
        let settled = backlog.size.bytes();
        let records = settled / 1000;
        let bytes = records * 1000;
        for part in 0..100 {
            backlog.now += if part % 10 == 0 {
                FAR
            } else {
                Duration::from_millis(4)
            };
            backlog
                .size
                .note_read(Burst { records, bytes }, 0, backlog.now, || true);
            assert!(backlog.size.bytes().abs_diff(settled) < settled / 10);
        }
    }

    #[test]
    fn fetch_size_targets_two_seconds_per_response_on_a_slow_link() {
        for (bytes_per_second, expected) in [(100_000, MIN_FETCH_BYTES), (1_000_000, 2_000_000)] {
            let (mut size, mut now, mut requested) = (FetchSize::new(), Instant::now(), MIN_FETCH_BYTES);
            for _ in 0..30 {
                let bytes = std::mem::replace(&mut requested, size.bytes());
                now += Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_second);
                let records = bytes / 1000;
                size.note_read(Burst { records, bytes }, 0, now, || true);
            }
            assert!(
                size.bytes().abs_diff(expected) < expected / 10,
                "{}",
                size.bytes()
            );
        }
    }

    #[test]
    fn fetch_size_resets_when_no_response_arrives() {
        let mut backlog = Backlog::new();
        backlog.fetch(FAR, 1000, 1);
        backlog.size.note_nothing(backlog.now + FAR);
        assert_eq!(backlog.size.bytes(), MAX_BYTES);
        backlog.size.note_nothing(backlog.now + Duration::from_secs(60));
        assert_eq!(backlog.size.bytes(), MIN_FETCH_BYTES);
    }

    #[test]
    fn fetch_size_stays_minimal_while_the_reader_does_not_wait() {
        let mut backlog = Backlog::new();
        backlog.fetch(Duration::from_micros(300), 100, 1);
        assert_eq!(backlog.size.bytes(), MIN_FETCH_BYTES);
    }

    #[test]
    fn fetch_size_resets_when_the_reader_catches_up() {
        let mut backlog = Backlog::new();
        backlog.fetch(FAR, 1000, 1);
        let (records, bytes) = (10, 10_000);
        for _ in 0..30 {
            backlog.now += FAR;
            backlog
                .size
                .note_read(Burst { records, bytes }, 0, backlog.now, || false);
        }
        assert_eq!(backlog.size.bytes(), MIN_FETCH_BYTES);
    }

    #[test]
    fn fetch_size_resets_when_the_reader_slows_down() {
        let mut backlog = Backlog::new();
        backlog.fetch(FAR, 1000, 1);
        let (records, bytes) = (500, 500_000);
        for _ in 0..3000 {
            backlog.now += FAR;
            backlog
                .size
                .note_read(Burst { records, bytes }, 5000, backlog.now, || true);
        }
        assert_eq!(backlog.size.bytes(), MIN_FETCH_BYTES);
    }

    #[test]
    fn fetch_size_resets_when_the_queue_far_exceeds_the_memory_budget() {
        let mut backlog = Backlog::new();
        backlog.fetch(FAR, 1000, 1);
        let (records, bytes) = (500, 500_000);
        backlog
            .size
            .note_read(Burst { records, bytes }, 200_000, backlog.now, || true);
        assert_eq!(backlog.size.bytes(), MIN_FETCH_BYTES);
    }
}
