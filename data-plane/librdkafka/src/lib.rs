//! Batch produce and batch consume over rdkafka's native handle: a small safe API around librdkafka's C batch calls.
//!
//! The only crate with `unsafe`: the safe wrapper costs more than half of what librdkafka can do, since it turns a topic
//! name into a C string for each record, boxes each opaque and makes an event of each message. Everything that is not
//! done once a record (configuration, group membership, administration) stays with the `rdkafka` crate.
//!
//! Nothing here knows connectors, retries or configuration keys of the Java client.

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
