//! Single message transforms (SMTs) and predicates, which operate on one record at a time.

use crate::config::ConfigMap;
use crate::data::Value;
use crate::error::Result;
use crate::record::{ConnectRecord, Topic};

/// Tells a transform whether it is processing a source record or a sink record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOrigin {
    /// A source record, to be written to Kafka.
    Source,
    /// A sink record, consumed from Kafka.
    Sink {
        /// The record's offset in its Kafka partition.
        offset: i64,
    },
}

/// Modifies or drops records. Each instance is used by a single task and is called once per record, in order, so it may
/// keep caches and state.
#[doc(alias = "Transformation")]
pub trait Transform: Send + std::fmt::Debug {
    /// Returns the transformed record, or `None` to drop it.
    ///
    /// # Errors
    /// `Data` if this record cannot be transformed.
    fn apply(&mut self, record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>>;

    /// Like [`Transform::apply`], but modifies the record in place, which avoids the cost of moving it. Returns false
    /// to drop the record. The runtime calls this method.
    ///
    /// # Errors
    /// See [`Transform::apply`]. After an error, the contents of the record are unspecified.
    fn apply_in_place(&mut self, record: &mut ConnectRecord, origin: RecordOrigin) -> Result<bool> {
        let nothing = ConnectRecord::of_value(Topic::clone(&record.topic), None, Value::Null);
        let changed = self.apply(std::mem::replace(record, nothing), origin)?;
        let is_kept = changed.is_some();
        if let Some(changed) = changed {
            *record = changed;
        }
        Ok(is_kept)
    }

    /// Whether each result depends only on the configuration and the call's arguments. The runtime may then divide a
    /// task's records among several instances, on different threads.
    fn is_stateless(&self) -> bool {
        false
    }
}

/// Decides whether a transform is applied to a record.
pub trait Predicate: Send + std::fmt::Debug {
    /// Whether the record matches the predicate.
    ///
    /// # Errors
    /// `Data` if the predicate cannot be evaluated for this record.
    fn test(&mut self, record: &ConnectRecord) -> Result<bool>;

    /// See [`Transform::is_stateless`].
    fn is_stateless(&self) -> bool {
        false
    }
}

/// Creates a transform from its configuration, with the key prefix stripped.
pub type NewTransform = fn(&ConfigMap) -> Result<Box<dyn Transform>>;
/// Creates a predicate from its configuration, with the key prefix stripped.
pub type NewPredicate = fn(&ConfigMap) -> Result<Box<dyn Predicate>>;
