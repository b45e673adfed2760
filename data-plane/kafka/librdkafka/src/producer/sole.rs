//! Keeps librdkafka from busy-polling while the producer has a backlog for a single partition.
//!
//! The [gate](super::gate) lets the next batch for a nearby broker wait in librdkafka, which polls without sleeping if
//! the response is late. On a busy machine that can double the CPU time. So after a large request, the broker's thread
//! sleeps until the response arrives. It could send nothing more for that partition, and the broker would serve any other
//! request of the connection only afterwards.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A smaller request means that there is no backlog.
const LEAST_REQUEST_BYTES: usize = 64 << 10;
/// Limits the delay of the thread's other work, such as timeouts and closing.
const LONGEST_SLEEP: Duration = Duration::from_millis(50);

/// What a partition has in librdkafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outstanding {
    Nothing = 0,
    /// Records for a nearby broker, behind which another batch may wait.
    Near = 1,
    /// Any other records.
    Other = 2,
}

/// The sum of [`Outstanding`] over a producer's partitions, which is 1 only for a sole nearby one.
#[derive(Debug, Default)]
pub(super) struct SolePartition(AtomicUsize);

impl SolePartition {
    pub(super) fn note_change(&self, before: Outstanding, after: Outstanding) {
        if before != after {
            let difference = (after as usize).wrapping_sub(before as usize);
            self.0.fetch_add(difference, Ordering::Relaxed);
        }
    }

    /// Returns how long a broker's thread may sleep for the response to a produce request of this size.
    pub(super) fn sleep_after(&self, bytes: usize) -> Option<Duration> {
        let is_sole = self.0.load(Ordering::Relaxed) == Outstanding::Near as usize;
        (is_sole && bytes >= LEAST_REQUEST_BYTES).then_some(LONGEST_SLEEP)
    }
}

#[cfg(test)]
mod tests {
    use super::Outstanding::{Near, Nothing, Other};
    use super::*;

    #[test]
    fn thread_sleeps_only_after_a_large_request_for_a_sole_nearby_partition() {
        let sole = SolePartition::default();
        for (before, after, sleeps) in [
            (Nothing, Other, false),
            (Other, Near, true),
            (Nothing, Near, false),
            (Near, Nothing, true),
            (Near, Nothing, false),
        ] {
            sole.note_change(before, after);
            assert_eq!(
                sole.sleep_after(1 << 20).is_some(),
                sleeps,
                "{before:?} to {after:?}"
            );
            assert_eq!(sole.sleep_after(1000), None);
        }
    }
}
