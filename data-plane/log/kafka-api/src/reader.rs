//! Reads ranges of topics without a consumer group, for users who inspect records and for tasks that keep state in a topic.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use towpath_connect::{TopicPartition, TopicPartitionOffsets};

use super::{ClientError, ConsumedRecord, Subscription};

/// Selects which of a connector's clients supplies a reader's brokers and credentials.
#[derive(Clone, Copy, Debug)]
pub enum ReadAs {
    Consumer,
    /// The producer's settings, for topics that the connector writes. Only committed records are read.
    Producer,
    /// Like `Producer`, for reading whole topics. [`Mark::End`] is the high watermark, so it lies after every
    /// acknowledged record. Reading stops at an open transaction until that transaction ends.
    Verifier,
}

/// A position in a partition.
#[derive(Clone, Copy, Debug)]
pub enum Mark {
    Start,
    End,
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Time(i64),
}

/// The range of offsets to read in each partition.
pub type OffsetRanges = BTreeMap<TopicPartition, Range<i64>>;

/// A consumer that joins no group, commits nothing and creates no topic. Each call blocks its thread for up to ten seconds.
pub trait TopicReader {
    /// Returns the partitions of the topics, ignoring topics that do not exist.
    ///
    /// # Errors
    /// When no broker responds, or the principal is not authorized to describe a topic.
    fn partitions(&self, topics: &Subscription) -> Result<Vec<TopicPartition>, ClientError>;

    /// Returns a topic's ID, or `None` if the topic does not exist or the brokers report no IDs.
    ///
    /// # Errors
    /// When no broker responds.
    fn topic_id(&self, _topic: &str) -> Result<Option<String>, ClientError> {
        Ok(None)
    }

    /// Returns each partition's offset at `mark`. For [`Mark::Time`], partitions with only older records are omitted.
    ///
    /// # Errors
    /// When a partition's leader does not respond.
    fn offsets(
        &self,
        partitions: &[TopicPartition],
        mark: Mark,
    ) -> Result<TopicPartitionOffsets, ClientError>;

    /// Returns whether each range has a record, as opposed to only transaction markers, aborted records and offsets
    /// that compaction has removed. A range is omitted if the call times out before the answer is known. For
    /// [`ReadAs::Verifier`], a range is also omitted if the answer depends on an open transaction.
    ///
    /// # Errors
    /// When the principal is not authorized to read a topic.
    fn have_records(&self, ranges: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError>;

    /// Passes records to `take` until it returns `Break` or the call times out. Returns the ranges that are still
    /// unread.
    ///
    /// # Errors
    /// When the principal is not authorized to read a topic.
    fn read(
        &self,
        ranges: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError>;
}

/// Follows a sink's consumer group without joining it, and keeps its connections between calls.
pub trait GroupReader: Send + Sync {
    /// Whether the sink's subscription includes the topic. Makes no request.
    fn subscribes_to(&self, topic: &str) -> bool;

    /// Returns the current committed offsets of the subscribed topics, blocking for up to twenty seconds. A new
    /// partition may be omitted for a few seconds.
    ///
    /// # Errors
    /// When the coordinator does not respond in time.
    fn committed(&self) -> Result<TopicPartitionOffsets, ClientError>;
}
