//! Sticky partitioning: as in Java's producer, keyless records go to one partition for a while and then to another.
//!
//! librdkafka would call its partitioner for each record, under locks, and queue them one by one. With an explicit
//! partition its batch call takes them all at once, which saves a third of the cost of producing.

use std::ffi::c_void;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicUsize, Ordering};

use rdkafka_sys as sys;

/// The partition value that makes librdkafka call the partitioner.
pub(crate) const UNASSIGNED: i32 = -1;

/// A value of the `partitioner` setting that librdkafka itself does not have: each record goes to the next partition.
pub const ROUND_ROBIN: &str = "round_robin";

/// How a record without an explicit partition gets one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Partitioning {
    /// The murmur2 hash of the key; sticky for records without a key.
    ByKey,
    /// Sticky for all records.
    IgnoreKeys,
    RoundRobin,
}

impl Partitioning {
    pub(crate) fn from_setting(partitioner: Option<&str>) -> Self {
        match partitioner {
            Some("random") => Self::IgnoreKeys,
            Some(ROUND_ROBIN) => Self::RoundRobin,
            _ => Self::ByKey,
        }
    }
}

/// The partitioner state of one topic. Concurrent lanes may each exceed `stretch` by one batch.
#[derive(Debug)]
pub(crate) struct Sticky {
    partitioning: Partitioning,
    /// The round-robin counter.
    turn: AtomicU32,
    /// How many bytes of keys and values go to one partition before the next is chosen.
    stretch: usize,
    partition: AtomicI32,
    left: AtomicUsize,
}

impl Sticky {
    pub(crate) fn new(partitioning: Partitioning, stretch: usize) -> Self {
        Self {
            partitioning,
            turn: AtomicU32::new(0),
            stretch,
            partition: AtomicI32::new(UNASSIGNED),
            left: AtomicUsize::new(0),
        }
    }

    /// Whether a record with this key uses the sticky partition.
    pub(crate) fn is_for(&self, key: Option<&[u8]>) -> bool {
        match self.partitioning {
            Partitioning::ByKey => key.is_none(),
            Partitioning::IgnoreKeys => true,
            Partitioning::RoundRobin => false,
        }
    }

    /// The next partition that has a leader, or the next partition if none has one.
    fn next_in_turn(&self, partitions: i32, has_leader: impl Fn(i32) -> bool) -> i32 {
        let count = partitions.unsigned_abs().max(1);
        let next = || (self.turn.fetch_add(1, Ordering::Relaxed) % count).cast_signed();
        (0..count)
            .map(|_| next())
            .find(|partition| has_leader(*partition))
            .unwrap_or_else(next)
    }

    /// Returns the sticky partition, or [`UNASSIGNED`] if a new one is due. Sending one record unassigned then chooses
    /// it.
    pub(crate) fn partition(&self) -> i32 {
        self.partition.load(Ordering::Relaxed)
    }

    pub(crate) fn used(&self, bytes: usize) {
        let left = self.left.load(Ordering::Relaxed).saturating_sub(bytes);
        self.left.store(left, Ordering::Relaxed);
        if left == 0 {
            self.forget();
        }
    }

    /// Makes the next record choose a new partition.
    pub(crate) fn forget(&self) {
        self.partition.store(UNASSIGNED, Ordering::Relaxed);
    }

    fn choose(&self, partition: i32) {
        self.left.store(self.stretch, Ordering::Relaxed);
        self.partition.store(partition, Ordering::Relaxed);
    }
}

/// The partitioner of every topic of a producer. Runs on the thread that produces, or on one of librdkafka's for records
/// that waited for the topic's metadata.
pub(crate) unsafe extern "C" fn partitioner(
    topic: *const sys::rd_kafka_topic_t,
    key: *const c_void,
    key_len: usize,
    partitions: i32,
    topic_opaque: *mut c_void,
    message_opaque: *mut c_void,
) -> i32 {
    // SAFETY: the opaque of every topic is its `Sticky`, which the client keeps alive until librdkafka is destroyed.
    let sticky = unsafe { &*topic_opaque.cast_const().cast::<Sticky>() };
    if sticky.partitioning == Partitioning::RoundRobin {
        // SAFETY: the topic is the one that librdkafka passed, and a partitioner may make this call.
        let has_leader =
            |partition| unsafe { sys::rd_kafka_topic_partition_available(topic, partition) } != 0;
        return sticky.next_in_turn(partitions, has_leader);
    }
    if sticky.partitioning == Partitioning::ByKey && !key.is_null() {
        // SAFETY: the arguments are those that librdkafka passed.
        return unsafe {
            sys::rd_kafka_msg_partitioner_murmur2(
                topic,
                key,
                key_len,
                partitions,
                topic_opaque,
                message_opaque,
            )
        };
    }
    // Records that waited for the topic's metadata arrive here one by one. The first chooses the partition for all.
    let current = sticky.partition();
    if (0..partitions).contains(&current) {
        return current;
    }
    // SAFETY: as above. It prefers partitions that have a leader.
    let chosen = unsafe {
        sys::rd_kafka_msg_partitioner_random(topic, key, key_len, partitions, topic_opaque, message_opaque)
    };
    sticky.choose(chosen);
    chosen
}
