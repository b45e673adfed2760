//! A producer that several tasks share, each through its own [`Lane`].
//!
//! Records go in through librdkafka's batch call and delivery reports come out of its event queue, neither with a
//! per-record allocation. There is no background thread or task: a librdkafka callback wakes one waiting lane, which
//! distributes the reports to all lanes. Log lines bypass the queue, so an idle producer needs no polling.
//!
//! # Design
//! Measured with `examples/throughput.rs`. Payloads are copied: librdkafka allocates one block per message anyway, so
//! copying a small record costs almost nothing, whereas a borrowed payload would have to be kept and looked up again
//! for each report.

mod batches;
mod enqueue;
mod lane;
mod lanes;
mod reports;
pub(crate) mod sticky;
mod transactions;
mod window;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use crate::Header;
use crate::drop_on_thread::drop_here;
use crate::error::{ClientError, SendError};
use crate::listener::Listener;
use crate::native::{Client, Event, Queue, Topic};
use batches::Batches;
pub use lane::Lane;
use lanes::Lanes;
pub use sticky::ROUND_ROBIN;
use sticky::{Partitioning, Sticky};
use window::Window;

/// The width of the caller's token. The remaining bits of librdkafka's 64-bit opaque identify the lane.
pub const TOKEN_BITS: u32 = 48;
/// The largest token.
pub const MAX_TOKEN: u64 = (1 << TOKEN_BITS) - 1;

/// librdkafka's memory overhead per message, in addition to key and value: the descriptor and allocator overhead.
pub const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Java's default `batch.size`: how many bytes of keyless records go to one partition before the next is chosen.
const STRETCH: usize = 16_384;

/// Records are passed to librdkafka in chunks of this size, so that a chunk stays in the CPU cache.
const CHUNK: usize = 128;

/// The time limit for prompting librdkafka to request a producer id early.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PRODUCER_ID_ATTEMPTS: usize = 3;

/// A borrowed view of a record to send.
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    pub topic: &'a Arc<str>,
    /// With `None`, the partition follows from the key's hash, as in Java. Records without a key use the sticky
    /// partition.
    pub partition: Option<i32>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Milliseconds since the Unix epoch. `None` means now, and librdkafka treats 0 as now too.
    pub timestamp: Option<i64>,
    pub headers: &'a [Header],
    /// Returned with the delivery report. At most [`MAX_TOKEN`].
    pub token: u64,
}

/// The delivery report of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    pub token: u64,
    pub result: Result<Position, RDKafkaErrorCode>,
}

/// Where a record was written. The offset is negative with `acks=0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub partition: i32,
    pub offset: i64,
}

/// The result of [`Lane::try_send`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// How many leading records were accepted. Each gets one delivery report.
    pub count: usize,
    /// Why the remaining records were not accepted.
    pub stop: Stop,
}

/// Why a send stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// All records were accepted.
    Done,
    /// The buffer is full. [`Lane::room`] waits for space.
    Full,
    /// The topic does not exist. librdkafka keeps looking for it in the background.
    UnknownTopic(Arc<str>),
}

/// An error in the connection to the cluster. librdkafka always retries. The caller decides whether waiting can help;
/// for a wrong password it cannot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionError {
    pub code: RDKafkaErrorCode,
    pub text: String,
    /// When the outage began.
    pub since: Instant,
}

impl ConnectionError {
    pub(crate) fn new(code: RDKafkaErrorCode, text: String) -> Self {
        let since = Instant::now();
        Self { code, text, since }
    }
}

/// A shareable producer. Clones refer to the same client, which is closed when the last clone and lane are dropped.
#[derive(Debug, Clone)]
pub struct BatchProducer {
    shared: Arc<Shared>,
}

/// The state that all lanes share. The client is declared last because it must outlive the topics and the queue.
struct Shared {
    topics: Mutex<HashMap<Arc<str>, Option<Arc<Topic>>>>,
    partitioning: Partitioning,
    /// Topics that are partitioned by key regardless of `partitioning`.
    keyed_topics: OnceLock<HashSet<String>>,
    stretch: usize,
    batches: Batches,
    lanes: Mutex<Lanes>,
    queue: Queue,
    /// Notified when delivery reports free buffer space.
    freed: Notify,
    connection_error: Mutex<Option<ConnectionError>>,
    /// Whether an idempotent producer may still be waiting needlessly for its producer id; see [`Shared::hasten_id`].
    may_lack_id: AtomicBool,
    listener: OnceLock<Arc<dyn Listener>>,
    client: Arc<Client>,
}

impl BatchProducer {
    /// `buffer_bytes` limits the bytes queued in librdkafka, counting [`MESSAGE_OVERHEAD_BYTES`] per record.
    pub fn new(config: &ClientConfig, buffer_bytes: NonZeroUsize) -> Result<Self, ClientError> {
        let mut config = config.clone();
        // The lanes enforce the real limit. librdkafka's own ignores keys and overhead, and is not per lane.
        let most_messages = buffer_bytes.get().div_ceil(MESSAGE_OVERHEAD_BYTES).max(CHUNK);
        config.set("queue.buffering.max.messages", most_messages.to_string());
        // Disable librdkafka's stickiness, so that it calls our partitioner whenever a partition must be chosen.
        config.set("sticky.partitioning.linger.ms", "0");
        let partitioning = Partitioning::from_setting(config.get("partitioner"));
        if partitioning == Partitioning::RoundRobin {
            config.remove("partitioner");
        }
        let stretch = config
            .get("batch.size")
            .and_then(|bytes| bytes.parse().ok())
            .unwrap_or(STRETCH);
        let client = Arc::new(Client::producer(&config)?);
        let queue = Queue::main(&client);
        let lanes = Mutex::new(Lanes::new(buffer_bytes.get(), Window::from_config(&config)));
        let (freed, connection_error) = (Notify::new(), Mutex::default());
        let shared = Shared {
            topics: Mutex::default(),
            partitioning,
            keyed_topics: OnceLock::new(),
            stretch,
            batches: Batches::from_config(&config),
            lanes,
            queue,
            freed,
            connection_error,
            may_lack_id: AtomicBool::new(may_lack_id(&config)),
            listener: OnceLock::new(),
            client,
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Sets the listener that receives the producer's statistics. Later calls have no effect.
    pub fn with_listener(self, listener: Arc<dyn Listener>) -> Self {
        self.shared.listener.get_or_init(|| listener);
        self
    }

    /// Partitions these topics by key, whatever the `partitioner` setting says. Call it once, before the first record.
    pub fn partition_by_key(&self, topics: HashSet<String>) {
        self.shared.keyed_topics.get_or_init(|| topics);
    }

    /// When a broker last throttled this producer because of a quota.
    pub fn throttled_at(&self) -> Option<Instant> {
        self.shared.client.throttled_at()
    }

    /// Opens a new lane for one user of this producer.
    pub fn lane(&self) -> Result<Lane, SendError> {
        Lane::open(&self.shared)
    }

    /// How many lanes are open.
    pub fn lane_count(&self) -> usize {
        self.shared.lanes().open_count()
    }

    /// Whether both handles refer to the same producer.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Returns the fatal error, if any. A producer that has one must be replaced.
    pub fn fatal_error(&self) -> Option<String> {
        self.shared.client.fatal_error()
    }

    /// Returns the code of [`BatchProducer::fatal_error`].
    pub fn fatal_code(&self) -> Option<RDKafkaErrorCode> {
        self.shared.client.fatal_code()
    }

    /// Returns the last connection error, unless a request has succeeded since.
    pub fn connection_error(&self) -> Option<ConnectionError> {
        self.shared.pump();
        self.shared.connection_error().clone()
    }

    /// Processes pending events. Needed only while all lanes are idle, because active lanes do this on every call.
    pub fn listen(&self) {
        self.shared.pump();
    }

    /// Returns a topic's partition count, or `None` if it does not exist. The request lets the broker auto-create the
    /// topic. Runs on a blocking thread.
    pub async fn partition_count(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<i32>, RDKafkaErrorCode> {
        let (shared, topic) = (Arc::clone(&self.shared), Arc::<str>::from(topic));
        let answer = tokio::task::spawn_blocking(move || shared.partition_count(&topic, timeout)).await;
        answer.unwrap_or(Err(RDKafkaErrorCode::BrokerDestroy))
    }

    /// Closes the producer if this is the last handle. Unsent records are dropped.
    pub async fn close(self) {
        // Dropping joins librdkafka's threads, so do it on a blocking thread. A panic there is ignored.
        let _closed = tokio::task::spawn_blocking(move || drop_here(self)).await;
    }
}

impl Shared {
    fn lanes(&self) -> MutexGuard<'_, Lanes> {
        // No update under this lock can panic halfway, and a poison error would only hide the original panic.
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection_error(&self) -> MutexGuard<'_, Option<ConnectionError>> {
        self.connection_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the handle of a topic, or `None` if the name is invalid.
    fn topic(&self, name: &Arc<str>) -> Option<Arc<Topic>> {
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = topics.get(name) {
            return known.clone();
        }
        let is_keyed = self
            .keyed_topics
            .get()
            .is_some_and(|keyed| keyed.contains(&**name));
        let partitioning = if is_keyed {
            Partitioning::ByKey
        } else {
            self.partitioning
        };
        let sticky = Sticky::new(partitioning, self.stretch);
        let topic = Topic::new(&self.client, name, sticky).map(Arc::new);
        topics.insert(Arc::clone(name), topic.clone());
        topic
    }

    fn partition_count(&self, name: &Arc<str>, timeout: Duration) -> Result<Option<i32>, RDKafkaErrorCode> {
        let Some(topic) = self.topic(name) else {
            return Err(RDKafkaErrorCode::InvalidTopic);
        };
        let answer = enqueue::describe(&self.client, &topic, timeout);
        if answer.is_ok() {
            *self.connection_error() = None;
            self.hasten_id(&topic, timeout);
        }
        Ok(answer?.map(|topic| topic.partitions))
    }

    /// Avoids a 500 ms delay before an idempotent producer's first send. librdkafka requests the producer id after each
    /// metadata response. After the first one, the bootstrap connection is closing and no other may be open yet, so it
    /// retries only after 500 ms. A second metadata request waits for a connected broker, and so triggers the id
    /// request as soon as there is one.
    fn hasten_id(&self, topic: &Topic, timeout: Duration) {
        if !self.may_lack_id.swap(false, Ordering::Relaxed) {
            return;
        }
        let end = Instant::now() + timeout.min(PRODUCER_ID_TIMEOUT);
        let asks = || {
            let left = end.saturating_duration_since(Instant::now());
            enqueue::describe(&self.client, topic, left).is_ok()
        };
        // Retry, because a request on the closing bootstrap connection fails at once.
        let _asked = (0..MAX_PRODUCER_ID_ATTEMPTS).any(|_| asks());
    }

    /// Distributes pending delivery reports to the lanes. Returns whether there were any.
    fn pump(&self) -> bool {
        let mut any = false;
        loop {
            let mut lanes = self.lanes();
            // Poll under the lock, so that concurrent lanes preserve the order of the reports.
            let Some(event) = self.queue.poll() else { break };
            match event.kind() {
                sys::RD_KAFKA_EVENT_DR => {
                    let mut written = false;
                    reports::read(&event, |report| {
                        written |= report.result.is_ok();
                        let judge = |code| {
                            self.not_written(&report.topic());
                            self.batches.judge(code, report.bytes, &report.topic())
                        };
                        lanes.deliver(report.opaque, report.bytes, report.result.map_err(judge));
                    });
                    if written {
                        *self.connection_error() = None;
                    }
                    any = true;
                }
                sys::RD_KAFKA_EVENT_ERROR => self.note_connection_error(&event),
                _ => {}
            }
            drop(lanes);
            self.tell(&event);
            // Freeing the messages takes longer than distributing their reports, so do it without the lock.
            drop(event);
        }
        if any {
            self.freed.notify_waiters();
        }
        any
    }
}

impl Shared {
    fn tell(&self, event: &Event) {
        if event.kind() == sys::RD_KAFKA_EVENT_STATS
            && let Some(listener) = self.listener.get()
        {
            listener.statistics(&event.statistics());
        }
    }

    fn not_written(&self, topic: &str) {
        if let Some(listener) = self.listener.get() {
            listener.not_written(topic);
        }
    }

    fn note_connection_error(&self, event: &Event) {
        let mut connection_error =
            ConnectionError::new(RDKafkaErrorCode::from(event.error()), event.error_text());
        tracing::debug!(client = %self.client.name(), code = %connection_error.code, "{}", connection_error.text);
        // A fatal error is not about the connection, and `AllBrokersDown` does not include the cause.
        if !matches!(
            connection_error.code,
            RDKafkaErrorCode::Fatal | RDKafkaErrorCode::Fenced | RDKafkaErrorCode::AllBrokersDown
        ) {
            let mut known = self.connection_error();
            if let Some(known) = &*known {
                connection_error.since = known.since;
            }
            *known = Some(connection_error);
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

/// Returns the buffer space that a record uses. Headers are not counted, because delivery reports do not include their
/// size.
fn cost_of(record: &RecordRef<'_>) -> usize {
    MESSAGE_OVERHEAD_BYTES + record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len)
}

/// A transactional producer gets its id from its coordinator before it does anything else.
fn may_lack_id(config: &ClientConfig) -> bool {
    config.get("enable.idempotence") == Some("true") && config.get("transactional.id").is_none()
}
