//! Inserts pauses between the reads of a database's log. The server writes each message separately, and a reader that
//! keeps up would cause a packet and a record for every few changes. While the reader pauses, TCP merges the server's
//! writes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::source::Writer;

/// The length of a pause, and so the maximum added latency.
/// A busy server sends about one record's worth of changes in this time.
const PAUSE: Duration = Duration::from_millis(20);
/// The read size from which the pause is skipped. Pausing with a full socket buffer would limit the throughput.
const BULK_BYTES: usize = 32 << 10;

/// The time before which the log is not read.
#[derive(Debug, Default)]
pub struct ReadPause(Option<Instant>);

impl ReadPause {
    /// Starts a pause after a small read. Never pauses during a load, because a partly read transaction blocks loads.
    pub fn note_read(&mut self, buffered_bytes: usize, writer: &Writer) {
        self.0 = (buffered_bytes < BULK_BYTES && !writer.has_loads()).then(|| Instant::now() + PAUSE);
    }

    pub fn is_over(&self) -> bool {
        self.0.is_none_or(|end| Instant::now() >= end)
    }

    /// Waits for the end of the pause, or for `deadline`. Cancel-safe.
    pub async fn wait(&self, deadline: Instant) {
        if let Some(end) = self.0 {
            sleep_until(end.min(deadline)).await;
        }
    }
}
