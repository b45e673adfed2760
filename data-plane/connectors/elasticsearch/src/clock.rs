//! Document versions for a topic that has grown or was recreated. Offsets cannot order the records of a key that has
//! moved to another partition, so these *time versions* come from the records' timestamps. They exceed every offset.
//!
//! From the highest bit down, a time version has milliseconds, a counter, and the partition that wrote it.

use std::sync::atomic::{AtomicI64, Ordering};

const PARTITION_BITS: u32 = 10;
const PARTITION_MASK: i64 = (1 << PARTITION_BITS) - 1;
/// The bits of the counter and the partition.
const LOW_BITS: u32 = 21;
/// A time in 1978. Earlier timestamps count as this one, so that their versions still exceed every offset.
const EARLIEST_MS: i64 = 1 << 38;
/// How far another worker's clock may be ahead. A version beyond that is not one of this sink.
const MAX_SKEW_MS: i64 = 86_400_000;

/// Issues the time versions of one partition. They rise with each record, even if the timestamps do not.
#[derive(Debug)]
pub(crate) struct Clock {
    partition: i64,
    /// Atomic because the sender task shares the clock. Only the sink task advances it.
    last: AtomicI64,
}

impl Clock {
    /// Creates a clock whose versions exceed `floor`.
    pub(crate) fn new(partition: i32, floor: i64) -> Self {
        Self {
            partition: partition.into(),
            last: AtomicI64::new(floor),
        }
    }

    /// Returns the version of the next record. A timestamp in the future counts as `now_ms`, because it would otherwise
    /// outrank the other partitions until that time.
    pub(crate) fn advance(&self, timestamp: Option<i64>, now_ms: i64) -> i64 {
        let millis = timestamp.unwrap_or(now_ms).min(now_ms).max(EARLIEST_MS);
        let after_last = (self.last() | PARTITION_MASK) + 1;
        let version = (millis << LOW_BITS).max(after_last) | (self.partition & PARTITION_MASK);

        self.last.store(version, Ordering::Relaxed);
        version
    }

    pub(crate) fn last(&self) -> i64 {
        self.last.load(Ordering::Relaxed)
    }

    /// Whether a higher stored version shows that another partition has a later record for the document.
    pub(crate) fn yields_to(&self, stored: i64, now_ms: i64) -> bool {
        is_time_version(stored, now_ms) && stored & PARTITION_MASK != self.partition & PARTITION_MASK
    }
}

pub(crate) fn is_time_version(version: i64, now_ms: i64) -> bool {
    (EARLIEST_MS..=now_ms + MAX_SKEW_MS).contains(&(version >> LOW_BITS))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: i64 = 1_800_000_000_000;

    proptest! {
        #[test]
        fn versions_rise_whatever_the_timestamps_are(
            partition in 0..5_000,
            timestamps in prop::collection::vec(
                prop_oneof![any::<Option<i64>>(), (NOW - 3..NOW).prop_map(Some)],
                1..50,
            ),
        ) {
            let clock = Clock::new(partition, 0);
            let versions: Vec<_> = timestamps.iter().map(|time| clock.advance(*time, NOW)).collect();

            prop_assert!(versions.is_sorted_by(|one, next| one < next));
            prop_assert!(versions.iter().all(|version| is_time_version(*version, NOW)));
        }
    }

    #[test]
    fn a_later_timestamp_wins_across_partitions() {
        let busy = Clock::new(7, 0);
        let earlier = (0..1_000).map(|_| busy.advance(Some(NOW - 1), NOW)).max();

        assert!(Some(Clock::new(0, 0).advance(Some(NOW), NOW)) > earlier);
    }

    #[test]
    fn a_partition_yields_only_to_another() {
        for (partition, writer, expected) in [
            (0, 0, false),
            (0, 1, true),
            (1, 0, true),
            (1, 2, true),
            (2, 1, true),
            (2, 3, true),
        ] {
            let stored = Clock::new(writer, 0).advance(None, NOW);
            assert_eq!(
                Clock::new(partition, 0).yields_to(stored, NOW),
                expected,
                "{partition} to {writer}"
            );
        }
        assert!(
            !Clock::new(0, 0).yields_to(i64::MAX, NOW),
            "another program's version"
        );
    }
}
