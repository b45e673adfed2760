//! Measures the live changes that wait for a loading sink. If that sink is slower than the source's writes, its queue
//! grows, and with it each round trip of a load. A window of a fixed size would then starve the load, so:
//!
//! - loads may have as many more bytes in flight as there are waiting changes, which gives them half of the sink's work;
//! - small transactions share records for longer, which makes them cheaper for the sink.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// How long changes must have waited before their sink counts as behind. It exceeds the usual delay of a report.
const BEHIND_AFTER: Duration = Duration::from_secs(2);
/// How long after the sink's last progress loads keep their share. More rows would only fill a stopped sink's topic.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// A batch's changes that the loading sink has not processed.
#[derive(Debug)]
struct Waiting {
    sequence: u64,
    bytes: usize,
    sent_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// The time of the last update. `None` while no sink is loading.
    now: Option<Instant>,
    processed: u64,
    progressed_at: Option<Instant>,
    /// The sequence that the fastest sink has processed.
    fastest: u64,
}

impl Backlog {
    /// Adds changes that end before `sequence`. `bytes` is called only while a sink is loading.
    pub(super) fn push(&mut self, sequence: u64, bytes: impl FnOnce() -> usize) {
        let Some(sent_at) = self.now else { return };
        let bytes = bytes();
        self.bytes += bytes;
        match self.waiting.back_mut().filter(|last| last.sequence == sequence) {
            Some(last) => last.bytes += bytes,
            None => self.waiting.push_back(Waiting {
                sequence,
                bytes,
                sent_at,
            }),
        }
    }

    /// Takes the sequences that the loading sink and the fastest sink have processed.
    pub(super) fn update(&mut self, processed: u64, fastest: u64, now: Instant) {
        if processed > self.processed {
            self.progressed_at = Some(now);
        }
        self.now = Some(now);
        self.processed = processed;
        self.fastest = fastest;
        while let Some(done) = self.waiting.pop_front_if(|first| first.sequence <= processed) {
            self.bytes -= done.bytes;
        }
    }

    /// How many bytes loads may have in flight in addition to their window.
    pub(super) fn load_share(&self) -> usize {
        let times = self.now.zip(self.progressed_at);
        let is_working = times.is_some_and(|(now, progressed_at)| now < progressed_at + PROGRESS_TIMEOUT);
        if is_working && self.is_behind(self.processed) {
            self.bytes
        } else {
            0
        }
    }

    /// Whether every sink is behind, so that none gains from getting a change at once.
    pub(super) fn delays_all_sinks(&self) -> bool {
        self.is_behind(self.fastest)
    }

    fn is_behind(&self, processed: u64) -> bool {
        let oldest = self
            .waiting
            .partition_point(|waiting| waiting.sequence <= processed);
        let times = self.now.zip(self.waiting.get(oldest));
        times.is_some_and(|(now, oldest)| now >= oldest.sent_at + BEHIND_AFTER)
    }
}
