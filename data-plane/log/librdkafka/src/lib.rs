//! A small safe API over librdkafka's C batch calls for producing and consuming.
//!
//! It needs `unsafe`: the `rdkafka` crate's safe wrapper loses more than half of librdkafka's
//! throughput, because for each record it converts the topic name to a C string, boxes the opaque and creates an event.
//! Everything that is not per record (configuration, group membership, administration) still uses `rdkafka`.
//!
//! This crate knows nothing about connectors, retries or the Java client's configuration keys.

use std::sync::Arc;

use bytes::Bytes;

mod consumer;
mod context;
mod drop_on_thread;
mod error;
mod exit;
mod group_list;
mod groups;
mod gssapi;
mod listener;
mod mock;
mod native;
mod producer;
mod rebootstrap;
mod tokens;
mod topic_creation;

pub use consumer::{
    BatchConsumer, Commit, CommittedOffset, Coverage, GroupError, GroupEvent, GroupMetadata, GroupView,
    Message, RECORD_OVERHEAD_BYTES, ReadLimits, Timestamp, TimestampKind, TopicPartition,
};
pub use context::{LoggingContext, controller_id, ping, take_connection_error};
pub use drop_on_thread::DropOnThread;
pub use error::{ClientError, ConsumerError, GroupOffsetsError, SendError, TransactionError};
pub use group_list::{
    DescribedGroup, GroupList, ListedGroup, ListedMember, describe_groups, list_group_names, list_groups,
};
pub use groups::{GroupOffsets, change_group_offsets};
pub use gssapi::Gssapi;
pub use listener::{BufferUsage, Listener};
pub use mock::{MockBroker, MockBrokerError};
pub use native::{
    TopicDescription, TopicDescriptions, TopicId, cluster_id, describe_topic, describe_topics_with,
};
pub use producer::{
    BatchProducer, ConnectionError, Delivery, LARGE_VALUE_BYTES, Lane, MAX_TOKEN, MESSAGE_OVERHEAD_BYTES,
    PartitionCount, Payload, Position, ROUND_ROBIN, RecordRef, Sent, Stop, TOKEN_BITS, TopicConfig,
    key_partitioner,
};
pub use rdkafka_sys::types::RDKafkaErrorCode as ErrorCode;
pub use rebootstrap::ResilientConsumer;
pub use tokens::{Authenticated, TOKEN_LOGIN};
pub use topic_creation::{CreateTopics, TopicCreationError, TopicRequest, create_topics};

/// Name and value of a header.
pub type Header = (Arc<str>, Option<Bytes>);
/// The headers of a record, which consecutive records often share. `None` is an empty list.
pub type Headers = Option<Arc<[Header]>>;
