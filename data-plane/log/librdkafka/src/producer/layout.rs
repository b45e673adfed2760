//! Reads a topic's partitions from librdkafka's metadata cache, without a request.
//!
//! librdkafka shows its cache only to a partitioner callback. So a probe message is produced, and the callback notes
//! what it sees and returns an invalid partition, which discards the probe. Real records always name their partition
//! and never reach the callback.

use std::cell::Cell;
use std::ffi::c_void;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::{self, Outgoing};
use crate::native::Topic;

/// The partition value that makes librdkafka call the partitioner.
pub(super) const UNASSIGNED: i32 = -1;

/// The opaque value of a probe message. No lane uses this value.
pub(super) const PROBE: u64 = u64::MAX;

/// The partitions of a topic.
#[derive(Debug)]
pub(super) struct Layout {
    /// The number of partitions; at least 1.
    pub(super) partitions: i32,
    /// The partitions that have a leader, or all of them if none has one. Never empty.
    pub(super) preferred: Vec<i32>,
}

thread_local! {
    /// Passes the layout from the callback to [`probe`], which is further up the same stack.
    static SEEN: Cell<Option<Layout>> = const { Cell::new(None) };
}

/// Reads the topic's partitions from librdkafka's cache by producing a probe message. Returns `None` if there is no
/// current metadata; librdkafka then queues the probe and later reports it as failed.
pub(super) fn probe(topic: &Topic) -> Result<Option<Layout>, RDKafkaErrorCode> {
    let probe = Outgoing {
        opaque: PROBE,
        partition: UNASSIGNED,
        // Give the probe a key, so that librdkafka skips its own sticky partitioner.
        key: Some(b"probe"),
        value: None,
        timestamp: None,
        headers: None,
    };
    let enqueued = enqueue::single(topic, &probe);
    match SEEN.take() {
        Some(layout) => Ok(Some(layout)),
        None => enqueued.map(|()| None),
    }
}

/// The partitioner callback of every topic.
pub(crate) unsafe extern "C" fn note_layout(
    topic: *const sys::rd_kafka_topic_t,
    _key: *const c_void,
    _key_len: usize,
    partitions: i32,
    _topic_opaque: *mut c_void,
    _message_opaque: *mut c_void,
) -> i32 {
    // SAFETY: the topic is the one that librdkafka passed, and a partitioner may make this call.
    let has_leader =
        |partition: &i32| unsafe { sys::rd_kafka_topic_partition_available(topic, *partition) } != 0;
    let mut preferred: Vec<i32> = (0..partitions).filter(has_leader).collect();
    if preferred.is_empty() {
        preferred.extend(0..partitions);
    }
    SEEN.set((partitions > 0).then_some(Layout {
        partitions,
        preferred,
    }));
    i32::MAX
}
