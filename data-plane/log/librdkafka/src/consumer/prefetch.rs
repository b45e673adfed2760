//! Steers librdkafka's prefetching by giving partitions [turns](super::turns). The fetch size and the queue size cannot
//! be changed instead, because broker threads read those settings without a lock.
//!
//! During a turn, the chosen partitions are forwarded to a second queue. librdkafka applies its prefetch limit per
//! queue, so it fetches them although the data queue is full. Their records are then appended to the data queue, which
//! keeps each partition in order.

use std::any::Any;
use std::collections::HashMap;
use std::ffi::CString;
use std::ptr::NonNull;
use std::sync::Arc;
use std::time::Instant;

use rdkafka::Offset;
use rdkafka::consumer::Consumer as _;
use rdkafka_sys as sys;

use super::TopicPartition;
use super::fetch::DataQueue;
use super::memory::{Burst, Memory};
use super::partitions::native_positions;
use super::positions::Positions;
use super::turns::{Progress, Turns};
use crate::native::Queue;
use crate::rebootstrap::ResilientConsumer;

pub(super) struct Prefetch {
    pub(super) memory: Memory,
    turns: Turns,
    /// The queues of the partitions that have had a turn in this assignment. They are cached, because finding a queue
    /// searches all topics.
    queues: HashMap<TopicPartition, Option<PartitionQueue>>,
    turn_queue: Queue,
    consumer: Arc<ResilientConsumer>,
}

impl Prefetch {
    pub(super) fn new(consumer: &Arc<ResilientConsumer>) -> Self {
        let keep = Arc::clone(consumer) as Arc<dyn Any + Send + Sync>;
        Self {
            memory: Memory::new(),
            turns: Turns::new(Instant::now()),
            queues: HashMap::new(),
            // SAFETY: `keep` owns the client. Nobody waits for this queue, because a turn ends before the reader waits.
            turn_queue: unsafe { Queue::create(consumer.client().native_ptr(), Arc::default(), keep) },
            consumer: Arc::clone(consumer),
        }
    }

    /// Ends the current turn, because the assignment changes.
    pub(super) fn abandon_round(&mut self, data: &DataQueue) {
        let turn = self.turns.reset(Instant::now());
        self.end_turn(data, &turn);
        self.queues.clear();
    }

    /// Notes a read. Must be called after each read, even one that returned nothing.
    pub(super) fn note_read(&mut self, data: &DataQueue, positions: &mut Positions, read: Burst) {
        let now = Instant::now();
        let queued = data.queue().len();
        self.memory.note_read(read, queued);
        if self.turns.is_in_turn() {
            let turn = self.turns.end_if_due(now, queued, self.turn_queue.len());
            self.end_turn(data, &turn);
        } else {
            let progress = || progress(&self.consumer, positions, |_| true);
            let turn = self
                .turns
                .begin_if_due(now, read.records, queued, progress)
                .to_vec();
            self.begin_turn(&turn);
        }
    }

    fn begin_turn(&mut self, partitions: &[TopicPartition]) {
        if partitions.is_empty() {
            return;
        }
        self.turn_queue.forward_to(None);
        for partition in partitions {
            let find = || PartitionQueue::find(&self.consumer, partition);
            if let Some(queue) = self.queues.entry(partition.clone()).or_insert_with(find) {
                queue.forward_to(&self.turn_queue);
            }
        }
    }

    fn end_turn(&mut self, data: &DataQueue, partitions: &[TopicPartition]) {
        if partitions.is_empty() {
            return;
        }
        // First move the turn's records, so that later records of these partitions cannot overtake them.
        self.turn_queue.forward_to(Some(data.queue()));
        for partition in partitions {
            if let Some(Some(queue)) = self.queues.get(partition) {
                queue.forward_to(data.queue());
            }
        }
    }

    /// Forwards a partition's records to the data queue. Must be called before the partition is assigned.
    pub(super) fn forward(&self, partition: &TopicPartition, data: &DataQueue) {
        if let Some(queue) = PartitionQueue::find(&self.consumer, partition) {
            queue.forward_to(data.queue());
        }
    }
}

/// A reference to a partition's own queue.
struct PartitionQueue {
    queue: NonNull<sys::rd_kafka_queue_t>,
    _consumer: Arc<ResilientConsumer>,
}

// SAFETY: librdkafka locks its queues internally.
unsafe impl Send for PartitionQueue {}
// SAFETY: as above.
unsafe impl Sync for PartitionQueue {}

impl PartitionQueue {
    fn find(consumer: &Arc<ResilientConsumer>, partition: &TopicPartition) -> Option<Self> {
        let topic = CString::new(&*partition.topic).ok()?;
        let rk = consumer.client().native_ptr();
        // SAFETY: the client is alive.
        let queue = unsafe { sys::rd_kafka_queue_get_partition(rk, topic.as_ptr(), partition.partition) };
        Some(Self {
            queue: NonNull::new(queue)?,
            _consumer: Arc::clone(consumer),
        })
    }

    fn forward_to(&self, target: &Queue) {
        // SAFETY: both queues are alive.
        unsafe { sys::rd_kafka_queue_forward(self.queue.as_ptr(), target.ptr()) };
    }
}

impl Drop for PartitionQueue {
    fn drop(&mut self) {
        // SAFETY: this releases only our reference, while the client is alive. The partition keeps its queue.
        unsafe { sys::rd_kafka_queue_destroy(self.queue.as_ptr()) };
    }
}

/// Returns how far each partition has been read. Uses only what librdkafka has cached, so it never blocks. The position
/// of a partition that `is_exact` does not select omits transaction markers.
pub(super) fn progress(
    consumer: &ResilientConsumer,
    positions: &mut Positions,
    is_exact: impl Fn(&TopicPartition) -> bool,
) -> Vec<Progress> {
    let native = native_positions(consumer, positions.partitions().filter(|own| is_exact(own)));
    let mut all = Vec::new();
    for (partition, next) in positions.iter_mut() {
        let (low, high) = watermarks(consumer, partition);
        if *next == Offset::End && high > 0 {
            // Use the current end offset. librdkafka does not reveal the end offset at which the partition started, but
            // it was no later than this.
            *next = Offset::Offset(high);
        }

        // librdkafka's position is preferred, because it includes transaction markers.
        let position = match (native.get(partition).copied(), *next) {
            (Some(offset), _) | (_, Offset::Offset(offset)) => Some(offset),
            _ => None,
        };
        all.push(Progress {
            partition: partition.clone(),
            position,
            unread: position.unwrap_or(low)..high,
        });
    }
    all
}

/// Whether every partition has had a fetch response, and has been read to the end offset in that response.
pub(super) fn has_read_to_end(consumer: &ResilientConsumer, positions: &mut Positions) -> bool {
    progress(consumer, positions, |_| true).iter().all(|progress| {
        let (_, high) = raw_watermarks(consumer, &progress.partition);
        progress.unread.is_empty() && high == progress.unread.end
    })
}

/// Returns the first and the end offset according to the last fetch response. They are equal if they are unknown.
pub(super) fn watermarks(consumer: &ResilientConsumer, partition: &TopicPartition) -> (i64, i64) {
    let (low, high) = raw_watermarks(consumer, partition);
    (low.max(0), high.max(0))
}

/// Like [`watermarks`], but an unknown offset is negative.
fn raw_watermarks(consumer: &ResilientConsumer, partition: &TopicPartition) -> (i64, i64) {
    let mut low = -1;
    let mut high = -1;
    let topic = CString::new(&*partition.topic).unwrap_or_default();
    let rk = consumer.client().native_ptr();
    // SAFETY: the client is alive, and the call writes only the two offsets.
    unsafe {
        sys::rd_kafka_get_watermark_offsets(
            rk,
            topic.as_ptr(),
            partition.partition,
            &raw mut low,
            &raw mut high,
        )
    };
    (low, high)
}
