//! Spaces out the reads from the binlog's socket, and measures how long the server has been silent.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use towpath_copy::connector::ReadPause;
use towpath_copy::source::Writer;

use crate::server::binlog::READ_PAUSE;

/// Decides when the socket may be read again, and measures the *silence*: how long the task has waited without
/// receiving anything. Every read resets the silence. Only time spent waiting for the server counts, not the time
/// between polls.
pub(super) struct ReadPacing {
    last_read: Instant,
    pause: ReadPause,
    /// How long the task has waited since the server last sent anything.
    silence: Duration,
}

impl ReadPacing {
    pub(super) fn new() -> Self {
        Self {
            last_read: Instant::now(),
            pause: ReadPause::default(),
            silence: Duration::ZERO,
        }
    }

    pub(super) fn is_pause_over(&self) -> bool {
        self.pause.is_over()
    }

    /// Waits until the next read is due. Cancel-safe.
    pub(super) async fn wait(&self, deadline: Instant) {
        self.pause.wait(deadline).await;
        sleep_until(self.last_read + READ_PAUSE).await;
    }

    pub(super) fn note_read(&mut self, buffered_bytes: usize, writer: &Writer) {
        self.last_read = Instant::now();
        self.silence = Duration::ZERO;
        self.pause.note_read(buffered_bytes, writer);
    }

    /// Notes a wait in which the server sent nothing, and returns the silence so far.
    pub(super) fn add_silence(&mut self, waited: Duration) -> Duration {
        self.silence += waited;
        self.silence
    }
}
