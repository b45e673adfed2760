//! Spaces out the refreshes of a table that cascades keep making stale. The offset stores the need for a refresh, but
//! not the pause, so after a restart the table is refreshed immediately.

use std::time::Duration;

use tokio::time::Instant;

/// The first pause lasts one second per this many rows, which is a few times as long as reloading them takes.
const ROWS_PER_SECOND: u64 = 20_000;
const MIN_FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_FIRST_PAUSE: Duration = Duration::from_mins(15);
/// The pause doubles until it is this multiple of the first.
const MAX_FACTOR: u32 = 4;

#[derive(Default)]
pub(super) struct Backoff {
    /// When the table was last refreshed or seen loading.
    loaded_at: Option<Instant>,
    /// The pause as a multiple of the first one. 0 before any refresh.
    factor: u32,
}

impl Backoff {
    pub(super) fn note_loading(&mut self, now: Instant) {
        self.loaded_at = Some(now);
    }

    /// Returns whether a table with this many rows may be refreshed. If so, the next pause begins.
    pub(super) fn try_refresh(&mut self, rows: u64, now: Instant) -> bool {
        let first_pause = Duration::from_secs(rows / ROWS_PER_SECOND).clamp(MIN_FIRST_PAUSE, MAX_FIRST_PAUSE);
        let idle = self.loaded_at.map_or(Duration::MAX, |time| now - time);
        if idle < first_pause * self.factor {
            return false;
        }
        let is_repeated = idle < first_pause * MAX_FACTOR * 2;
        self.factor = if is_repeated {
            (self.factor * 2).clamp(1, MAX_FACTOR)
        } else {
            1
        };
        self.note_loading(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_reset_after_a_quiet_time() {
        let start = Instant::now();
        let mut backoff = Backoff::default();
        let seconds = (0..120).chain(500..520);
        let refreshes =
            seconds.filter(|second| backoff.try_refresh(200_000, start + Duration::from_secs(*second)));
        assert_eq!(refreshes.collect::<Vec<_>>(), [0, 10, 30, 70, 110, 500, 510]);
    }
}
