//! Records that librdkafka returned unwritten when it was [purged](super::replacement), to be sent again.

use super::enqueue::Outgoing;
use crate::Header;

#[derive(Debug)]
pub(super) struct Returned {
    pub(super) opaque: u64,
    pub(super) partition: i32,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Vec<Header>,
}

impl Returned {
    pub(super) fn outgoing(&self) -> Outgoing<'_> {
        Outgoing {
            opaque: self.opaque,
            partition: self.partition,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            timestamp: self.timestamp,
            headers: &self.headers,
        }
    }
}
