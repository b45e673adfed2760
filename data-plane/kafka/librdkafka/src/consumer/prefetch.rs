//! Steers librdkafka's prefetching: the [size](super::fetch_size) of fetches, the [depth](super::queue_depth) of the
//! queue, and the [turns](super::turns) of partitions.
//!
//! During a turn, the chosen partitions are forwarded to a second queue. librdkafka applies its prefetch limit per
//! queue, so it fetches them although the data queue is full. Their records are then appended to the data queue, which
//! keeps each partition in order.

use std::any::Any;
use std::ffi::{CStr, CString};
use std::ptr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer as _;
use rdkafka::{ClientConfig, Offset};
use rdkafka_sys as sys;

use super::TopicPartition;
use super::fetch::DataQueue;
use super::fetch_size::{Burst, FetchSize};
use super::memory::Memory;
use super::partitions::list_of;
use super::positions::Positions;
use super::queue_backoff::QueueBackoff;
use super::queue_depth::QueueDepth;
use super::turns::{Progress, Turns};
use crate::native::Queue;
use crate::rebootstrap::ResilientConsumer;

/// `fetch.wait.max.ms` during a turn. A broker has one fetch at a time, so a long wait for the few partitions of a turn
/// would stall the others.
const TURN_WAIT_MS: usize = 20;
/// How long the short wait continues after a turn. Until the data queue has room again, the partitions of the turn back
/// off at other times than the rest, so they can still be fetched alone.
const SHORT_WAIT_AFTER_TURN: Duration = Duration::from_millis(500);
/// librdkafka's default for `fetch.wait.max.ms`.
const DEFAULT_WAIT_MS: usize = 500;
/// librdkafka's default for `fetch.queue.backoff.ms`.
const DEFAULT_BACKOFF_MS: usize = 1000;
/// librdkafka's default for `queued.min.messages`.
const DEFAULT_DEPTH: usize = 100_000;

pub(super) struct Prefetch {
    /// `None` if `fetch.max.bytes` is fixed.
    size: Option<FetchSize>,
    depth: QueueDepth,
    backoff: QueueBackoff,
    memory: Memory,
    /// The current `queued.min.messages`: the lower of what `depth` and `memory` allow.
    applied_depth: usize,
    turns: Turns,
    turn_queue: Queue,
    /// The configured `fetch.wait.max.ms`.
    wait_ms: usize,
    /// When the last turn ended, if `wait_ms` has not been restored since.
    turn_ended: Option<Instant>,
    consumer: Arc<ResilientConsumer>,
}

impl Prefetch {
    pub(super) fn new(consumer: &Arc<ResilientConsumer>, config: &ClientConfig) -> Self {
        let keep = Arc::clone(consumer) as Arc<dyn Any + Send + Sync>;
        let number = |key, default| {
            config
                .get(key)
                .and_then(|text| text.parse().ok())
                .unwrap_or(default)
        };
        let depth = number("queued.min.messages", DEFAULT_DEPTH);
        Self {
            size: None,
            depth: QueueDepth::new(depth, Instant::now()),
            backoff: QueueBackoff::new(
                number("fetch.queue.backoff.ms", DEFAULT_BACKOFF_MS),
                Instant::now(),
            ),
            memory: Memory::new(),
            applied_depth: depth,
            turns: Turns::new(Instant::now()),
            // SAFETY: `keep` owns the client. Nobody waits for this queue, because a turn ends before the reader waits.
            turn_queue: unsafe { Queue::create(consumer.client().native_ptr(), Arc::default(), keep) },
            wait_ms: number("fetch.wait.max.ms", DEFAULT_WAIT_MS),
            turn_ended: None,
            consumer: Arc::clone(consumer),
        }
    }

    /// Lets [`FetchSize`] choose `fetch.max.bytes` from now on.
    pub(super) fn adapt_size(&mut self) {
        let bytes = self.size.insert(FetchSize::new()).bytes();
        self.set(c"fetch.max.bytes", bytes);
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(super) fn limit_memory(&mut self, bytes: usize) {
        if !self.memory.set_limit(bytes) {
            return;
        }
        if let Some(size) = &mut self.size {
            size.limit_memory(self.memory.response_bytes());
            let bytes = size.bytes();
            self.set(c"fetch.max.bytes", bytes);
        }
        self.apply_depth();
    }

    fn apply_depth(&mut self) {
        let depth = self.depth.records().min(self.memory.queued_records());
        if std::mem::replace(&mut self.applied_depth, depth) != depth {
            self.set(c"queued.min.messages", depth);
        }
    }

    /// Ends the current turn, because the assignment changes.
    pub(super) fn abandon_round(&mut self, data: &DataQueue) {
        let turn = self.turns.reset(Instant::now());
        self.end_turn(data, &turn);
    }

    /// Must be called after each read of at most `wanted` records, also if it returned nothing.
    pub(super) fn note_read(
        &mut self,
        data: &DataQueue,
        positions: &mut Positions,
        read: Burst,
        wanted: usize,
    ) {
        let (now, queued) = (Instant::now(), data.queue().len());
        if let Some(size) = &mut self.size {
            let before = size.bytes();
            let is_behind = || {
                progress(&self.consumer, positions)
                    .iter()
                    .any(|partition| partition.is_behind)
            };
            match read.records {
                0 => size.note_nothing(now),
                _ => size.note_read(read, queued, now, is_behind),
            }
            let after = size.bytes();
            if after != before {
                self.set(c"fetch.max.bytes", after);
            }
        }
        self.memory.note_read(read, queued);
        self.depth.note_read(read.records, wanted, queued, now);
        self.apply_depth();
        let excess = queued.saturating_sub(self.applied_depth);
        if let Some(interval) = self.backoff.note_read(read.records, excess, now) {
            self.set(c"fetch.queue.backoff.ms", interval);
        }
        if self.turns.is_in_turn() {
            let turn = self.turns.end_if_due(now, queued, self.turn_queue.len());
            self.end_turn(data, &turn);
        } else {
            let progress = || progress(&self.consumer, positions);
            let turn = self
                .turns
                .begin_if_due(now, read.records, queued, progress)
                .to_vec();
            self.begin_turn(&turn);
        }
        let is_over = |ended: &mut Instant| queued == 0 || now >= *ended + SHORT_WAIT_AFTER_TURN;
        if self.turn_ended.take_if(is_over).is_some() {
            self.set(c"fetch.wait.max.ms", self.wait_ms);
        }
    }

    fn begin_turn(&mut self, partitions: &[TopicPartition]) {
        if partitions.is_empty() {
            return;
        }
        self.set(c"fetch.wait.max.ms", self.wait_ms.min(TURN_WAIT_MS));
        self.turn_ended = None;
        self.turn_queue.forward_to(None);
        for partition in partitions {
            forward(&self.consumer, partition, &self.turn_queue);
        }
    }

    fn end_turn(&mut self, data: &DataQueue, partitions: &[TopicPartition]) {
        if partitions.is_empty() {
            return;
        }
        // First move the turn's records, so that later records of these partitions cannot overtake them.
        self.turn_queue.forward_to(Some(data.queue()));
        for partition in partitions {
            forward(&self.consumer, partition, data.queue());
        }
        self.turn_ended = Some(Instant::now());
    }

    /// Forwards a partition's records to the data queue. Must be called before the partition is assigned.
    pub(super) fn forward(&self, partition: &TopicPartition, data: &DataQueue) {
        forward(&self.consumer, partition, data.queue());
    }

    /// Changes an integer setting that librdkafka reads again for each fetch. librdkafka has no call for changing a
    /// running client, so the tests in `prefetching.rs` check that this takes effect.
    fn set(&mut self, name: &CStr, value: usize) {
        let value = CString::new(value.to_string()).expect("a number has no NUL");
        // SAFETY: the client is alive.
        let config = unsafe { sys::rd_kafka_conf(self.consumer.client().native_ptr()) }.cast_mut();
        // SAFETY: the configuration is a writable field of the client, and only this method changes it. Broker threads
        // read the setting without a lock, which C formally calls a data race; librdkafka offers nothing to synchronize
        // with. It is one aligned `int` that sizes no memory, and both values are valid. Only `fetch.wait.max.ms` is
        // loaded more than once per request, for the wait and its timeout. At worst, one fetch times out and is retried.
        unsafe { sys::rd_kafka_conf_set(config, name.as_ptr(), value.as_ptr(), ptr::null_mut(), 0) };
    }
}

fn forward(consumer: &ResilientConsumer, partition: &TopicPartition, queue: &Queue) {
    let Ok(topic) = CString::new(&*partition.topic) else {
        return;
    };
    let rk = consumer.client().native_ptr();
    // SAFETY: the client is alive.
    let source = unsafe { sys::rd_kafka_queue_get_partition(rk, topic.as_ptr(), partition.partition) };
    if source.is_null() {
        return;
    }
    // SAFETY: both queues are alive.
    unsafe { sys::rd_kafka_queue_forward(source, queue.ptr()) };
    // SAFETY: this releases only our reference. The partition keeps its queue.
    unsafe { sys::rd_kafka_queue_destroy(source) };
}

/// Reads only what librdkafka has cached, so it never blocks.
fn progress(consumer: &ResilientConsumer, positions: &mut Positions) -> Vec<Progress> {
    let partitions: Vec<_> = positions
        .iter_mut()
        .map(|(partition, _)| partition.clone())
        .collect();
    let Ok(list) = list_of(&partitions) else {
        return Vec::new();
    };
    // SAFETY: the client and the list are alive. An entry without a position keeps its invalid offset.
    unsafe { sys::rd_kafka_position(consumer.client().native_ptr(), list.ptr()) };
    let mut all = Vec::with_capacity(partitions.len());
    for (entry, (partition, next)) in list.elements().iter().zip(positions.iter_mut()) {
        let (low, high) = watermarks(consumer, partition);
        if *next == Offset::End && high > 0 {
            // librdkafka does not reveal where the end was, but it was no later than this.
            *next = Offset::Offset(high);
        }
        // librdkafka's position is preferred, because it includes transaction markers.
        let position = match (entry.offset(), *next) {
            (Offset::Offset(offset), _) | (_, Offset::Offset(offset)) => Some(offset),
            _ => None,
        };
        all.push(Progress {
            partition: partition.clone(),
            position,
            is_behind: position.unwrap_or(low) < high,
        });
    }
    all
}

/// Returns the first and the end offset according to the last fetch response. They are equal if they are unknown.
fn watermarks(consumer: &ResilientConsumer, partition: &TopicPartition) -> (i64, i64) {
    let (mut low, mut high) = (0, 0);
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
    (low.max(0), high.max(0))
}
