//! Records that librdkafka reported while it was [purged](super::replacement), and their original order.

use std::collections::{HashMap, VecDeque};

use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::{self, Outgoing, Rejected};
use super::{Payload, Position};
use crate::Headers;
use crate::native::Topic;

#[derive(Debug)]
pub(super) struct Returned {
    pub(super) opaque: u64,
    pub(super) partition: i32,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Headers,
    /// Where the record was written, or `None` if it was purged.
    pub(super) position: Option<Position>,
}

impl Returned {
    pub(super) fn outgoing(&self) -> Outgoing<'_> {
        Outgoing {
            opaque: self.opaque,
            partition: self.partition,
            key: self.key.as_deref(),
            value: self.value.as_deref().map(Payload::Borrowed),
            timestamp: self.timestamp,
            headers: self.headers.as_ref(),
        }
    }
}

/// The delivery report of a record that is not sent again.
#[derive(Debug)]
pub(super) struct Settled {
    pub(super) opaque: u64,
    /// The size of the key and value.
    pub(super) bytes: usize,
    pub(super) result: Result<Position, RDKafkaErrorCode>,
}

impl Settled {
    pub(super) fn new(record: &Outgoing<'_>, result: Result<Position, RDKafkaErrorCode>) -> Self {
        Self {
            opaque: record.opaque,
            bytes: record.bytes(),
            result,
        }
    }
}

/// The records of one partition that were passed to librdkafka and have no final report.
#[derive(Debug, Default)]
pub(super) struct Enqueued {
    /// The records' opaque values, oldest first. The order is kept here because a purge returns queued records before
    /// older ones that are in flight.
    order: VecDeque<u64>,
    returned: Vec<Returned>,
}

impl Enqueued {
    /// Passes records to librdkafka, and returns how many of them it has added to `rejected`.
    pub(super) fn enqueue(
        &mut self,
        topic: &Topic,
        records: &[Outgoing<'_>],
        rejected: &mut Vec<Rejected>,
    ) -> usize {
        let count = enqueue::all(topic, records, rejected);
        self.add(records, &rejected[rejected.len() - count..]);
        count
    }

    fn add(&mut self, records: &[Outgoing<'_>], rejected: &[Rejected]) {
        let mut rejected = rejected.iter().peekable();
        let opaques = records.iter().map(|record| record.opaque);
        let accepted = opaques.filter(|opaque| rejected.next_if(|record| record.opaque == *opaque).is_none());
        self.order.extend(accepted);
    }

    /// Notes final reports, which arrive in order unless the producer's settings allow reordering.
    pub(super) fn finish(&mut self, records: usize) {
        self.order.drain(..records.min(self.order.len()));
        if self.order.is_empty() {
            self.order = VecDeque::new();
        }
    }

    pub(super) fn take_back(&mut self, record: Returned) {
        self.returned.push(record);
    }

    /// Whether librdkafka has yet to return a record for whose opaque value `matches` is true.
    pub(super) fn has_unreported(&self, matches: impl Fn(u64) -> bool) -> bool {
        let returned = self.returned.iter().filter(|record| matches(record.opaque));
        self.order.iter().filter(|opaque| matches(**opaque)).count() > returned.count()
    }

    pub(super) fn has_returned(&self) -> bool {
        !self.returned.is_empty()
    }

    /// Returns the records to send again, in their original order, and gives the others their final report. A record
    /// that was written is sent again if an older one is, so that the last record of each key stays the newest.
    pub(super) fn take_unwritten(
        &mut self,
        is_cancelled: impl Fn(u64) -> bool,
        settled: &mut Vec<Settled>,
    ) -> Vec<Returned> {
        if self.returned.is_empty() {
            return Vec::new();
        }

        let Self { order, mut returned } = std::mem::take(self);
        let ranks: HashMap<u64, usize> = order.into_iter().zip(0..).collect();
        returned.sort_by_key(|record| ranks.get(&record.opaque).copied());

        let mut unwritten = Vec::new();
        for record in returned {
            match record.position {
                _ if is_cancelled(record.opaque) => {
                    settled.push(Settled::new(
                        &record.outgoing(),
                        Err(RDKafkaErrorCode::PurgeQueue),
                    ));
                }
                Some(position) if unwritten.is_empty() => {
                    settled.push(Settled::new(&record.outgoing(), Ok(position)));
                }
                _ => unwritten.push(record),
            }
        }
        unwritten
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(opaque: u64, is_written: bool) -> Returned {
        Returned {
            opaque,
            partition: 0,
            key: None,
            value: None,
            timestamp: None,
            headers: None,
            position: is_written.then_some(Position {
                partition: 0,
                offset: 0,
            }),
        }
    }

    #[test]
    fn records_are_sent_again_in_order_from_the_first_unwritten_one_of_an_open_lane() {
        const CANCELLED: u64 = 7;
        let mut enqueued = Enqueued::default();
        let sent = [9, CANCELLED, 8, 3, 5, 1].map(|opaque| record(opaque, false));
        enqueued.add(&sent.each_ref().map(Returned::outgoing), &[]);
        enqueued.finish(1);
        for (opaque, is_written) in [(1, false), (CANCELLED, false), (8, true), (5, true), (3, false)] {
            enqueued.take_back(record(opaque, is_written));
        }

        let mut settled = Vec::new();
        let again = enqueued.take_unwritten(|opaque| opaque == CANCELLED, &mut settled);
        assert_eq!(
            again.iter().map(|record| record.opaque).collect::<Vec<_>>(),
            [3, 5, 1]
        );
        let settled = settled
            .iter()
            .map(|report| (report.opaque, report.result.is_ok()));
        assert_eq!(settled.collect::<Vec<_>>(), [(CANCELLED, false), (8, true)]);
    }
}
