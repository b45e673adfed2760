//! Spaces the reads of a database's log. The server writes each message separately, and a reader that keeps up would
//! cause a packet and a record for every few changes. While the reader pauses, TCP merges the server's writes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::source::Writer;

/// A server sends about one record of a backlog in this time. It is also the most that a pause adds to a change's latency.
const PAUSE: Duration = Duration::from_millis(20);
/// No pause follows a read of this size, so that a full socket buffer never limits the throughput.
const BULK_BYTES: usize = 32 << 10;

/// The time before which the log is not read.
#[derive(Debug, Default)]
pub struct ReadPause(Option<Instant>);

impl ReadPause {
    /// Call this after each read. Loads prevent a pause, because they stop while a transaction is partly read.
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
