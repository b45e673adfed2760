//! The Kafka client traits that the task loops use. `towpath-kafka` implements them with librdkafka, and tests use an
//! in-memory implementation. The async methods work on batches, so there is no await per record.

mod client_keys;
mod consumer;
mod headers;
mod inputs;
mod ownership;
mod reader;
mod statistics;
mod transactions;

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::source::Position;
use towpath_connect::{ConfigMap, TimestampType, Topic, TopicPartition, TopicPartitionOffsets};

pub use client_keys::Client;
pub use consumer::{CoordinatorOutage, GroupConsumer, LagProbe};
pub use headers::RawHeaders;
pub use inputs::{AssignedTopic, LossCause, LostRecords, SinkPosition, Subscription};
pub use ownership::{ForeignMember, GroupMember, KafkaConnectState};
pub use reader::{GroupReader, Mark, OffsetRanges, ReadAs, TopicReader};
pub use statistics::{
    Batches, ClientStatistics, ConsumerStatistics, Count, LogUsage, NodeStatistics, PartitionStatistics,
    ProducerStatistics, RoleStatistics, Summary, TopicStatistics, Traffic,
};
pub use transactions::{CompactedRecord, CompactedTopic, NewTopic, TransactionalProducer};

pub use towpath_connect::RawHeader;

/// The worker key that says whether missing offsets topics are created (KIP-1209).
pub const INTERNAL_TOPIC_CREATION: &str = "internal.topics.automatic.creation.enable";

/// An error from a Kafka client. The message names the topic, group or setting concerned and never contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// A transient error, such as an unavailable broker or a coordinator change. The call may be retried.
    #[error("{0}")]
    Retriable(String),
    /// The client configuration is invalid. The message names the key.
    #[error("{0}")]
    Config(String),
    /// An internal topic does not exist, and [`INTERNAL_TOPIC_CREATION`] forbids creating it. The message has the fix.
    #[error("{0}")]
    MissingTopic(String),
    /// A permanent error, such as an authorization failure or a topic that may not be created.
    #[error("{0}")]
    Fatal(String),
    /// Kafka rejected this record, for example because it is too large. Other records may still be sent.
    #[error("{0}")]
    Refused(String),
    /// The client is unusable, so the task must restart with a new one. For example, the client was fenced (by
    /// transactional id or group membership), or the brokers were unavailable for too long.
    #[error("{0}")]
    RestartTask(String),
    /// The offsets of a consumer group cannot be changed while it has members.
    #[error("{0}")]
    GroupInUse(String),
    /// Kafka aborted a transaction that was open for longer than `transaction.timeout.ms`.
    #[error("{0}")]
    TransactionExpired(String),
}

/// Why a client cannot reach its cluster. Clients keep retrying, so report a failure only once it has lasted several
/// seconds.
#[derive(Clone, Debug)]
pub struct ConnectionFailure {
    pub since: Instant,
    /// The connection error, such as a refused connection, a DNS failure or an untrusted certificate.
    pub reason: String,
    /// Whether a user must fix a certificate, credential or ACL before a retry can succeed.
    pub needs_user_action: bool,
}

/// See [`KafkaClients::key_partitioner`].
pub type KeyPartitioner = fn(key: &[u8], partitions: NonZeroU32) -> i32;

/// A record to produce to Kafka.
#[derive(Clone, Debug)]
pub struct OutgoingRecord {
    /// The destination topic.
    pub topic: Topic,
    /// The destination partition. If `None`, it is chosen from the key, as in the Java producer.
    pub partition: Option<i32>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Whether the converter has allocated `value`. If so, the producer may keep `value` instead of copying it, because
    /// it is not a slice of a larger buffer from the source.
    pub owns_value: bool,
    /// Milliseconds since the Unix epoch. `None` means the current time.
    pub timestamp: Option<i64>,
    pub headers: RawHeaders,
    /// Identifies the record in its [`Delivery`]. Must be below 2^48.
    pub token: u64,
}

/// The delivery report for a record.
#[derive(Debug)]
pub struct Delivery {
    /// The token of the record.
    pub token: u64,
    /// `Ok` once Kafka has acknowledged the record according to `acks`.
    pub result: Result<Position, ClientError>,
}

/// The settings that identify a client in traces. An empty value means that the setting is unknown or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    pub client_id: String,
    pub group_id: String,
    pub bootstrap_servers: String,
}

/// The producer of one task. Tasks with identical settings may share the underlying connection.
#[async_trait]
pub trait RecordProducer: Send {
    /// Enqueues the longest prefix of `records` that fits in the buffer, waiting until one fits, and returns its
    /// length. While there is a [`Self::stall`], it returns 0 about once a second instead of waiting. Order within a
    /// partition is preserved, even across retries. Cancel-safe: a dropped future has enqueued nothing.
    ///
    /// # Errors
    /// `Fatal` or `Config` for the first record that was not enqueued.
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError>;

    /// Moves the available delivery reports into `out` without waiting.
    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>);

    /// Waits until `drain_deliveries` has a report to return. Cancel-safe.
    async fn delivered(&mut self);

    /// Sends the enqueued records without waiting for `linger.ms`. If the brokers are unavailable, the records are sent
    /// as soon as possible: the flush lasts until their delivery reports arrive.
    fn flush(&mut self);

    /// Returns the producer's current identity. It changes when a task moves from a shared producer to its own.
    fn identity(&self) -> ClientIdentity {
        ClientIdentity::default()
    }

    /// Returns the reason why reachable brokers are not accepting the records in flight, such as too few in-sync
    /// replicas. The reason is looked up in the background, so call this regularly.
    fn stall(&self) -> Option<String> {
        None
    }

    /// Returns the connection error that is delaying records, if any.
    fn connection_failure(&self) -> Option<ConnectionFailure> {
        None
    }
}

/// A record consumed from Kafka. The key, value and headers are slices of the fetched buffer.
#[derive(Clone, Debug)]
pub struct ConsumedRecord {
    pub topic: Topic,
    pub partition: i32,
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// `None` if the record has no timestamp (-1).
    pub timestamp: Option<i64>,
    pub timestamp_type: TimestampType,
    pub headers: RawHeaders,
}

/// The result of polling a consumer.
#[derive(Debug)]
pub enum ConsumerEvent {
    /// Records were appended to the batch.
    Records,
    /// The poll timed out without records.
    Idle,
    /// These partitions were assigned. They are not fetched until [`GroupConsumer::complete_assignment`] is called.
    Assigned(Vec<TopicPartition>),
    /// These partitions are being revoked. Commit and close them, then call [`GroupConsumer::complete_revocation`].
    Revoked(Vec<TopicPartition>),
    /// These partitions were lost. Close them, but do not commit.
    Lost(Vec<TopicPartition>),
}

/// The most that one poll may return, in addition to the consumer's own settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimit {
    /// The maximum number of records. With 0, a poll returns only group events; unlike a pause, that keeps the
    /// prefetched records.
    pub records: usize,
    /// The total size of keys and values. A single record may exceed it.
    pub bytes: usize,
}

impl BatchLimit {
    pub const UNLIMITED: Self = Self {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    pub const NO_RECORDS: Self = Self { records: 0, bytes: 0 };
}

/// The task that a client belongs to, and its connector's client overrides.
#[derive(Clone, Debug)]
pub struct ClientOwner {
    pub connector: Arc<str>,
    pub task: u32,
    /// `producer.override.*` or `consumer.override.*` of the connector, prefix removed, secrets resolved.
    pub overrides: ConfigMap,
}

/// The settings that one of a connector's clients would be created with.
#[derive(Clone, Copy, Debug)]
pub struct ClientSettings<'a> {
    pub client: Client,
    /// The connector's overrides for this client, prefix removed, secrets resolved.
    pub overrides: &'a ConfigMap,
    /// Whether the client is the transactional producer of an exactly-once source.
    pub is_transactional: bool,
}

/// The consumer group of a sink connector.
#[derive(Clone, Debug)]
pub struct SinkGroup {
    /// The connector and its `consumer.override.*` settings, which may set `group.id`.
    pub consumer: ClientOwner,
    /// `admin.override.*` of the connector, prefix removed, secrets resolved.
    pub admin_overrides: ConfigMap,
}

/// Creates clients for one Kafka cluster from the worker configuration.
#[async_trait]
pub trait KafkaClients: Send + Sync {
    /// Creates a producer for a source task.
    ///
    /// # Errors
    /// `Config` when the settings are invalid.
    async fn producer(&self, owner: &ClientOwner) -> Result<Box<dyn RecordProducer>, ClientError>;

    /// Creates a transactional producer for an exactly-once source task. When this returns, the previous producer with
    /// this transactional id has been fenced and its open transaction aborted.
    ///
    /// # Errors
    /// `Config` when the settings are invalid, `Retriable` when no broker responds in time.
    async fn transactional_producer(
        &self,
        owner: &ClientOwner,
        transactional_id: &str,
    ) -> Result<Box<dyn TransactionalProducer>, ClientError>;

    /// Whether [`Self::ensure_topic`] may create a topic. See [`INTERNAL_TOPIC_CREATION`].
    fn creates_internal_topics(&self) -> bool {
        true
    }

    /// Creates a compacted topic unless it exists. `owner` holds the connector's admin client overrides.
    ///
    /// # Errors
    /// When the topic can be neither found nor created.
    async fn ensure_topic(&self, owner: &ClientOwner, topic: &NewTopic) -> Result<(), ClientError>;

    /// Returns whether a topic exists. `owner` holds the connector's admin client overrides.
    ///
    /// # Errors
    /// When the check fails, for example because the principal is not authorized to describe the topic.
    async fn topic_exists(&self, _owner: &ClientOwner, _topic: &str) -> Result<bool, ClientError> {
        Ok(true)
    }

    /// Creates a topic with exactly these settings. Returns `false` if it already exists, regardless of its
    /// configuration. `owner` holds the connector's admin client overrides.
    ///
    /// # Errors
    /// `Retriable` when no broker responds in time. Other errors carry the broker's reason.
    async fn create_topic(&self, owner: &ClientOwner, topic: &NewTopic) -> Result<bool, ClientError>;

    /// Tries to create the topics, whose names must be distinct, in one request. Returns the topics that exist
    /// afterwards, each with whether it was just created. To learn why another topic is missing, call
    /// [`Self::create_topic`].
    async fn try_create_topics(&self, _owner: &ClientOwner, _topics: &[NewTopic]) -> HashMap<String, bool> {
        HashMap::new()
    }

    /// Returns the missing topics that the brokers would not create, each with the reason. Creates none.
    ///
    /// # Errors
    /// When the check fails.
    async fn validate_topics(
        &self,
        _owner: &ClientOwner,
        _topics: &[NewTopic],
    ) -> Result<Vec<(String, String)>, ClientError> {
        Ok(Vec::new())
    }

    /// Returns a topic's settings, or `None` if it does not exist or they cannot be read.
    async fn topic_settings(&self, _owner: &ClientOwner, _topic: &str) -> Option<ConfigMap> {
        None
    }

    /// Returns the topics that the principal may describe. `owner` holds the connector's admin client overrides.
    ///
    /// # Errors
    /// When no broker responds in time.
    async fn list_topics(&self, owner: &ClientOwner) -> Result<Vec<String>, ClientError>;

    /// Deletes the topics that exist. The names must be distinct. Returns the topics that remain, each with the reason.
    ///
    /// # Errors
    /// When the whole request fails. Some topics may have been deleted.
    async fn delete_topics(
        &self,
        owner: &ClientOwner,
        topics: &[String],
    ) -> Result<Vec<(String, String)>, ClientError>;

    /// Reads the latest value of each key in a compacted topic for which `keep` returns true. The result includes
    /// everything committed before the call, so this waits for open transactions. `owner` holds the connector's
    /// consumer overrides.
    ///
    /// # Errors
    /// When the topic cannot be read.
    async fn read_compacted(
        &self,
        owner: &ClientOwner,
        topic: &str,
        keep: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic, ClientError>;

    /// Creates a consumer for a sink task. The group is `connect-<connector>` unless `group.id` is overridden.
    ///
    /// # Errors
    /// `Config` when the settings are invalid.
    async fn consumer(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<Box<dyn GroupConsumer>, ClientError>;

    /// Like [`KafkaClients::consumer`], for a task that starts with this share of a memory budget.
    ///
    /// # Errors
    /// `Config` when the settings are invalid.
    async fn consumer_within(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
        _share_bytes: usize,
    ) -> Result<Box<dyn GroupConsumer>, ClientError> {
        self.consumer(owner, subscription).await
    }

    /// Returns a current member of a sink's group that is not a task of this cluster, without joining the group. `owner`
    /// holds the connector's consumer overrides.
    ///
    /// # Errors
    /// `Retriable` when a broker does not respond within a few seconds. Other errors when the group cannot be listed.
    async fn foreign_member(&self, _owner: &ClientOwner) -> Result<Option<ForeignMember>, ClientError> {
        Ok(None)
    }

    /// Returns the tag by which other workers recognize this worker's members of consumer groups.
    fn member_tag(&self) -> String {
        String::new()
    }

    /// Makes the members with these tags count as tasks of this cluster.
    fn add_member_tags(&self, _tags: Vec<String>) {}

    /// Returns a connector's state in Kafka Connect, from requests that began at `since` or later.
    ///
    /// # Errors
    /// `Retriable` when a broker does not respond within a few seconds. Other errors when an ACL is missing.
    async fn kafka_connect_state(
        &self,
        _connector: &str,
        _since: Instant,
    ) -> Result<KafkaConnectState, ClientError> {
        Ok(KafkaConnectState::Inactive)
    }

    /// Creates a reader for a connector's topics. `owner` holds the consumer or producer overrides, as `client`
    /// selects.
    ///
    /// # Errors
    /// `Config` when the settings are invalid.
    fn reader(&self, _owner: &ClientOwner, _client: ReadAs) -> Result<Box<dyn TopicReader>, ClientError> {
        Err(ClientError::Fatal(
            "these Kafka clients do not support reading without a consumer group".to_owned(),
        ))
    }

    /// Returns the function by which a producer with these overrides chooses the partition of a key, given the number
    /// of partitions. `None` if the partition does not depend on the key alone.
    fn key_partitioner(&self, _owner: &ClientOwner) -> Option<KeyPartitioner> {
        None
    }

    /// The id of the cluster.
    ///
    /// # Errors
    /// When no broker answers in time.
    async fn cluster_id(&self) -> Result<String, ClientError>;

    /// Returns the committed offsets of a sink's group in its subscribed topics, for `GET /connectors/{c}/offsets`.
    ///
    /// # Errors
    /// When the coordinator does not respond in time.
    async fn group_offsets(
        &self,
        owner: &ClientOwner,
        subscription: &Subscription,
    ) -> Result<TopicPartitionOffsets, ClientError>;

    /// Creates a reader for fetching a group's offsets repeatedly, as [`KafkaClients::group_offsets`] does once.
    ///
    /// # Errors
    /// `Config` when the settings are invalid.
    fn group_reader(
        &self,
        _owner: &ClientOwner,
        _subscription: &Subscription,
    ) -> Result<Box<dyn GroupReader>, ClientError> {
        Err(ClientError::Fatal(
            "these Kafka clients do not support following a consumer group".to_owned(),
        ))
    }

    /// Returns the IDs of those topics that exist. Brokers before Kafka 2.8 report none. The names must be distinct, and
    /// `owner` holds the connector's consumer overrides.
    ///
    /// # Errors
    /// `Retriable` when no broker responds in time.
    async fn topic_ids(
        &self,
        _owner: &ClientOwner,
        _topics: &[String],
    ) -> Result<HashMap<String, String>, ClientError> {
        Ok(HashMap::new())
    }

    /// Sets the offsets of a sink's group. `None` deletes a partition's offset.
    ///
    /// # Errors
    /// `GroupInUse` while the group has members. Other errors when a partition is unknown or the coordinator does not
    /// respond.
    async fn alter_group_offsets(
        &self,
        group: &SinkGroup,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ClientError>;

    /// Deletes a sink's group and all its offsets. Succeeds if the group does not exist.
    ///
    /// # Errors
    /// The same as `alter_group_offsets`.
    async fn delete_group(&self, group: &SinkGroup) -> Result<(), ClientError>;

    /// Returns a warning for each override or worker setting that this client would ignore, named by its prefixed key.
    /// Does not connect to Kafka.
    fn setting_warnings(&self, _settings: ClientSettings<'_>) -> Vec<ConfigWarning> {
        Vec::new()
    }

    /// Returns the factory for clients that access the worker's own topics, with the worker's credentials rather than
    /// the tasks'. `None` means that `self` is that factory.
    fn worker_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        None
    }

    /// Returns a factory whose admin clients use the brokers and credentials of the worker's `producer.*` settings.
    /// Pass it a `ClientOwner` that holds the connector's producer overrides. Returns `None` if all clients have the
    /// same credentials.
    fn producer_admin_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        None
    }

    /// Returns a factory whose clients inherit nothing from the worker configuration, so that they can connect to any
    /// cluster. The overrides in their `ClientOwner` must include `bootstrap.servers`. Returns `None` if there is no
    /// such factory.
    fn isolated_clients(&self) -> Option<Arc<dyn KafkaClients>> {
        None
    }

    /// Returns the latest statistics of each live client, in no particular order. New clients may not have reported
    /// yet.
    fn statistics(&self) -> Vec<Arc<ClientStatistics>> {
        Vec::new()
    }

    /// The size limit that all topics share, if there is one.
    fn capacity_bytes(&self) -> Option<u64> {
        None
    }

    /// Measures the log and its disk, if they are on this machine.
    fn local_usage(&self) -> Option<LogUsage> {
        None
    }

    /// The current number of admin clients. Each one lives for a single operation.
    fn admin_client_count(&self) -> usize {
        0
    }
}
