//! What a verification needs from its worker: the two connectors' plugins, pipelines, clients and offsets.

use std::path::PathBuf;

use tokio::runtime::Handle;
use towpath_config::secrets::SecretScope;
use towpath_connect::verify::{Repair, RowReader, TargetReader};
use towpath_connect::{ConfigMap, ConnectRecord, OffsetMap, Result, SinkRecord, TopicPartitionOffsets};
use towpath_kafka_api::{ConsumedRecord, OutgoingRecord, TopicReader};

/// One of the two connectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Sink,
}

/// Where the records for a [`Decoder`] come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// An [`Encoder`] of the same host produced the records, so their schemas are not in the real registry.
    Encoder,
    Topic,
}

/// Runs new instances of the source's transforms and converters, without registering schemas or writing dead letters.
pub trait Encoder {
    /// Transforms and serializes a record. Returns `None` if a transform drops it.
    ///
    /// # Errors
    /// `Data` if this record cannot be processed, whatever `errors.tolerance` is.
    fn encode(&mut self, record: ConnectRecord) -> Result<Option<OutgoingRecord>>;
}

/// Runs new instances of a connector's converters. The sink's decoder also runs the sink's transforms.
pub trait Decoder {
    /// Deserializes a record. Returns `None` if a transform drops it.
    ///
    /// # Errors
    /// `Data` if this record cannot be processed, whatever `errors.tolerance` is.
    fn decode(&mut self, record: &ConsumedRecord) -> Result<Option<SinkRecord>>;
}

/// The readers of both ends of an ordered copy.
#[expect(
    missing_debug_implementations,
    reason = "it holds only the plugins' connections"
)]
pub struct CopyReaders {
    pub source: Box<dyn towpath_copy::verify::SourceReader>,
    pub target: Box<dyn towpath_copy::verify::TargetReader>,
}

/// The worker that runs a verification. Calls come from several threads, which have entered [`Host::runtime`] and may
/// block.
///
/// The implementation must mask secrets in errors, and enter the connector's [`SecretScope`] in its methods and in the
/// objects that they return. For the plugins' readers, the verification enters the scope.
pub trait Host: Sync {
    /// The runtime on which the plugins' futures do their I/O.
    fn runtime(&self) -> &Handle;

    /// The scope in which a connector's plugin is called.
    fn scope(&self, side: Side) -> SecretScope;

    /// A connector's configuration. It is empty for the sink if there is none.
    fn config(&self, side: Side) -> ConfigMap;

    /// The directory for temporary files.
    fn spill_directory(&self) -> PathBuf;

    /// Whether the worker is near its memory budget.
    fn is_under_memory_pressure(&self) -> bool;

    /// Returns the readers of both ends, or `None` unless the connectors form an ordered copy.
    fn copy_readers(&self) -> Result<Option<CopyReaders>>;

    fn row_reader(&self) -> Result<Box<dyn RowReader>>;

    /// Returns the reader of the sink's target, or `None` if there is no sink or its plugin has no reader.
    fn target_reader(&self) -> Result<Option<Box<dyn TargetReader>>>;

    /// A reader of committed records, with the credentials of the source's producer.
    fn topic_reader(&self) -> Result<Box<dyn TopicReader>>;

    fn encoder(&self) -> Result<Box<dyn Encoder>>;

    /// Creates a decoder with the converters of `side`. Where possible, the source's converters are configured not to
    /// replace null with a field's default.
    fn decoder(&self, side: Side, origin: Origin) -> Result<Box<dyn Decoder>>;

    /// Whether the sink subscribes to the topic.
    fn sink_reads(&self, topic: &str) -> Result<bool>;

    /// The source's committed offset, read now.
    fn source_offset(&self, partition: &OffsetMap) -> Result<Option<OffsetMap>>;

    /// The committed offsets of the sink's consumer group, read now.
    fn sink_offsets(&self) -> Result<TopicPartitionOffsets>;

    /// Asks a connector's tasks to commit soon, and returns at once. Called repeatedly during a wait.
    fn request_commit(&self, side: Side);

    /// Sends a repair to the source task, and returns when the task has accepted it, or after a timeout.
    fn repair(&self, repair: Repair) -> Result<()>;
}
