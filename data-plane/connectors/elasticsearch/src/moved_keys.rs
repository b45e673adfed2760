//! Notices a key whose records arrive out of order after its topic has grown. Keys also move between the old partitions,
//! which cannot all wait for each other.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher as _};

use towpath_connect::SinkRecord;

/// With more keys, their order is unknown.
const MAX_KEYS: usize = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct MovedKeys {
    /// The partition and the timestamp of each key's last record, by the key's hash.
    last: HashMap<u64, (i32, Option<i64>)>,
    pub(crate) may_be_out_of_order: bool,
}

impl MovedKeys {
    pub(crate) fn observe(&mut self, record: &SinkRecord) {
        if self.may_be_out_of_order {
            return;
        }

        let mut hasher = DefaultHasher::new();
        record.record.key.hash_into(&mut hasher);
        let partition = record.original_partition();
        let timestamp = record.record.timestamp;

        let last = self.last.insert(hasher.finish(), (partition, timestamp));
        let is_overtaken = last.is_some_and(|(other, later)| other != partition && later > timestamp);
        self.may_be_out_of_order = is_overtaken || self.last.len() > MAX_KEYS;
    }
}
