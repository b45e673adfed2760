//! A producer that several tasks share, each through its own [`Lane`].
//!
//! A record is booked against its lane's share of the buffer ([`lanes`], [`window`]) and gets its partition
//! ([`partitioner`]). It is then passed to librdkafka's batch call ([`enqueue`]), or [`held`] while its partition has a
//! batch in flight ([`gate`]) or the brokers are under [`load`]. Delivery reports come out of librdkafka's event queue: a
//! callback wakes one waiter, which distributes them to all lanes and releases held records. Log lines bypass the queue,
//! so an idle producer needs no polling.
//!
//! Keys and small values are copied: librdkafka allocates one block per message anyway, so that costs almost nothing. A
//! [shared](Payload::Shared) value is read in place, and has to be kept and looked up again for its report.

mod batches;
mod clients;
mod enqueue;
mod gate;
mod held;
mod lane;
mod lanes;
pub(crate) mod layout;
mod limits;
mod load;
mod metadata;
mod partition;
mod partitioner;
mod replacement;
mod reports;
mod returned;
mod stalls;
mod topic;
mod topics;
mod transactions;
mod window;

use std::collections::HashSet;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use rdkafka::ClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::Header;
use crate::drop_on_thread::drop_here;
use crate::error::{ClientError, SendError};
use crate::listener::Listener;
pub use crate::native::TopicConfig;
use crate::native::{Client, Event, Topic};
use batches::Batches;
use clients::{Clients, Native};
use enqueue::Rejected;
pub use lane::Lane;
use lanes::Lanes;
use limits::BatchLimits;
use load::Load;
pub use metadata::PartitionCount;
use partition::Reported;
use partitioner::{Partitioner, Partitioning};
pub use partitioner::{ROUND_ROBIN, key_partitioner};
use replacement::Replacement;
use stalls::Stalls;
use topic::ProducerTopic;
use topics::Topics;
use window::Window;

/// The width of the caller's token. The remaining bits of librdkafka's 64-bit opaque identify the lane.
pub const TOKEN_BITS: u32 = 48;
/// The largest token.
pub const MAX_TOKEN: u64 = (1 << TOKEN_BITS) - 1;

/// librdkafka's memory overhead per message, in addition to key and value: the descriptor and allocator overhead.
pub const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The value size from which referencing a value costs less than copying it.
pub const LARGE_VALUE_BYTES: usize = 2048;

/// Java's default `batch.size`: how many bytes of keyless records go to one partition before the next is chosen.
const STICKY_BYTES: usize = 16_384;

/// A borrowed view of a record to send.
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    pub topic: &'a Arc<str>,
    /// With `None`, the partition follows from the key's hash, as in Java. Records without a key use the sticky
    /// partition.
    pub partition: Option<i32>,
    pub key: Option<&'a [u8]>,
    pub value: Option<Payload<'a>>,
    /// Milliseconds since the Unix epoch. `None` means now, and librdkafka treats 0 as now too.
    pub timestamp: Option<i64>,
    pub headers: Option<&'a Arc<[Header]>>,
    /// An identifier that is returned with the delivery report. At most [`MAX_TOKEN`]. It should be unique among the
    /// lane's records in flight.
    pub token: u64,
}

/// The value of a record to send.
#[derive(Debug, Clone, Copy)]
pub enum Payload<'a> {
    /// A value that the producer copies.
    Borrowed(&'a [u8]),
    /// A value that the producer keeps until its delivery report. Only its length counts towards the buffer limit, so it
    /// should not be a slice of a larger buffer.
    Shared(&'a Bytes),
}

impl<'a> Payload<'a> {
    #[inline]
    fn bytes(self) -> &'a [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// The delivery report of one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub token: u64,
    pub result: Result<Position, RDKafkaErrorCode>,
    /// The record's topic, if the client or a broker has rejected it.
    pub rejected_by: Option<Arc<str>>,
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
    /// The last accepted record is too large, and its failed delivery report is ready. The caller decides whether later
    /// records may overtake it.
    TooLarge,
    /// The topic's partitions are not known. Send again when [`BatchProducer::partition_count`] has found them.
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

/// The state that all lanes share.
struct Shared {
    topics: Mutex<Topics>,
    partitioning: Partitioning,
    /// Topics that are partitioned by key regardless of `partitioning`.
    keyed_topics: OnceLock<HashSet<String>>,
    sticky_bytes: usize,
    /// `message.max.bytes`. librdkafka rejects a larger record.
    max_record_bytes: usize,
    limits: BatchLimits,
    batches: Batches,
    lanes: Mutex<Lanes>,
    /// Notified when the client has events.
    ready: Arc<Notify>,
    /// Notified when delivery reports free buffer space.
    freed: Notify,
    connection_error: Mutex<Option<ConnectionError>>,
    /// Whether an idempotent producer may still be waiting needlessly for its producer id; see [`Shared::hasten_id`].
    may_lack_id: AtomicBool,
    listener: OnceLock<Arc<dyn Listener>>,
    /// The task of [`Shared::pump_in_background`]. It is aborted when the producer is dropped.
    background: OnceLock<JoinSet<()>>,
    is_transactional: bool,
    replacement: Replacement,
    load: Arc<Load>,
    stalls: Mutex<Stalls>,
    /// The tasks that carry out a [`replacement`] and adapt to the [`load`].
    maintenance_tasks: OnceLock<JoinSet<()>>,
    config: ClientConfig,
    clients: Mutex<Clients>,
}

impl BatchProducer {
    /// Creates a producer. `buffer_bytes` limits the bytes queued in librdkafka, counting [`MESSAGE_OVERHEAD_BYTES`]
    /// per record.
    pub fn new(config: &ClientConfig, buffer_bytes: NonZeroUsize) -> Result<Self, ClientError> {
        let mut config = config.clone();
        // Lift librdkafka's queue limits, so that it never rejects a record that a lane has accepted and held. The
        // lanes enforce the buffer limit instead.
        config.set("queue.buffering.max.messages", "0");
        config.set("queue.buffering.max.kbytes", i32::MAX.to_string());
        if limits::sends_values_unchanged(&config) {
            config.set("message.copy.max.bytes", (LARGE_VALUE_BYTES - 1).to_string());
        }

        let partitioning = Partitioning::from_setting(config.get("partitioner"));
        if partitioning == Partitioning::RoundRobin {
            config.remove("partitioner");
        }

        let ready = Arc::default();
        let limits = BatchLimits::from_config(&config);
        let load = Arc::new(Load::new(&config, &limits));
        let clients = Mutex::new(Clients::from([Native::new(&config, &ready, &load)?]));
        let lanes = Mutex::new(Lanes::new(buffer_bytes.get(), Window::from_config(&config)));
        let freed = Notify::new();
        let connection_error = Mutex::default();

        let shared = Shared {
            topics: Mutex::default(),
            partitioning,
            keyed_topics: OnceLock::new(),
            sticky_bytes: limits::number(&config, "batch.size", STICKY_BYTES),
            max_record_bytes: limits::number(&config, "message.max.bytes", limits::DEFAULT_BYTES),
            limits,
            batches: Batches::from_config(&config),
            lanes,
            ready,
            freed,
            connection_error,
            may_lack_id: AtomicBool::new(may_lack_id(&config)),
            listener: OnceLock::new(),
            background: OnceLock::new(),
            is_transactional: config.get("transactional.id").is_some(),
            replacement: Replacement::default(),
            maintenance_tasks: OnceLock::new(),
            load,
            stalls: Mutex::default(),
            config,
            clients,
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
        let clients = self.shared.clients();
        let times = clients
            .iter()
            .filter_map(|native| native.client.broker_status().throttled_at());
        times.max()
    }

    /// Opens a new lane for one user of this producer.
    pub fn lane(&self) -> Result<Lane, SendError> {
        Lane::open(&self.shared)
    }

    /// How many lanes are open.
    pub fn lane_count(&self) -> usize {
        self.shared.lanes().open_count()
    }

    /// How many librdkafka clients the producer has. Each has its own connections.
    pub fn client_count(&self) -> usize {
        self.shared.clients().len()
    }

    /// Whether both handles refer to the same producer.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Returns the fatal error, if any. A producer that has one must be replaced.
    pub fn fatal_error(&self) -> Option<String> {
        self.shared.fatal(Client::fatal_error)
    }

    /// Returns the code of [`BatchProducer::fatal_error`].
    pub fn fatal_code(&self) -> Option<RDKafkaErrorCode> {
        self.shared.fatal(Client::fatal_code)
    }

    /// Returns the last connection error, unless a request or a connection has succeeded since.
    pub fn connection_error(&self) -> Option<ConnectionError> {
        self.shared.pump();
        let error = self.shared.connection_error().clone();
        error.filter(|_| !self.shared.native().client.broker_status().has_connected())
    }

    /// Processes pending events. Needed only while all lanes are idle, because active lanes do this on every call.
    pub fn listen(&self) {
        self.shared.pump();
    }

    /// Closes the producer if this is the last handle. Unsent records are dropped.
    pub async fn close(self) {
        // Dropping joins librdkafka's threads, so do it on a blocking thread. A panic there is ignored.
        let _closed = tokio::task::spawn_blocking(move || drop_here(self)).await;
    }
}

impl Shared {
    fn lanes(&self) -> MutexGuard<'_, Lanes> {
        // Ignore poisoning, because no update under this lock can panic halfway, and a poison error would only hide the
        // original panic.
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection_error(&self) -> MutexGuard<'_, Option<ConnectionError>> {
        self.connection_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn topics(&self) -> MutexGuard<'_, Topics> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the handle of a topic, or `None` if the name is invalid.
    fn topic(&self, name: &Arc<str>) -> Option<Arc<ProducerTopic>> {
        let mut topics = self.topics();
        if let Some(known) = topics.get(name) {
            return Some(known);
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
        let partitioner = Partitioner::new(partitioning, self.sticky_bytes);
        let native = Topic::new(&self.native().client, name)?;
        Some(topics.insert(ProducerTopic::new(
            Arc::clone(name),
            native,
            self.limits,
            partitioner,
        )))
    }

    fn start_maintenance(self: &Arc<Self>) {
        self.maintenance_tasks.get_or_init(|| {
            let mut tasks = Replacement::start(self);
            Load::start(self, &mut tasks);
            tasks
        });
    }

    /// Keeps processing delivery reports from now on, because held records must be released even while no lane waits.
    fn pump_in_background(self: &Arc<Self>) {
        self.background.get_or_init(|| {
            let shared = Arc::downgrade(self);
            let ready = Arc::clone(&self.ready);
            let mut tasks = JoinSet::new();
            tasks.spawn(async move {
                while shared.upgrade().map(|shared| shared.pump()).is_some() {
                    ready.notified().await;
                }
            });
            tasks
        });
    }

    /// Processes pending events: distributes delivery reports to the lanes, and releases the held records that were
    /// waiting for those reports.
    fn pump(&self) {
        let clients = self.clients();
        let mut has_reports = false;
        for (index, native) in clients.iter().enumerate() {
            loop {
                let lanes = self.lanes();
                // Poll under the lock, so that concurrent lanes preserve the order of the reports.
                let Some(event) = native.queue.poll() else { break };
                if event.kind() == sys::RD_KAFKA_EVENT_DR {
                    self.distribute(&event, &native.client, lanes);
                    has_reports = true;
                    continue;
                }

                let buffer = lanes.usage();
                drop(lanes);
                match (event.kind(), self.listener.get()) {
                    // Only log an additional client's error. If that client cannot connect, it is removed without
                    // failing any task.
                    (sys::RD_KAFKA_EVENT_ERROR, _) if index > 0 => {
                        tracing::debug!(client = %native.client.name(), "{}", event.error_text());
                    }
                    (sys::RD_KAFKA_EVENT_ERROR, _) => self.note_connection_error(&native.client, &event),
                    (sys::RD_KAFKA_EVENT_STATS, Some(_)) if index > 0 => {
                        native.keep_statistics(event.statistics().into_owned());
                    }
                    (sys::RD_KAFKA_EVENT_STATS, Some(listener)) => {
                        listener.additional_statistics(
                            clients.iter().filter_map(|other| other.statistics()).collect(),
                        );
                        listener.statistics(&event.statistics(), Some(buffer));
                    }
                    _ => {}
                }
            }
        }

        if has_reports {
            self.freed.notify_waiters();
        }
    }

    fn distribute(&self, event: &Event, client: &Client, mut lanes: MutexGuard<'_, Lanes>) {
        let mut name = None;
        let mut partitions = Vec::<Reported>::new();
        let mut written = false;
        let is_purging = self.replacement.is_purging();
        reports::read(event, client.loans(), self.limits.is_idempotent, |report| {
            written |= report.result.is_ok();
            if partitions
                .last()
                .is_none_or(|last| last.partition != report.partition())
            {
                name.get_or_insert_with(|| Arc::from(report.topic()));
                partitions.push(Reported {
                    partition: report.partition(),
                    records: 0,
                    returned: Vec::new(),
                    has_failed: false,
                    latency: report.latency(),
                });
            }

            let reported = partitions.last_mut().expect("one was pushed above");
            reported.records += 1;
            reported.has_failed |= report.result.is_err();
            if is_purging && (report.result.is_ok() || report.is_purged()) {
                reported.returned.push(report.copy());
                return;
            }

            if let Err(code) = report.result {
                let topic = report.topic();
                self.not_written(&topic);
                let code = self.batches.judge(code, report.bytes, &topic);
                lanes.reject(report.opaque, report.bytes, code, &topic);
            } else {
                lanes.deliver(report.opaque, report.bytes, report.result);
            }
        });

        if written {
            *self.connection_error() = None;
        }
        drop(lanes);

        if let Some(topic) = name.and_then(|name| self.topic(&name)) {
            let mut state = topic.lock();
            let mut rejected = Vec::new();
            for reported in partitions {
                state.finish(reported, &mut rejected);
            }
            drop(state);
            self.report_rejected(&topic.name, &rejected);
        }
    }

    fn report_rejected(&self, topic: &str, rejected: &[Rejected]) {
        if rejected.is_empty() {
            return;
        }
        let mut lanes = self.lanes();
        for record in rejected {
            self.not_written(topic);
            lanes.reject(record.opaque, record.bytes, record.code, topic);
        }
        self.freed.notify_waiters();
    }

    fn not_written(&self, topic: &str) {
        if let Some(listener) = self.listener.get() {
            listener.not_written(topic);
        }
    }

    fn note_connection_error(&self, client: &Client, event: &Event) {
        let (code, text) = crate::tokens::reclassify(client.ptr(), event.error().into(), event.error_text());
        let mut connection_error = ConnectionError::new(code, text);
        tracing::debug!(client = %client.name(), code = %connection_error.code, "{}", connection_error.text);
        // Do not record a fatal error, which is not about the connection, or `AllBrokersDown`, which does not include
        // the cause.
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
            .field("client", &self.native().client)
            .finish_non_exhaustive()
    }
}

/// Whether the producer may have to wait for its producer id. A transactional producer does not, because it gets its id
/// from its coordinator before it does anything else.
fn may_lack_id(config: &ClientConfig) -> bool {
    limits::is_idempotent(config) && config.get("transactional.id").is_none()
}
