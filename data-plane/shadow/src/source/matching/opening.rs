//! Finds the early runtime's records from before the other runtime's start.
//!
//! A log-based source starts at the end of its log, so Kafka Connect is early by its lag. Any other source starts at
//! Kafka Connect's committed offsets, so the shadow is early by up to a commit interval.
//!
//! In each partition, those records end at the *anchor*: the first paired record whose identity is unique. A repeated
//! identity, such as an empty line, may have been paired with the wrong record. That leaves one of its later records
//! without a partner, which a *credit* excuses.

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::HashMap;

use super::Side;
use super::waiting::{Entry, Waiting};
use crate::source::documents::digest;

/// How much later than the first anchor, or than a previous record, Kafka Connect's earlier records can be read.
const SLACK: Duration = Duration::from_secs(3);
/// The number of recent records that are remembered while the opening lasts.
const MAX_ARRIVALS: usize = 200_000;

pub(super) struct Opening {
    early: Side,
    max_length: Duration,
    /// The early runtime's latest records, which have consecutive numbers. `None` once the opening has ended.
    arrivals: Option<VecDeque<Arrival>>,
    last_arrival: Duration,
    has_pair: bool,
    /// The number of records with each identity while the opening lasts.
    identities: HashMap<u64, u32>,
    credits: HashMap<u64, u32>,
}

struct Arrival {
    number: u64,
    stream: u64,
    identity: u64,
    paired_at: Option<Duration>,
}

impl Opening {
    pub(super) fn new(early: Side, max_length: Duration) -> Self {
        Self {
            early,
            max_length,
            arrivals: Some(VecDeque::new()),
            last_arrival: Duration::ZERO,
            has_pair: false,
            identities: HashMap::default(),
            credits: HashMap::default(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.arrivals.is_some()
    }

    /// Whether the runtimes are known to overlap, or the time for that is over.
    pub(super) fn has_pair(&self) -> bool {
        self.has_pair || !self.is_open()
    }

    pub(super) fn note_arrival(&mut self, entry: &Entry) {
        let Some(arrivals) = &mut self.arrivals else {
            return;
        };
        self.last_arrival = entry.arrival;
        *self.identities.entry(entry.identity).or_default() += 1;
        arrivals.push_back(Arrival {
            number: entry.number,
            stream: stream_of(self.early, entry),
            identity: entry.identity,
            paired_at: None,
        });

        if arrivals.len() > MAX_ARRIVALS {
            if self.has_pair {
                // End the opening at the next check, because its first anchors must not be forgotten.
                self.max_length = Duration::ZERO;
            } else if let Some(oldest) = arrivals.pop_front()
                && self.identities.get(&oldest.identity) == Some(&1)
            {
                self.identities.remove(&oldest.identity);
            }
        }
    }

    pub(super) fn note_pair(&mut self, entry: &Entry, now: Duration) {
        if entry.is_exempt && entry.document.position.is_none() {
            *self.credits.entry(entry.identity).or_default() += 1;
        }

        let Some(arrivals) = &mut self.arrivals else {
            return;
        };
        self.has_pair = true;
        if let Ok(index) = arrivals.binary_search_by_key(&entry.number, |arrival| arrival.number) {
            arrivals[index].paired_at = Some(now);
        }
    }

    /// Ends the opening if no more early records are expected, and exempts those that `waiting` holds.
    pub(super) fn close_if_due(
        &mut self,
        waiting: &mut Waiting,
        start: Duration,
        now: Duration,
        is_forced: bool,
    ) {
        // Kafka Connect sends its backlog without a pause. The shadow can pause, as between the tables of a database.
        let anchored_at = self
            .arrivals
            .iter()
            .flatten()
            .filter(|arrival| self.is_unique(arrival));
        let anchored_at = anchored_at.filter_map(|arrival| arrival.paired_at).min();
        let caught_up_at = self.last_arrival.max(start).min(anchored_at.unwrap_or(now));
        let has_caught_up = self.early == Side::Connect && now >= caught_up_at + SLACK;
        let is_due = is_forced || has_caught_up || now >= start + self.max_length;
        let Some(arrivals) = self.arrivals.take_if(|_| is_due) else {
            return;
        };

        let mut anchors = HashMap::default();
        for arrival in arrivals.iter().filter(|arrival| arrival.paired_at.is_some()) {
            if self.is_unique(arrival) {
                anchors.entry(arrival.stream).or_insert(arrival.number);
            } else if !anchors.contains_key(&arrival.stream) {
                *self.credits.entry(arrival.identity).or_default() += 1;
            }
        }

        let early = self.early;
        waiting.exempt(|entry| {
            anchors
                .get(&stream_of(early, entry))
                .is_none_or(|anchor| entry.number < *anchor)
        });
        self.identities = HashMap::default();
    }

    fn is_unique(&self, arrival: &Arrival) -> bool {
        self.identities.get(&arrival.identity) == Some(&1)
    }

    /// Whether records with this identity may have been paired with another occurrence, so that their order says
    /// nothing. Known only once the opening has ended.
    pub(super) fn is_ambiguous(&self, identity: u64) -> bool {
        self.credits.contains_key(&identity)
    }

    pub(super) fn take_credit(&mut self, entry: &Entry) -> bool {
        let credits = self
            .credits
            .get_mut(&entry.identity)
            .filter(|credits| **credits > 0);
        credits.map(|credits| *credits -= 1).is_some()
    }
}

/// Identifies the sequence in which a runtime's records arrive in order.
fn stream_of(side: Side, entry: &Entry) -> u64 {
    let document = &entry.document;
    match side {
        Side::Connect => digest((&document.topic, document.partition)),
        Side::Towpath => digest((&document.topic, document.task)),
    }
}
