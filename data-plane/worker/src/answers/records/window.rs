//! Chooses the offsets that one request reads, and enforces the request's limits.

use std::ops::ControlFlow;

use bytes::Bytes;
use towpath_connect::TopicPartition;
use towpath_kafka_api::{ConsumedRecord, Mark, OffsetRanges, TopicReader};

use super::{RecordsError, refuse};

pub(super) const MAX_PARTITIONS: usize = 1_000;
/// The maximum size of the records that one request holds in memory.
pub(super) const MAX_BYTES: usize = 32 << 20;

/// Returns the current offset range of each partition.
pub(super) fn available(
    reader: &dyn TopicReader,
    partitions: &[TopicPartition],
) -> Result<OffsetRanges, RecordsError> {
    if partitions.len() > MAX_PARTITIONS {
        return refuse(format!(
            "there are {} partitions, but at most {MAX_PARTITIONS} can be read: choose one topic",
            partitions.len()
        ));
    }
    let starts = reader.offsets(partitions, Mark::Start)?;
    let ends = reader.offsets(partitions, Mark::End)?;
    let ranges = ends.into_iter().map(|(partition, end)| {
        let start = starts.get(&partition).map_or(end, |start| end.min(*start));
        (partition, start..end)
    });
    Ok(ranges.collect())
}

pub(super) fn count(ranges: &OffsetRanges) -> i64 {
    ranges.values().map(|range| range.end - range.start).sum()
}

/// Shortens every range to its last `each` offsets, or fewer if the sum would exceed roughly `total`.
pub(super) fn newest(ranges: &OffsetRanges, each: u32, total: u32) -> OffsetRanges {
    let filled: u32 = ranges.values().map(|range| u32::from(!range.is_empty())).sum();
    let each = i64::from(each.min(total / filled.max(1)).max(1));
    let tails = ranges
        .iter()
        .map(|(partition, range)| (partition.clone(), range.start.max(range.end - each)..range.end));
    tails.collect()
}

/// Reads the ranges. Returns the records that `keep` accepts, and the ranges left unread when a limit was reached.
pub(super) fn read(
    reader: &dyn TopicReader,
    ranges: OffsetRanges,
    keep: impl Fn(ConsumedRecord) -> Option<ConsumedRecord>,
) -> Result<(Vec<ConsumedRecord>, OffsetRanges), RecordsError> {
    let mut records = Vec::new();
    let mut bytes = 0;
    let unread = reader.read(ranges, &mut |record| {
        if let Some(record) = keep(record) {
            bytes += size(&record);
            records.push(record);
        }
        if bytes < MAX_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok((records, unread))
}

pub(super) fn size(record: &ConsumedRecord) -> usize {
    let of = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| size_of_val(header) + header.0.len() + of(&header.1));
    of(&record.key) + of(&record.value) + headers.sum::<usize>()
}
