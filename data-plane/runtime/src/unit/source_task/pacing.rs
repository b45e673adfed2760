//! Sends a polled batch in parts under a rate limit, so that a large batch does not cause a burst. Between the parts,
//! the task still commits, pauses and stops.

use std::collections::HashMap;

use towpath_connect::{OffsetMap, Result, SourceRecord};
use towpath_kafka_api::OutgoingRecord;
use towpath_types::UnitState;

use super::SourceLoop;
use crate::limits::Throttle;
use crate::offsets::partitions::PartitionKey;

/// The records of a polled batch that have not been dispatched yet.
pub(super) struct Parts {
    rest: std::vec::IntoIter<SourceRecord>,
    /// For each record, how many of the batch's records remain unsent at the point where its offset may be committed.
    /// That point comes after the record itself if the record has no offset, or shares its offset with a later record.
    covered_at: std::vec::IntoIter<usize>,
}

impl Parts {
    pub(super) fn new(records: Vec<SourceRecord>) -> Self {
        let mut later: HashMap<PartitionKey, (&OffsetMap, usize)> = HashMap::new();
        let mut covered_at = Vec::with_capacity(records.len());
        for (remaining, record) in records.iter().rev().enumerate() {
            let partition = PartitionKey(record.source_partition.clone());
            covered_at.push(match (&record.source_offset, later.get(&partition)) {
                (Some(offset), Some((next, at))) if offset == *next => *at,
                (Some(offset), _) => {
                    later.insert(partition, (offset, remaining));
                    remaining
                }
                (None, next) => next.map_or(0, |(_, at)| *at),
            });
        }
        covered_at.reverse();
        Self {
            rest: records.into_iter(),
            covered_at: covered_at.into_iter(),
        }
    }

    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Takes `count` records. Removes each offset that also covers a remaining record, so that it is not committed yet.
    fn take(&mut self, count: usize) -> Vec<SourceRecord> {
        let left = self.remaining().saturating_sub(count);
        let part = self.rest.by_ref().zip(&mut self.covered_at).take(count);
        part.map(|(mut record, covered_at)| {
            record.source_offset.take_if(|_| covered_at < left);
            record
        })
        .collect()
    }

    /// Takes at least `count` records, continuing to a point from which the source could resume with exactly the
    /// remaining records.
    pub(super) fn take_resumable(&mut self, count: usize) -> Vec<SourceRecord> {
        let all = self.remaining();
        let mut end = count.min(all);
        for (index, covered_at) in self.covered_at.as_slice().iter().enumerate() {
            if index == end {
                break;
            }
            end = end.max(all - covered_at);
        }
        self.take(end)
    }
}

pub(super) fn size_of_record(record: &OutgoingRecord) -> usize {
    Throttle::size_of(record.key.as_ref(), record.value.as_ref(), &record.headers)
}

impl SourceLoop {
    pub(super) async fn send_in_parts(&mut self, records: Vec<SourceRecord>) -> Result<()> {
        let mut parts = Parts::new(records);
        self.polling.has_unsent = true;
        self.send_parts(&mut parts).await?;

        self.polling.has_unsent = parts.remaining() > 0;
        if self.polling.has_deferred_commit() && !self.context.stop.is_cancelled() {
            self.polling.notify_committed(&[]).await;
        }
        Ok(())
    }

    async fn send_parts(&mut self, parts: &mut Parts) -> Result<()> {
        let stop = self.context.stop.clone();
        loop {
            let state = self.housekeep().await?;
            if self.polling.stopping.request.is_cancelled() {
                // Exceeding the limit once is better than losing records: not every source can read them again.
                return self.send_now(parts.take(usize::MAX)).await;
            }
            if state != UnitState::Running {
                self.wait_while_paused().await;
            } else if let Some(count) = self.throttle.take_records(parts.remaining()) {
                self.send_now(parts.take(count)).await?;
                // Invariant 1: a stopping task may have sent only some of this part, so no later record may follow.
                if parts.remaining() == 0 || stop.is_cancelled() {
                    return Ok(());
                }
            } else {
                let ready = self.throttle.ready();
                tokio::select! { () = ready => {}, () = self.wait_while_paused() => {} }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use towpath_connect::{ConnectRecord, Value};

    use super::*;

    /// Makes a record of each word, such as `a1`: a partition, and an offset or `-`.
    fn parts(batch: &str) -> Parts {
        let record = |word: &str| {
            let (partition, offset) = word.split_at(1);
            SourceRecord {
                record: ConnectRecord::of_value("topic".into(), None, Value::Null),
                source_partition: Some(Arc::new(OffsetMap::new().with("name", partition))),
                source_offset: offset.parse::<i64>().ok().map(|n| OffsetMap::new().with("n", n)),
            }
        };
        Parts::new(batch.split(' ').map(record).collect())
    }

    #[test]
    fn shared_offset_is_attached_only_to_its_last_record() {
        let mut parts = parts("a1 b1 a1 b2 a1 a1");
        let mut have_offsets = || {
            parts
                .take(2)
                .iter()
                .map(|r| r.source_offset.is_some())
                .collect::<Vec<_>>()
        };
        assert_eq!(have_offsets(), [false, true]);
        assert_eq!(have_offsets(), [false, true]);
        assert_eq!(have_offsets(), [true, true]);
    }

    #[test]
    fn batch_is_split_only_where_no_offset_is_missing_or_shared() {
        for (batch, expected) in [
            ("a1 a2 a3", &[1, 1, 1][..]),
            ("a1 a1 a2 a2 a2", &[2, 3]),
            ("a1 b1 a1 b1 a2", &[4, 1]),
            ("a- b1 a1 a2 b- a3", &[3, 1, 2]),
        ] {
            let mut parts = parts(batch);
            let mut sizes = Vec::new();
            while parts.remaining() > 0 {
                sizes.push(parts.take_resumable(1).len());
            }
            assert_eq!(sizes, expected, "{batch}");
        }
    }
}
