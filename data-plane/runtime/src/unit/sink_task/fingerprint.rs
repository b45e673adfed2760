//! Recognizes a consumed record when it is read again, without keeping its bytes.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;
use towpath_kafka_api::ConsumedRecord;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) offset: i64,
    hash: u64,
}

impl Fingerprint {
    pub(super) fn new(record: &ConsumedRecord) -> Self {
        let key = record.key.as_deref().unwrap_or_default();
        let value = record.value.as_deref().unwrap_or_default();
        Self {
            offset: record.offset,
            hash: FixedState::default().hash_one((record.timestamp, key, value)),
        }
    }
}
