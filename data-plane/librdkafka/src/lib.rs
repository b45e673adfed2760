//! A small safe API over librdkafka's C batch calls for producing and consuming.
//!
//! This is the only crate with `unsafe`. The `rdkafka` crate's safe wrapper loses more than half of librdkafka's
//! throughput, because for each record it converts the topic name to a C string, boxes the opaque and creates an event.
//! Everything that is not per record (configuration, group membership, administration) still uses `rdkafka`.
//!
//! This crate knows nothing about connectors, retries or the Java client's configuration keys.

use std::sync::Arc;

use bytes::Bytes;

mod consumer;
mod context;
mod ending;
mod error;
mod groups;
mod listener;
mod mock;
mod native;
mod producer;
mod reach;

pub use consumer::{
    BatchConsumer, Commit, Coverage, GroupError, GroupEvent, GroupMetadata, GroupView, Message, ReadLimits,
    Timestamp, TimestampKind, TopicPartition,
};
pub use context::{Quiet, connection_trouble, controller_id, ping};
pub use ending::EndsElsewhere;
pub use error::{ClientError, ConsumerError, GroupOffsetsError, SendError, TransactionError};
pub use groups::{GroupOffsets, change_group_offsets};
pub use listener::Listener;
pub use mock::{MockBroker, MockBrokerError};
pub use producer::{
    BatchProducer, Delivery, Lane, MAX_TOKEN, MESSAGE_OVERHEAD_BYTES, Position, ROUND_ROBIN, RecordRef, Sent,
    Stop, TOKEN_BITS, Trouble,
};
pub use rdkafka_sys::types::RDKafkaErrorCode as ErrorCode;
pub use reach::LastingConsumer;

/// Name and value of a header.
pub type Header = (Arc<str>, Option<Bytes>);
