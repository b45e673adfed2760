//! The records of one runtime that have no partner yet, in the order of their arrival.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::source::documents::{Document, digest};

pub(super) struct Entry {
    /// Counts the runtime's records from 0.
    pub(super) number: u64,
    pub(super) arrival: Duration,
    pub(super) identity: u64,
    /// The digest of the topic and the key.
    pub(super) lane: u64,
    /// The digest of the log position, or else of the value. It finds a partner with another topic or key.
    content: Option<u64>,
    /// Whether the record is from before the other runtime's start, and so needs no partner.
    pub(super) is_exempt: bool,
    pub(super) document: Document,
}

#[derive(Default)]
pub(super) struct Waiting {
    /// The records that need a partner, by number.
    entries: BTreeMap<u64, Entry>,
    exempt: BTreeMap<u64, Entry>,
    /// The identity, lane and content of each record, with its number.
    index: BTreeSet<(u64, u64)>,
    bytes: usize,
    count: u64,
    /// The number after the newest record that has found its identity, and the recent values of that number.
    frontier: Option<u64>,
    marks: VecDeque<(Duration, u64)>,
}

impl Entry {
    fn digests(&self) -> impl Iterator<Item = u64> + use<> {
        [Some(self.identity), Some(self.lane), self.content]
            .into_iter()
            .flatten()
    }
}

impl Waiting {
    /// Numbers a record, without storing it.
    pub(super) fn admit(&mut self, document: Document, arrival: Duration) -> Entry {
        let lane = digest((&document.topic, &document.key.payload));
        let value = || digest(&document.value.payload);
        // The rows that one statement copies share a position, so only their keys tell them apart.
        let position = document.position.filter(|_| !document.key.payload.is_null());
        let content = position.unwrap_or_else(value);

        self.count += 1;
        Entry {
            number: self.count - 1,
            arrival,
            identity: digest((lane, content)),
            lane,
            content: (!document.value.payload.is_null()).then_some(content),
            is_exempt: false,
            document,
        }
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        self.bytes += entry.document.size();
        self.index
            .extend(entry.digests().map(|digest| (digest, entry.number)));
        self.entries.insert(entry.number, entry);
    }

    pub(super) fn take(&mut self, number: u64) -> Option<Entry> {
        let entry = self
            .entries
            .remove(&number)
            .or_else(|| self.exempt.remove(&number))?;
        self.bytes -= entry.document.size();
        for digest in entry.digests() {
            self.index.remove(&(digest, number));
        }
        Some(entry)
    }

    fn with_digest(&self, digest: u64) -> impl Iterator<Item = &Entry> {
        let numbers = self.index.range((digest, 0)..=(digest, u64::MAX));
        numbers.filter_map(|(_, number)| self.entries.get(number).or_else(|| self.exempt.get(number)))
    }

    /// Takes the oldest record with the identity of `other`.
    pub(super) fn take_identical(&mut self, other: &Entry) -> Option<Entry> {
        let number = self.with_digest(other.identity).next()?.number;
        self.take(number)
    }

    /// Returns up to `limit` of the oldest records with the lane of `other`, and as many with its content.
    pub(super) fn similar<'a>(&'a self, other: &'a Entry, limit: usize) -> impl Iterator<Item = &'a Entry> {
        let digests = [Some(other.lane), other.content].into_iter().flatten();
        let similar = digests.flat_map(move |digest| self.with_digest(digest).take(limit));
        similar.filter(|entry| {
            let positions = entry.document.position.zip(other.document.position);
            positions.is_none_or(|(one, other)| one == other)
        })
    }

    /// The oldest record that needs a partner.
    pub(super) fn oldest(&self) -> Option<&Entry> {
        self.entries.values().next()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of records so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The number of records since the newest one that has found its identity.
    pub(super) fn ahead(&self) -> u64 {
        self.frontier.map_or(0, |frontier| self.count - frontier)
    }

    /// Notes that a record has found its identity.
    pub(super) fn advance(&mut self, number: u64) {
        self.frontier = self.frontier.max(Some(number + 1));
    }

    /// Remembers the frontier for at least `period`.
    pub(super) fn mark(&mut self, now: Duration, period: Duration) {
        self.marks.extend(self.frontier.map(|frontier| (now, frontier)));
        while self.marks.get(1).is_some_and(|(at, _)| *at + period <= now) {
            self.marks.pop_front();
        }
    }

    /// Whether the other runtime had matched a later record by the time `then`.
    pub(super) fn had_passed(&self, entry: &Entry, then: Duration) -> bool {
        let earlier = self.marks.partition_point(|(at, _)| *at <= then);
        earlier
            .checked_sub(1)
            .is_some_and(|last| entry.number < self.marks[last].1)
    }

    pub(super) fn exempt(&mut self, is_exempt: impl Fn(&Entry) -> bool) {
        for (number, mut entry) in self.entries.extract_if(.., |_, entry| is_exempt(entry)) {
            entry.is_exempt = true;
            self.exempt.insert(number, entry);
        }
    }

    /// Forgets the exempt records that arrived before `arrival`, and more while the memory exceeds `max_bytes`.
    pub(super) fn forget_exempt(&mut self, arrival: Duration, max_bytes: Option<usize>) {
        while let Some((&number, entry)) = self.exempt.first_key_value()
            && (entry.arrival < arrival || max_bytes.is_some_and(|max| self.bytes > max))
        {
            self.take(number);
        }
    }

    /// Whether a record waits that precedes this one in its lane.
    pub(super) fn has_earlier(&self, entry: &Entry) -> bool {
        let oldest = self.with_digest(entry.lane).next();
        oldest.is_some_and(|oldest| oldest.number < entry.number)
    }

    /// Forgets the exempt records that precede a paired one in its lane.
    pub(super) fn forget_exempt_before(&mut self, paired: &Entry) {
        let earlier = self
            .with_digest(paired.lane)
            .take_while(|entry| entry.is_exempt && entry.number < paired.number);
        let numbers: Vec<u64> = earlier.map(|entry| entry.number).collect();
        for number in numbers {
            self.take(number);
        }
    }

    pub(super) fn forget_oldest(&mut self, max_bytes: usize) {
        while let Some(number) = self
            .oldest()
            .map(|entry| entry.number)
            .filter(|_| self.bytes > max_bytes)
        {
            self.take(number);
        }
    }
}
