//! The records of one partition that were accepted from a lane and wait for their [gate](super::gate).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Payload;
use super::enqueue::Outgoing;
use crate::Headers;

/// A record that was held longer than this gets its acceptance time as its timestamp, at the cost of a separate native
/// call. Otherwise librdkafka sets the timestamp when the record is enqueued.
const STAMP_AFTER: Duration = Duration::from_millis(500);

/// A queue of records. It keeps no memory while it is empty, because a producer may have thousands of partitions.
#[derive(Debug, Default)]
pub(super) struct Held {
    segments: VecDeque<Segment>,
    records: usize,
    /// The total size of keys and values.
    bytes: usize,
}

/// A copy of records that were accepted together.
#[derive(Debug)]
struct Segment {
    accepted: Instant,
    /// The key and the copied value of each entry, in order.
    data: Vec<u8>,
    /// How much of `data` belongs to entries that have been removed.
    start: usize,
    entries: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    opaque: u64,
    key_len: Option<usize>,
    value: Option<Value>,
    timestamp: Option<i64>,
    headers: Headers,
}

#[derive(Debug)]
enum Value {
    /// The length of a value in the segment's data.
    Copied(usize),
    Shared(Bytes),
}

impl Held {
    pub(super) fn records(&self) -> usize {
        self.records
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, records: &[Outgoing<'_>], now: Instant) {
        if records.is_empty() {
            return;
        }

        let copied = |record: &Outgoing<'_>| match record.value {
            Some(Payload::Shared(value)) => record.bytes() - value.len(),
            _ => record.bytes(),
        };
        let mut data = Vec::with_capacity(records.iter().map(copied).sum());
        let mut copy = |part: &[u8]| {
            data.extend_from_slice(part);
            part.len()
        };
        let entries = records.iter().map(|record| Entry {
            opaque: record.opaque,
            key_len: record.key.map(&mut copy),
            value: record.value.map(|value| match value {
                Payload::Borrowed(value) => Value::Copied(copy(value)),
                Payload::Shared(value) => Value::Shared(value.clone()),
            }),
            timestamp: record.timestamp,
            headers: record.headers.cloned(),
        });
        let entries = entries.collect();

        self.records += records.len();
        self.bytes += records.iter().map(Outgoing::bytes).sum::<usize>();
        self.segments.push_back(Segment {
            accepted: now,
            data,
            start: 0,
            entries,
        });
    }

    /// Returns the oldest records, at most `most`.
    pub(super) fn front(&self, partition: i32, most: usize, now: Instant) -> Vec<Outgoing<'_>> {
        let mut front = Vec::with_capacity(most.min(self.records));
        for segment in &self.segments {
            let room = most - front.len();
            if room == 0 {
                break;
            }

            let waited = now.saturating_duration_since(segment.accepted);
            let stamp = (waited > STAMP_AFTER).then(|| towpath_clock::unix_ms(towpath_clock::now() - waited));
            let mut data = &segment.data[segment.start..];
            let mut next = |len| {
                let (part, rest) = data.split_at(len);
                data = rest;
                part
            };
            front.extend(segment.entries.iter().take(room).map(|entry| Outgoing {
                opaque: entry.opaque,
                partition,
                key: entry.key_len.map(&mut next),
                value: entry.value.as_ref().map(|value| match value {
                    Value::Copied(len) => Payload::Borrowed(next(*len)),
                    Value::Shared(value) => Payload::Shared(value),
                }),
                timestamp: entry.timestamp.or(stamp),
                headers: entry.headers.as_ref(),
            }));
        }
        front
    }

    /// Counts the records that were accepted at least `timeout` ago.
    pub(super) fn count_expired(&self, timeout: Duration, now: Instant) -> usize {
        let is_expired = |segment: &&Segment| now.saturating_duration_since(segment.accepted) >= timeout;
        self.segments
            .iter()
            .take_while(is_expired)
            .map(|segment| segment.entries.len())
            .sum()
    }

    /// Removes the oldest `count` records.
    pub(super) fn remove(&mut self, mut count: usize) {
        self.records -= count;
        while count > 0
            && let Some(segment) = self.segments.front_mut()
        {
            let removed = segment.entries.drain(..count.min(segment.entries.len()));
            count -= removed.len();
            for entry in removed {
                let (copied, shared) = match &entry.value {
                    Some(Value::Copied(len)) => (*len, 0),
                    Some(Value::Shared(value)) => (0, value.len()),
                    None => (0, 0),
                };
                let copied = copied + entry.key_len.unwrap_or(0);
                segment.start += copied;
                self.bytes -= copied + shared;
            }

            if segment.entries.is_empty() {
                self.segments.pop_front();
            }
        }

        if self.records == 0 {
            self.segments = VecDeque::new();
        }
    }
}
