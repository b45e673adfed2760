//! The source offsets of one transaction: the latest offset of each source partition.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::OffsetMap;

use crate::offsets::partitions::PartitionKey;

/// How many of the latest partitions are compared by address before a partition is hashed.
const RECENT_PARTITIONS: usize = 64;

/// A source partition, which may be null, and its offset; `None` deletes it.
pub(super) type PartitionOffset = (Option<Arc<OffsetMap>>, Option<OffsetMap>);

#[derive(Debug, Default)]
pub(super) struct NewestOffsets {
    /// The offsets in order of first appearance.
    entries: Vec<PartitionOffset>,
    /// The index of each partition in `entries`.
    positions: HashMap<PartitionKey, usize>,
}

impl NewestOffsets {
    pub(super) fn put(&mut self, (partition, offset): PartitionOffset) {
        match self.position(partition.as_ref()) {
            Some(index) => self.entries[index].1 = offset,
            None => self.push((partition, offset)),
        }
    }

    /// Restores an older offset, unless the partition already has a newer one.
    pub(super) fn put_back(&mut self, older: PartitionOffset) {
        if self.position(older.0.as_ref()).is_none() {
            self.push(older);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PartitionOffset> {
        self.entries.iter()
    }

    pub(super) fn take(&mut self) -> Vec<PartitionOffset> {
        std::mem::take(self).entries
    }

    fn push(&mut self, entry: PartitionOffset) {
        self.positions
            .insert(PartitionKey(entry.0.clone()), self.entries.len());
        self.entries.push(entry);
    }

    fn position(&self, partition: Option<&Arc<OffsetMap>>) -> Option<usize> {
        let is_shared = |(known, _): &PartitionOffset| match (known, partition) {
            (Some(known), Some(partition)) => Arc::ptr_eq(known, partition),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        // Sources share one `Arc` per partition, so the pointer comparison nearly always hits.
        let start = self.entries.len().saturating_sub(RECENT_PARTITIONS);
        match self.entries[start..].iter().position(is_shared) {
            Some(index) => Some(start + index),
            None => self.positions.get(&PartitionKey(partition.cloned())).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_many_partitions_keeps_its_newest_offset() {
        let entry = |partition: i64, offset: i64| {
            let partition = Arc::new(OffsetMap::new().with("p", partition));
            (Some(partition), Some(OffsetMap::new().with("n", offset)))
        };
        let first: Vec<PartitionOffset> = (0..200).map(|partition| entry(partition, 1)).collect();
        let mut offsets = NewestOffsets::default();

        first.iter().for_each(|old| offsets.put(old.clone()));
        for (partition, _) in &first {
            offsets.put((partition.clone(), Some(OffsetMap::new().with("n", 2))));
        }
        offsets.put_back(entry(199, 0));

        let expected: Vec<PartitionOffset> = (0..200).map(|partition| entry(partition, 2)).collect();
        assert_eq!(offsets.take(), expected);
        offsets.put_back(entry(7, 0));
        assert_eq!(offsets.take(), [entry(7, 0)]);
    }
}
