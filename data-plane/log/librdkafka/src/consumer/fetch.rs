//! The data queue that all assigned partitions are forwarded to, and batch reads from it.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::ptr;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use super::events::GroupError;
use super::memory::Burst;
use super::{Message, TopicPartition, headers};
use crate::Headers;
use crate::native::{self, Queue, message};

const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;

/// How many messages are taken from librdkafka at once: few enough to stay in the CPU cache until they are freed, and
/// enough to amortize locking. A chunk's copy stays in memory as long as any of its records does.
const CHUNK: usize = 256;

/// The record size that is assumed until the first record arrives.
const FIRST_BYTES: usize = 64 << 20;
/// The expected record size shrinks by at most this factor per chunk.
const SIZE_DECAY_FACTOR: usize = 64;

/// Values that are reused across consecutive records.
#[derive(Default)]
struct Repeated {
    /// Topic names by librdkafka handle. Valid for one assignment, which keeps the handles alive.
    topics: Topics,
    headers: Headers,
}

type Topics = HashMap<*mut sys::rd_kafka_topic_t, Arc<str>>;

/// The limits of one read. A read can always return at least one record.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    pub records: usize,
    /// The total size of keys and values. It can be exceeded when records are much larger than earlier ones.
    pub bytes: usize,
}

impl ReadLimits {
    /// Limits only the number of records.
    pub fn records(records: usize) -> Self {
        let bytes = usize::MAX;
        Self { records, bytes }
    }
}

pub(super) struct DataQueue {
    /// The expected size of the next record, based on recent records. It determines how many messages the next chunk
    /// takes, because a message cannot be put back and its copy uses memory as long as the caller holds it.
    expected_bytes: usize,
    /// The messages of the current batch. The buffer is reused between reads.
    batch: Vec<*mut sys::rd_kafka_message_t>,
    repeated: Repeated,
    queue: Queue,
}

// SAFETY: the pointers are handles to objects that librdkafka locks internally, and are only used through `&mut self`.
unsafe impl Send for DataQueue {}
// SAFETY: only `queue`, which is `Sync`, is reachable through `&self`.
unsafe impl Sync for DataQueue {}

impl DataQueue {
    pub(super) fn new(
        client: *mut sys::rd_kafka_t,
        ready: Arc<Notify>,
        keep: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        // SAFETY: `keep` keeps the client alive.
        let queue = unsafe { Queue::create(client, ready, keep) };
        Self {
            expected_bytes: FIRST_BYTES,
            batch: Vec::new(),
            repeated: Repeated::default(),
            queue,
        }
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Drops all queued records.
    pub(super) fn discard(&mut self) {
        while !self.take(CHUNK).is_empty() {}
    }

    /// Polls without taking records, which resets librdkafka's `max.poll.interval.ms` timer.
    pub(super) fn poll_nothing(&mut self) {
        self.take(0);
    }

    /// Clears the cached topic names. Must be called when partitions are revoked, because their topic handles may be
    /// freed and the addresses reused.
    pub(super) fn forget_topics(&mut self) {
        self.repeated.topics.clear();
    }

    /// Reads the available records, within `limits`, without waiting.
    pub(super) fn read(
        &mut self,
        limits: ReadLimits,
        mut out: impl FnMut(Message),
        errors: &mut VecDeque<GroupError>,
    ) -> Burst {
        let mut repeated = std::mem::take(&mut self.repeated);
        let mut count = 0;
        let mut bytes = 0;
        while count < limits.records && (bytes < limits.bytes || count == 0) {
            let fitting = (limits.bytes - bytes.min(limits.bytes)) / self.expected_bytes;
            let wanted = CHUNK.min(limits.records - count).min(fitting.max(1));
            let batch = self.take(wanted);
            let taken = batch.0.len();
            let largest = batch.sizes().max().unwrap_or(0);
            bytes += batch.sizes().sum::<usize>();
            count += batch.read(&mut repeated, &mut out, errors);
            drop(batch);

            let is_over = errors.front().is_some_and(|error| error.fatal);
            if taken > 0 {
                self.expected_bytes = largest.max(self.expected_bytes / SIZE_DECAY_FACTOR).max(1);
            }
            if taken < wanted || is_over {
                break;
            }
        }

        self.repeated = repeated;
        Burst {
            records: count,
            bytes,
        }
    }

    fn take(&mut self, max: usize) -> Batch<'_> {
        self.batch.resize(max, ptr::null_mut());
        // SAFETY: the queue is alive, and the array has room for `max` pointers.
        let count = unsafe {
            sys::rd_kafka_consume_batch_queue(self.queue.ptr(), 0, self.batch.as_mut_ptr(), self.batch.len())
        };
        self.batch.truncate(usize::try_from(count).unwrap_or(0));
        Batch(&mut self.batch)
    }
}

impl fmt::Debug for DataQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataQueue").finish_non_exhaustive()
    }
}

/// Messages taken from librdkafka. They are freed on drop.
struct Batch<'a>(&'a mut Vec<*mut sys::rd_kafka_message_t>);

impl Batch<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn messages(&self) -> impl Iterator<Item = &sys::rd_kafka_message_t> {
        // SAFETY: librdkafka returned the pointers and the messages are ours while `self` lives.
        self.0.iter().map(|&message| unsafe { &*message })
    }

    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.messages().map(|message| message.len + message.key_len)
    }

    /// Calls `out` with each record, in order, and returns how many there were.
    fn read(
        &self,
        repeated: &mut Repeated,
        out: &mut impl FnMut(Message),
        errors: &mut VecDeque<GroupError>,
    ) -> usize {
        let mut arena = Arena::from_batch(self);
        let mut count = 0;
        for message in self.messages() {
            let read = match message.err {
                NO_ERROR => {
                    read_message(message, repeated, &mut arena).map_err(|code| unreadable(message, code))
                }
                _ => Err(error_of(message)),
            };
            match read {
                Ok(message) if !errors.is_empty() && follows_fatal_error(&message, errors) => {}
                Ok(message) => {
                    out(message);
                    count += 1;
                }
                Err(error) if error.fatal => errors.push_front(error),
                // Keep one error per partition. librdkafka reports it again if it persists.
                Err(error) if errors.iter().any(|known| known.partition == error.partition) => {}
                Err(error) => errors.push_back(error),
            }
        }
        count
    }
}

/// Whether a record follows a fatal error in its partition, and so must not be consumed. Records of other partitions
/// are still returned, because the error may become obsolete.
#[cold]
fn follows_fatal_error(message: &Message, errors: &VecDeque<GroupError>) -> bool {
    let is_own =
        |failed: &TopicPartition| failed.partition == message.partition && failed.topic == message.topic;
    errors
        .iter()
        .any(|error| error.fatal && error.partition.as_ref().is_none_or(is_own))
}

fn partition_of(message: &sys::rd_kafka_message_t) -> Option<TopicPartition> {
    (!message.rkt.is_null() && message.partition >= 0).then(|| TopicPartition {
        topic: topic_of(message, &mut Topics::default()),
        partition: message.partition,
    })
}

/// One copy of all keys and values of a batch, handed out in slices.
struct Arena {
    bytes: Bytes,
    used: usize,
}

impl Arena {
    fn from_batch(batch: &Batch<'_>) -> Self {
        let records = || batch.messages().filter(|message| message.err == NO_ERROR);
        let mut bytes = Vec::with_capacity(records().map(|message| message.len + message.key_len).sum());
        for message in records() {
            bytes.extend_from_slice(message::key(message).unwrap_or_default());
            bytes.extend_from_slice(message::value(message).unwrap_or_default());
        }
        Self {
            bytes: bytes.into(),
            used: 0,
        }
    }

    /// Returns the arena's copy of `copied`. Slices must be requested in the order in which they were copied.
    fn next(&mut self, copied: &[u8]) -> Bytes {
        let start = self.used;
        self.used += copied.len();
        self.bytes.slice(start..self.used)
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        for message in self.0.drain(..) {
            // SAFETY: the message is ours, and nothing borrows from it any more.
            unsafe { sys::rd_kafka_message_destroy(message) };
        }
    }
}

fn read_message(
    message: &sys::rd_kafka_message_t,
    repeated: &mut Repeated,
    arena: &mut Arena,
) -> Result<Message, RDKafkaErrorCode> {
    Ok(Message {
        topic: topic_of(message, &mut repeated.topics),
        partition: message.partition,
        offset: message.offset,
        timestamp: message::timestamp(message),
        key: message::key(message).map(|key| arena.next(key)),
        value: message::value(message).map(|value| arena.next(value)),
        headers: headers::read(message, &mut repeated.headers)?,
    })
}

fn topic_of(message: &sys::rd_kafka_message_t, topics: &mut Topics) -> Arc<str> {
    if let Some(name) = topics.get(&message.rkt) {
        return Arc::clone(name);
    }
    // SAFETY: a message that was consumed has a topic.
    let name = unsafe { sys::rd_kafka_topic_name(message.rkt) };
    // SAFETY: a topic's name is a C string that lives as long as the message.
    let name: Arc<str> = Arc::from(unsafe { native::text(name) });
    topics.insert(message.rkt, Arc::clone(&name));
    name
}

/// Builds the error for an unreadable record. The error is fatal: skipping the record would lose it, so no later record
/// may count as consumed.
fn unreadable(message: &sys::rd_kafka_message_t, code: RDKafkaErrorCode) -> GroupError {
    let text = format!(
        "the headers of the record at offset {} cannot be read",
        message.offset
    );
    GroupError {
        code,
        text,
        fatal: true,
        partition: partition_of(message),
    }
}

fn error_of(message: &sys::rd_kafka_message_t) -> GroupError {
    // SAFETY: the message is alive and owns the returned text.
    let text = unsafe { sys::rd_kafka_message_errstr(message) };
    // SAFETY: null or a C string.
    let text = unsafe { native::text(text) }.into_owned();
    let code = RDKafkaErrorCode::from(message.err);
    GroupError {
        code,
        text,
        fatal: is_unreadable(code),
        partition: partition_of(message),
    }
}

/// Whether `code` means a corrupt batch. That is fatal, because continuing with the next batch would skip records.
fn is_unreadable(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::BadMessage | RDKafkaErrorCode::BadCompression | RDKafkaErrorCode::InvalidMessage
    )
}
