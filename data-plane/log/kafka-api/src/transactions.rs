//! The Kafka client types that exactly-once source tasks use.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::ConfigMap;

use super::{ClientError, OutgoingRecord, RawHeader, RecordProducer};

/// The transactional producer of one task, with its own connection. All records sent between `begin` and `commit`
/// become visible atomically.
#[async_trait]
pub trait TransactionalProducer: RecordProducer {
    /// Looks up the topics of records that are about to be sent, so that the lookup does not count towards the
    /// transaction timeout. Cancel-safe.
    ///
    /// # Errors
    /// `RestartTask` when a topic needs a producer with other settings.
    async fn prepare(&mut self, _records: &[OutgoingRecord]) -> Result<(), ClientError> {
        Ok(())
    }

    /// Begins a transaction. Must be called before sending.
    ///
    /// # Errors
    /// `RestartTask` when another producer has taken over the transactional id.
    async fn begin(&mut self) -> Result<(), ClientError>;

    /// Checks that the transaction can still be committed. `waited` is how long the caller has waited for its delivery
    /// reports, some of which may never arrive if it cannot be committed.
    ///
    /// # Errors
    /// The same as `commit`.
    fn check_open(&mut self, waited: Duration) -> Result<(), ClientError>;

    /// Commits the transaction. The caller must first drain the delivery reports of all its records and check that none
    /// failed. Waits while the brokers are unavailable. If the future is dropped, the transaction's outcome is unknown.
    ///
    /// # Errors
    /// `RestartTask` or `TransactionExpired` when nothing was committed and this producer is no longer usable. `Fatal` when
    /// the transaction cannot be committed.
    async fn commit(&mut self) -> Result<(), ClientError>;

    /// Aborts the transaction and discards outstanding delivery reports.
    ///
    /// # Errors
    /// The same as `commit`.
    async fn abort(&mut self) -> Result<(), ClientError>;
}

/// A topic to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// The number of partitions, or -1 for the broker's default.
    pub partitions: i32,
    /// The replication factor, or -1 for the broker's default.
    pub replication_factor: i32,
    /// The topic-level configuration, with Kafka's key names.
    pub configs: ConfigMap,
}

/// The newest record of each key; `None` for a tombstone that Kafka has not compacted away yet.
pub type CompactedTopic = HashMap<Bytes, Option<CompactedRecord>>;

/// The latest value and headers of a key in a compacted topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactedRecord {
    pub value: Bytes,
    pub headers: Vec<RawHeader>,
}
