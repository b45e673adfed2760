//! Pairs the records of two runtimes, which start at different points of the source and run at different speeds.
//! Performs no I/O, and is given the time.
//!
//! A record waits for one with the same *identity*: the same topic and key, and the same log position or else the same
//! value. It is *overdue* once the other runtime has had the lag timeout to send it. It is then paired with the most
//! similar record that has its key or its value, or else is missing or extra.
//!
//! One runtime is *early*: it also has records from before the other's start, which `opening` tells from missing ones.

mod opening;
mod waiting;

use std::time::Duration;

use foldhash::HashMap;
use serde_json::Value as Json;

use self::opening::Opening;
use self::waiting::{Entry, Waiting};
use super::comparison::visit_differences;
use super::documents::{Document, digest};

/// The memory for the waiting records of each runtime. A runtime that has filled it is not read.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// When memory is short and no record has found its identity for this long, the oldest records count as overdue.
const CROWDED_AFTER: Duration = Duration::from_secs(5);
/// How many records are tried as the partner of an overdue one. The first search in a lane must get past the opening.
const CANDIDATES: usize = 32;
const FIRST_CANDIDATES: usize = 10_000;
/// The number of keys whose last pair is remembered, to check the order of the next. Up to twice as many are kept.
const REMEMBERED_KEYS: usize = 100_000;
/// The most pairs whose order is decided when the opening ends. Further ones count as in order.
const MAX_INVERSIONS: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Connect,
    Towpath,
}

impl Side {
    fn other(self) -> Self {
        match self {
            Self::Connect => Self::Towpath,
            Self::Towpath => Self::Connect,
        }
    }
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every outcome is a pair")]
pub(super) enum Outcome {
    Pair {
        connect: Document,
        towpath: Document,
        /// The offset of the previously paired record with this key, if the runtimes disagree on the order of the two.
        swapped_with: Option<i64>,
    },
    Missing(Document),
    Extra(Document),
}

pub(super) struct Matcher {
    early: Side,
    duration: Duration,
    lag_timeout: Duration,
    /// When the shadow's tasks began to run.
    start: Option<Duration>,
    waiting: [Waiting; 2],
    opening: Opening,
    /// When a record last found its identity.
    paired_at: Duration,
    has_similar_pair: bool,
    /// The last pair of each key, in two generations.
    last_pairs: [HashMap<u64, LastPair>; 2],
    /// The pairs that are out of order and await the end of the opening, each with the previous pair.
    inversions: Vec<(Entry, Entry, LastPair)>,
    outcomes: Vec<Outcome>,
}

/// The numbers of a pair's records.
#[derive(Clone, Copy)]
struct LastPair {
    connect: u64,
    towpath: u64,
    identity: u64,
    offset: i64,
}

impl Matcher {
    pub(super) fn new(early: Side, duration: Duration, lag_timeout: Duration) -> Self {
        Self {
            early,
            duration,
            lag_timeout,
            start: None,
            waiting: Default::default(),
            opening: Opening::new(early, lag_timeout),
            paired_at: Duration::ZERO,
            has_similar_pair: false,
            last_pairs: Default::default(),
            inversions: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Notes whether the shadow's tasks are running. Until their first record, a wait postpones the start.
    pub(super) fn note_tasks(&mut self, are_running: bool, now: Duration) {
        if are_running {
            self.start.get_or_insert(now);
        } else if self.waiting[Side::Towpath as usize].count() == 0 {
            self.start = None;
        }
    }

    /// Returns the time for which new records must still find a partner, or `None` before the start.
    pub(super) fn time_left(&self, now: Duration) -> Option<Duration> {
        Some(self.end()?.saturating_sub(now))
    }

    fn end(&self) -> Option<Duration> {
        Some(self.start?.saturating_add(self.duration))
    }

    pub(super) fn is_finished(&self, now: Duration) -> bool {
        let is_settled = |waiting: &Waiting| waiting.oldest().is_none_or(|entry| !self.needs_partner(entry));
        self.end().is_some_and(|end| now >= end)
            && self.waiting.iter().all(is_settled)
            && self.inversions.is_empty()
    }

    fn needs_partner(&self, entry: &Entry) -> bool {
        self.end().is_none_or(|end| entry.arrival < end)
    }

    pub(super) fn has_room(&self, side: Side) -> bool {
        self.waiting[side as usize].bytes() < MAX_WAITING_BYTES
    }

    /// Returns the number of the other runtime's records that this one has not reached.
    pub(super) fn behind(&self, side: Side) -> u64 {
        self.waiting[side.other() as usize].ahead()
    }

    pub(super) fn take_outcomes(&mut self) -> Vec<Outcome> {
        std::mem::take(&mut self.outcomes)
    }

    pub(super) fn add(&mut self, side: Side, document: Document, now: Duration) {
        let entry = self.waiting[side as usize].admit(document, now);
        if side == self.early {
            self.opening.note_arrival(&entry);
        }

        let Some(partner) = self.waiting[side.other() as usize].take_identical(&entry) else {
            return self.waiting[side as usize].insert(entry);
        };
        self.paired_at = now;
        for (side, entry) in [(side, &entry), (side.other(), &partner)] {
            self.waiting[side as usize].advance(entry.number);
            if side == self.early {
                self.opening.note_pair(entry, now);
            }
        }
        self.pair(side, entry, partner);
    }

    fn pair(&mut self, side: Side, entry: Entry, partner: Entry) {
        let (connect, towpath) = if side == Side::Connect {
            (entry, partner)
        } else {
            (partner, entry)
        };

        // Exempt records can be the partners only of records that precede this pair.
        let (early, late) = match self.early {
            Side::Connect => (&connect, &towpath),
            Side::Towpath => (&towpath, &connect),
        };
        if !self.waiting[self.early.other() as usize].has_earlier(late) {
            self.waiting[self.early as usize].forget_exempt_before(early);
        }

        let Some(previous) = self.inverted_pair(&connect, &towpath) else {
            return self.emit_pair(connect, towpath, None);
        };
        if self.inversions.len() < MAX_INVERSIONS {
            self.inversions.push((connect, towpath, previous));
        } else {
            self.emit_pair(connect, towpath, None);
        }
        self.decide_inversions();
    }

    fn emit_pair(&mut self, connect: Entry, towpath: Entry, swapped_with: Option<i64>) {
        self.outcomes.push(Outcome::Pair {
            connect: connect.document,
            towpath: towpath.document,
            swapped_with,
        });
    }

    /// Returns the previous pair with this key, if the runtimes disagree on the order of the two. Only
    /// one task's records in one partition have an order.
    fn inverted_pair(&mut self, connect: &Entry, towpath: &Entry) -> Option<LastPair> {
        let key = digest((connect.lane, connect.document.partition, towpath.document.task));
        let pair = LastPair {
            connect: connect.number,
            towpath: towpath.number,
            identity: connect.identity,
            offset: connect.document.offset.unwrap_or_default(),
        };
        let [current, previous] = &mut self.last_pairs;
        let last = current.insert(key, pair).or_else(|| previous.remove(&key));
        if current.len() >= REMEMBERED_KEYS {
            *previous = std::mem::take(current);
        }

        let last = last?;
        ((pair.connect < last.connect) != (pair.towpath < last.towpath)).then_some(last)
    }

    fn decide_inversions(&mut self) {
        if self.opening.is_open() {
            return;
        }
        for (connect, towpath, previous) in std::mem::take(&mut self.inversions) {
            let is_ambiguous =
                self.opening.is_ambiguous(connect.identity) || self.opening.is_ambiguous(previous.identity);
            self.emit_pair(connect, towpath, (!is_ambiguous).then_some(previous.offset));
        }
    }

    /// Decides the records that are overdue.
    pub(super) fn expire(&mut self, now: Duration) {
        let is_crowded = self.is_crowded(now);
        let early = &mut self.waiting[self.early as usize];
        let needs_room = early.bytes() >= MAX_WAITING_BYTES;
        if let Some(start) = self.start {
            let is_forced = is_crowded || (needs_room && self.opening.has_pair());
            self.opening.close_if_due(early, start, now, is_forced);
        }
        self.decide_inversions();

        for side in [self.early.other(), self.early] {
            self.waiting[side as usize].mark(now, self.lag_timeout);
            while let Some(number) = self.next_overdue(side, now, is_crowded) {
                self.decide(side, number, now, is_crowded);
            }
        }

        // Keep the opening's records for a while, because they may be the partners of records that differ.
        let early = &mut self.waiting[self.early as usize];
        early.forget_exempt(
            now.saturating_sub(self.lag_timeout * 3),
            needs_room.then_some(MAX_WAITING_BYTES / 2),
        );
        if needs_room && !self.opening.has_pair() {
            early.forget_oldest(MAX_WAITING_BYTES * 3 / 4);
        }
    }

    /// Whether one runtime cannot be read although the other has sent many records that differ.
    fn is_crowded(&self, now: Duration) -> bool {
        let [one, other] = self.waiting.each_ref().map(Waiting::bytes);
        let is_short = one.max(other) >= MAX_WAITING_BYTES && one.min(other) >= MAX_WAITING_BYTES / 2;
        is_short && now.saturating_sub(self.paired_at) >= CROWDED_AFTER
    }

    fn next_overdue(&self, side: Side, now: Duration, is_crowded: bool) -> Option<u64> {
        if self.start.is_none() || (side == self.early && self.opening.is_open()) {
            return None;
        }
        let waiting = &self.waiting[side as usize];
        let entry = waiting.oldest()?;
        let needs_room = is_crowded && waiting.bytes() > MAX_WAITING_BYTES / 4;
        (needs_room || self.has_waited(side, entry, now, self.lag_timeout)).then_some(entry.number)
    }

    /// Whether the other runtime has had `timeout` to send a record's partner. The time does not count while it is
    /// still matching earlier records.
    fn has_waited(&self, side: Side, entry: &Entry, now: Duration, timeout: Duration) -> bool {
        let Some(then) = now.checked_sub(timeout) else {
            return false;
        };
        entry.arrival <= then
            && (self.paired_at <= then || self.waiting[side as usize].had_passed(entry, then))
    }

    fn decide(&mut self, side: Side, number: u64, now: Duration, is_crowded: bool) {
        let Some(entry) = self.waiting[side as usize].take(number) else {
            return;
        };
        if side == self.early && self.opening.take_credit(&entry) {
            return;
        }

        // Pass over the records that have just arrived, because their own partners are on the way.
        let limit = if self.has_similar_pair {
            CANDIDATES
        } else {
            FIRST_CANDIDATES
        };
        let is_ready = |other: &&Entry| {
            is_crowded || other.is_exempt || self.has_waited(side.other(), other, now, self.lag_timeout / 2)
        };
        let candidates = self.waiting[side.other() as usize]
            .similar(&entry, limit)
            .filter(is_ready);
        let nearest =
            candidates.min_by_key(|other| (distance(&entry.document, &other.document), other.number));

        let nearest = nearest.map(|other| other.number);
        if let Some(partner) = nearest.and_then(|number| self.waiting[side.other() as usize].take(number)) {
            self.has_similar_pair = true;
            self.pair(side, entry, partner);
        } else if self.needs_partner(&entry) {
            self.outcomes.push(match side {
                Side::Connect => Outcome::Missing(entry.document),
                Side::Towpath => Outcome::Extra(entry.document),
            });
        }
    }
}

/// Adds up the fields that differ. A text counts less the more it begins and ends like the other.
fn distance(one: &Document, other: &Document) -> usize {
    const FIELD: usize = 1_000;
    let mut distance = 0;
    let mut add = |_: &str, one: Option<&Json>, other: Option<&Json>| {
        let texts = one.and_then(Json::as_str).zip(other.and_then(Json::as_str));
        let shared = texts.map_or(0, |(one, other)| {
            let is_equal = |(one, other): &(u8, u8)| one == other;
            let start = one.bytes().zip(other.bytes()).take_while(is_equal).count();
            let end = one
                .bytes()
                .rev()
                .zip(other.bytes().rev())
                .take_while(is_equal)
                .count();
            (start + end) * FIELD / (one.len() + other.len() + 1)
        });
        distance += FIELD - shared;
    };
    for (one, other) in [(&one.key, &other.key), (&one.value, &other.value)] {
        visit_differences("", Some(&one.payload), Some(&other.payload), &mut add);
    }
    distance
}
