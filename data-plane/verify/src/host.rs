//! What a verification needs from its worker: the two connectors' plugins, pipelines, clients and offsets.

use std::path::PathBuf;

use tokio::runtime::Handle;
use towpath_config::secrets::SecretScope;
use towpath_connect::verify::{Repair, RowReader, TargetReader};
use towpath_connect::{ConnectRecord, OffsetMap, Result, SinkRecord, TopicPartitionOffsets};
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
    /// Any [`Encoder`] of the same host. Their schemas are not in the real registry.
    Encoder,
    Topic,
}

/// New instances of the source's transforms and converters. It registers no schema and writes no dead letter.
pub trait Encoder {
    /// Returns `None` if a transform drops the record.
    ///
    /// # Errors
    /// `Data` if this record cannot be processed, whatever `errors.tolerance` is.
    fn encode(&mut self, record: ConnectRecord) -> Result<Option<OutgoingRecord>>;
}

/// New instances of a connector's converters, and of its transforms if it is the sink.
pub trait Decoder {
    /// Returns `None` if a transform drops the record.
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

/// The worker that runs a verification. The verification calls it from several threads of its own, which have entered
/// [`Host::runtime`] and may block. Each method, and each object that it returns except the plugins' readers, enters
/// its connector's scope itself. Errors have their secrets masked.
pub trait Host: Sync {
    /// The runtime on which the plugins' futures do their I/O.
    fn runtime(&self) -> &Handle;

    /// The scope in which a connector's plugin is called.
    fn scope(&self, side: Side) -> SecretScope;

    /// The directory for temporary files.
    fn spill_directory(&self) -> PathBuf;

    /// Whether the worker is near its memory budget.
    fn is_under_memory_pressure(&self) -> bool;

    /// Returns `None` unless the connectors form an ordered copy.
    fn copy_readers(&self) -> Result<Option<CopyReaders>>;

    fn row_reader(&self) -> Result<Box<dyn RowReader>>;

    /// Returns `None` if there is no sink, or if its plugin has no reader.
    fn target_reader(&self) -> Result<Option<Box<dyn TargetReader>>>;

    /// A reader of committed records, with the credentials of the source's producer.
    fn topic_reader(&self) -> Result<Box<dyn TopicReader>>;

    fn encoder(&self) -> Result<Box<dyn Encoder>>;

    /// The source's decoder reads with the converters that the source writes with. It returns null as null, and never a
    /// field's default, if the converter can be configured that way.
    fn decoder(&self, side: Side, origin: Origin) -> Result<Box<dyn Decoder>>;

    /// Whether the sink subscribes to the topic.
    fn sink_reads(&self, topic: &str) -> Result<bool>;

    /// The source's committed offset, read now.
    fn source_offset(&self, partition: &OffsetMap) -> Result<Option<OffsetMap>>;

    /// The committed offsets of the sink's consumer group, read now.
    fn sink_offsets(&self) -> Result<TopicPartitionOffsets>;

    /// Asks a connector's tasks to commit soon, and returns at once. Called repeatedly during a wait.
    fn request_commit(&self, side: Side);

    /// Returns when the source task has accepted the repair, or after a timeout.
    fn repair(&self, repair: Repair) -> Result<()>;
}
