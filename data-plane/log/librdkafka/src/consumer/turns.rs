//! Decides when partitions that librdkafka neglects get a turn. It does no I/O.
//!
//! A broker fills a fetch response in the order of the request. librdkafka rotates that order, but restarts at the
//! first partition whenever its prefetch queue was full. So for a slow reader, the first partitions with a backlog fill
//! every response, and the others starve.
//!
//! Reading is therefore divided into rounds. Partitions that have records and were not read in the current round get
//! turns, in which only they are fetched. The round ends when no such partition is left.

use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::TopicPartition;

/// The time from the start of a round until its first turn. A reader that keeps up reads all partitions within it.
const FIRST_TURN_AFTER: Duration = Duration::from_secs(1);
/// A turn ends after this time, or when it has brought half as many records as the data queue holds.
const TURN_TIMEOUT: Duration = Duration::from_secs(2);
/// A round ends after this many consecutive turns without progress. A partition can be behind and still have nothing to
/// read, because it is paused or a transaction is open.
const MAX_STALLED_TURNS: u8 = 2;

/// The time between progress checks is this value times the number of topics times the number of partitions, up to a
/// limit, because librdkafka searches its list of topics for each partition whose progress is read. With 200 topics of
/// one partition each, checks are 40 ms apart.
const PAUSE_PER_SEARCH_STEP: Duration = Duration::from_micros(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// How far a partition has been read.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) partition: TopicPartition,
    /// The next offset to read, if it is known.
    pub(super) position: Option<i64>,
    /// The offsets from `position`, or from the log's start, to the end in the last fetch response.
    pub(super) unread: Range<i64>,
}

#[derive(Debug)]
pub(super) struct Turns {
    /// The positions at the start of the round.
    round: HashMap<TopicPartition, Option<i64>>,
    /// The number of partitions in the round's last turn.
    last_turn: Option<usize>,
    stalled_turns: u8,
    /// The progress is not read again before this time.
    next_check: Instant,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// No turn begins before `until`, or before `unread` more records have been read. After a turn, `unread` counts
    /// down to the turn's first record. If the next turn began earlier, the queue would keep growing. If it began
    /// later, librdkafka would refill the queue from the first partition.
    Reading { until: Instant, unread: usize },
    Turn {
        until: Instant,
        partitions: Vec<TopicPartition>,
    },
}

impl Turns {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            round: HashMap::new(),
            last_turn: None,
            stalled_turns: 0,
            next_check: now,
            phase: Phase::Reading {
                until: now,
                unread: 0,
            },
        }
    }

    pub(super) fn is_in_turn(&self) -> bool {
        matches!(self.phase, Phase::Turn { .. })
    }

    /// Notes that `read` records were read and `queued` remain. Returns the partitions whose turn begins, if any.
    pub(super) fn begin_if_due(
        &mut self,
        now: Instant,
        read: usize,
        queued: usize,
        progress: impl FnOnce() -> Vec<Progress>,
    ) -> &[TopicPartition] {
        let Phase::Reading { until, unread } = &mut self.phase else {
            return &[];
        };
        *unread = unread.saturating_sub(read).min(queued);
        if queued == 0 || *unread > 0 || now < self.next_check.max(*until) {
            return &[];
        }

        let all = progress();
        let topics = all.chunk_by(|one, other| one.partition.topic == other.partition.topic);
        let steps = u32::try_from(topics.count() * all.len()).unwrap_or(u32::MAX);
        let is_starved =
            |one: &&Progress| !one.unread.is_empty() && self.round.get(&one.partition) == Some(&one.position);
        let starved: Vec<_> = all
            .iter()
            .filter(is_starved)
            .map(|one| one.partition.clone())
            .collect();

        let is_stalled = self
            .last_turn
            .replace(starved.len())
            .is_some_and(|last| starved.len() >= last);
        self.stalled_turns = if is_stalled { self.stalled_turns + 1 } else { 0 };
        if starved.is_empty() || self.stalled_turns >= MAX_STALLED_TURNS {
            *self = Self {
                round: all.into_iter().map(|one| (one.partition, one.position)).collect(),
                phase: Phase::Reading {
                    until: now + FIRST_TURN_AFTER,
                    unread: queued,
                },
                ..Self::new(now)
            };
        } else {
            self.phase = Phase::Turn {
                until: now + TURN_TIMEOUT,
                partitions: starved,
            };
        }

        self.next_check = now + LONGEST_PAUSE.min(PAUSE_PER_SEARCH_STEP * steps);
        match &self.phase {
            Phase::Turn { partitions, .. } => partitions,
            Phase::Reading { .. } => &[],
        }
    }

    /// Returns the partitions whose turn ends, if any. `queued` is the number of records in the data queue, and
    /// `fetched` the number in the turn's queue. A turn always ends when the data queue is empty, because the reader
    /// waits only for that queue.
    pub(super) fn end_if_due(&mut self, now: Instant, queued: usize, fetched: usize) -> Vec<TopicPartition> {
        let Phase::Turn { until, partitions } = &mut self.phase else {
            return Vec::new();
        };
        if fetched * 2 < queued && now < *until {
            return Vec::new();
        }
        let partitions = std::mem::take(partitions);
        self.phase = Phase::Reading {
            until: now,
            unread: queued + 1,
        };
        partitions
    }

    /// Abandons the round. Returns the partitions whose turn this ends, if any.
    pub(super) fn reset(&mut self, now: Instant) -> Vec<TopicPartition> {
        match std::mem::replace(self, Self::new(now)).phase {
            Phase::Turn { partitions, .. } => partitions,
            Phase::Reading { .. } => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A slow reader of three partitions with a backlog, whose queue always holds 100 records.
    struct Reader {
        turns: Turns,
        positions: [i64; 3],
        now: Instant,
    }

    impl Reader {
        fn new() -> Self {
            let now = Instant::now();
            let turns = Turns::new(now);
            let mut reader = Self {
                turns,
                positions: [0; 3],
                now,
            };
            assert_eq!(reader.read(0, 1), [0; 0], "the first read only starts a round");
            reader
        }

        /// Reads records of one partition in two seconds. Returns the partitions whose turn begins, and ends the turn.
        fn read(&mut self, partition: usize, records: u8) -> Vec<i32> {
            self.now += Duration::from_secs(2);
            self.positions[partition] += i64::from(records);
            let progress = (0..).zip(self.positions).map(|(partition, position)| Progress {
                partition: TopicPartition {
                    topic: "t".into(),
                    partition,
                },
                position: Some(position),
                unread: position..i64::MAX,
            });
            self.turns
                .begin_if_due(self.now, records.into(), 100, || progress.collect());
            let ended = self.turns.end_if_due(self.now, 50, 50);
            ended.iter().map(|one| one.partition).collect()
        }
    }

    #[test]
    fn unread_partitions_are_fetched_before_a_new_round_starts() {
        let mut reader = Reader::new();
        assert_eq!(reader.read(0, 100), [1, 2]);
        assert_eq!(reader.read(1, 100), [2]);
        assert_eq!(reader.read(2, 100), [0; 0]);
        assert_eq!(reader.read(0, 100), [1, 2]);
    }

    #[test]
    fn fetch_rotation_waits_until_the_previous_fetch_is_being_read() {
        let mut reader = Reader::new();
        assert_eq!(reader.read(0, 100), [1, 2]);
        assert_eq!(reader.read(0, 50), [0; 0]);
        assert_eq!(reader.read(1, 1), [2]);
    }

    #[test]
    fn a_partition_without_readable_records_does_not_hold_up_the_next_round() {
        let mut reader = Reader::new();
        assert_eq!(reader.read(0, 100), [1, 2]);
        assert_eq!(reader.read(1, 100), [2]);
        let later: Vec<_> = (0..3).map(|_| reader.read(0, 100)).collect();
        assert_eq!(later, [vec![2], vec![], vec![1, 2]]);
    }
}
