//! Reads the topics between two sets of offsets, and notices changes that would make those offsets meaningless.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ConsumedRecord, Mark, OffsetRanges, Subscription, TopicReader};

use crate::context::{Context, Outcome, Stop};

const BATCH_RECORDS: usize = 500;
const BATCH_BYTES: usize = 4 << 20;

pub(crate) struct Topics<'a> {
    context: &'a Context<'a>,
    pub(crate) reader: Box<dyn TopicReader>,
    names: Subscription,
    /// The result of the last call of [`Self::ends`].
    known_ends: TopicPartitionOffsets,
}

impl<'a> Topics<'a> {
    pub(crate) fn open<'n>(
        context: &'a Context<'a>,
        names: impl IntoIterator<Item = &'n Arc<str>>,
    ) -> Outcome<Self> {
        Ok(Self {
            context,
            reader: context.host.topic_reader()?,
            names: Subscription::Topics(names.into_iter().map(ToString::to_string).collect()),
            known_ends: TopicPartitionOffsets::new(),
        })
    }

    /// Returns the end offset of each partition. Topics that do not exist are omitted.
    pub(crate) fn ends(&mut self) -> Outcome<TopicPartitionOffsets> {
        let partitions = self.reader.partitions(&self.names)?;
        let ends = self.reader.offsets(&partitions, Mark::End)?;
        let has_shrunk = |&(partition, known): &(&TopicPartition, &i64)| ends.get(partition) < Some(known);
        if let Some((partition, _)) = self.known_ends.iter().find(has_shrunk) {
            return Err(changed(partition, "was deleted or recreated"));
        }
        let is_added = |&partition: &&TopicPartition| {
            let first = TopicPartition {
                partition: 0,
                ..partition.clone()
            };
            !self.known_ends.contains_key(partition) && self.known_ends.contains_key(&first)
        };
        if let Some(partition) = ends.keys().find(is_added) {
            return Err(changed(partition, "got more partitions"));
        }
        self.known_ends.clone_from(&ends);
        Ok(ends)
    }

    /// Returns the log start offset of each partition in `of`.
    pub(crate) fn starts(&self, of: &TopicPartitionOffsets) -> Outcome<TopicPartitionOffsets> {
        Ok(self
            .reader
            .offsets(&of.keys().cloned().collect::<Vec<_>>(), Mark::Start)?)
    }

    /// Calls `take` with batches of all records between `from` and `to`.
    ///
    /// # Errors
    /// `Inconclusive` if retention has removed some of the records.
    pub(crate) fn read_all(
        &self,
        from: &TopicPartitionOffsets,
        to: &TopicPartitionOffsets,
        take: impl FnMut(&[ConsumedRecord]) -> Outcome<()>,
    ) -> Outcome<()> {
        let ranges = between(from, to);
        self.read(ranges.clone(), take)?;
        let starts = self.starts(to)?;
        let has_expired =
            |&partition: &&TopicPartition| starts.get(partition) > Some(&ranges[partition].start);
        match ranges.keys().find(has_expired) {
            Some(partition) => Err(changed(partition, "lost new records to its retention")),
            None => Ok(()),
        }
    }

    /// Calls `take` with batches of the records in `unread`. Expired or compacted records are skipped.
    pub(crate) fn read(
        &self,
        mut unread: OffsetRanges,
        mut take: impl FnMut(&[ConsumedRecord]) -> Outcome<()>,
    ) -> Outcome<()> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut outcome = Ok(());
        let mut progressed = Instant::now();

        while !unread.is_empty() {
            let mut left = self.reader.read(unread.clone(), &mut |record| {
                bytes += record.value.as_ref().map_or(0, bytes::Bytes::len);
                batch.push(record);
                if batch.len() < BATCH_RECORDS && bytes < BATCH_BYTES {
                    return ControlFlow::Continue(());
                }
                outcome = self.context.check_cancellation().and_then(|()| take(&batch));
                batch.clear();
                bytes = 0;
                if outcome.is_ok() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;

            std::mem::replace(&mut outcome, Ok(()))?;
            self.context.check_cancellation()?;
            if left == unread {
                // Drop the ranges that have no records left. If compaction removed a range's last records, the reader
                // would never reach the range's end.
                let known = self.reader.have_records(&left)?;
                left.retain(|partition, _| known.get(partition) != Some(&false));
            } else {
                progressed = Instant::now();
            }
            unread = left;

            if let Some(partition) = unread.keys().next()
                && progressed.elapsed() > self.context.lag_timeout
            {
                return Err(Stop::Inconclusive(format!(
                    "the topic {} could not be read to its end; check the brokers, and for an open transaction",
                    partition.topic
                )));
            }
        }
        take(&batch)
    }
}

/// Returns each partition's offset range, omitting empty ranges. A partition missing from `from` starts at 0.
pub(crate) fn between(from: &TopicPartitionOffsets, to: &TopicPartitionOffsets) -> OffsetRanges {
    let ranges = to.iter().map(|(partition, end)| {
        let start = from.get(partition).copied().unwrap_or(0);
        (partition.clone(), start..*end)
    });
    ranges.filter(|(_, range)| !range.is_empty()).collect()
}

fn changed(partition: &TopicPartition, how: &str) -> Stop {
    let topic = &partition.topic;
    Stop::Inconclusive(format!(
        "the topic {topic} {how} during the verification; run it again"
    ))
}
