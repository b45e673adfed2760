//! Source and sink records. Each has two parts: a [`ConnectRecord`], which transforms may change, and a position in the
//! source or in Kafka, which they cannot change.

use std::fmt;
use std::sync::Arc;

use crate::data::{SchemaRef, Value, java_text, validate};
use crate::error::{ConnectorError, Result};
use crate::offset::OffsetMap;
use crate::report::{OriginalRecord, RecordReference};

/// A topic name, shared between records.
pub type Topic = Arc<str>;

/// A record header. Several headers may have the same key.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the parts of a header")]
pub struct Header {
    pub key: Arc<str>,
    pub schema: Option<SchemaRef>,
    pub value: Value,
}

/// The headers of a record, as an ordered multimap.
#[derive(Clone, Default)]
pub struct Headers {
    /// The headers. They are shared and copied on write, because a source often gives all of its records the same
    /// headers.
    headers: Option<Arc<Vec<Header>>>,
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Headers")
            .field("headers", &self.iter().as_slice())
            .finish()
    }
}

impl PartialEq for Headers {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Headers {
    /// Creates an empty collection without allocating.
    pub const fn new() -> Self {
        Self { headers: None }
    }

    /// Appends a header. Existing headers with the same key are kept.
    pub fn add(&mut self, key: impl Into<Arc<str>>, schema: Option<SchemaRef>, value: Value) {
        Arc::make_mut(self.headers.get_or_insert_default()).push(Header {
            key: key.into(),
            schema,
            value,
        });
    }

    /// Like [`Headers::add`], but first validates the value against the schema.
    ///
    /// # Errors
    /// `Data` if the value does not match the schema.
    pub fn add_checked(
        &mut self,
        key: impl Into<Arc<str>>,
        schema: Option<SchemaRef>,
        value: Value,
    ) -> Result<()> {
        if let Some(schema) = &schema {
            if value.is_null() && !schema.is_optional() {
                return Err(ConnectorError::data(format!(
                    "A null value requires an optional schema but was {schema}"
                )));
            }
            validate::value(schema, &value).map_err(|cause| {
                let text = java_text::to_string(&value);
                ConnectorError::data(format!(
                    "The value {text} is not compatible with the schema {schema}"
                ))
                .with_source(cause)
            })?;
        }
        self.add(key, schema, value);
        Ok(())
    }

    /// Returns the last header with this key.
    pub fn last_with_name(&self, key: &str) -> Option<&Header> {
        self.iter().rev().find(|header| header.key.as_ref() == key)
    }

    /// Removes every header with this key.
    pub fn remove(&mut self, key: &str) {
        if let Some(headers) = &mut self.headers {
            Arc::make_mut(headers).retain(|header| header.key.as_ref() != key);
        }
    }

    /// The headers in order.
    #[inline]
    pub fn iter(&self) -> std::slice::Iter<'_, Header> {
        self.headers.as_deref().map_or(&[][..], Vec::as_slice).iter()
    }

    /// Whether `other` and this collection share their storage, as unmodified clones do. Unlike `==`, this does not
    /// compare the headers.
    #[inline]
    pub fn is_shared_with(&self, other: &Self) -> bool {
        self.headers.as_ref().map(Arc::as_ptr) == other.headers.as_ref().map(Arc::as_ptr)
    }

    /// Whether there are no headers.
    pub fn is_empty(&self) -> bool {
        self.iter().len() == 0
    }
}

/// The part of a record that transforms may change.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the parts of a record, named as in Kafka Connect")]
pub struct ConnectRecord {
    pub topic: Topic,
    /// The partition, or `None` to let the partitioner choose.
    pub partition: Option<i32>,
    pub key_schema: Option<SchemaRef>,
    pub key: Value,
    pub value_schema: Option<SchemaRef>,
    pub value: Value,
    /// Milliseconds since the epoch, or `None` to use the time at which the record is sent.
    pub timestamp: Option<i64>,
    pub headers: Headers,
}

impl ConnectRecord {
    /// Creates a record with a value but no key, partition, timestamp or headers.
    pub fn of_value(topic: Topic, value_schema: Option<SchemaRef>, value: Value) -> Self {
        Self {
            topic,
            partition: None,
            key_schema: None,
            key: Value::Null,
            value_schema,
            value,
            timestamp: None,
            headers: Headers::new(),
        }
    }
}

/// A record read from an external system, to be written to Kafka.
#[derive(Clone, Debug)]
pub struct SourceRecord {
    /// The part that transforms may change.
    pub record: ConnectRecord,
    /// The source partition that the record came from, or `None` if the source does not track offsets. Share one `Arc`
    /// between all records of a partition, so that the offset tracker can compare pointers.
    pub source_partition: Option<Arc<OffsetMap>>,
    /// The offset from which to resume after this record. If `None`, no offset is stored.
    pub source_offset: Option<OffsetMap>,
}

/// Whether the timestamp of a consumed record was set by the producer or by the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub enum TimestampType {
    NoTimestampType,
    CreateTime,
    LogAppendTime,
}

/// The topic, partition and offset from which a record was consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct SinkPlace {
    pub topic: Topic,
    pub partition: i32,
    pub offset: i64,
    pub timestamp_type: TimestampType,
}

/// A record consumed from Kafka, to be written to an external system. Transforms cannot change its original topic,
/// partition or offset.
#[derive(Clone, Debug)]
pub struct SinkRecord {
    /// The part that transforms may change.
    pub record: ConnectRecord,
    place: SinkPlace,
    /// The raw Kafka record. Kept only if the connector has a dead letter topic.
    original: Option<Arc<OriginalRecord>>,
}

impl SinkRecord {
    /// Creates a sink record from an untransformed record. `record.topic` becomes the original topic.
    pub fn new(record: ConnectRecord, partition: i32, offset: i64, timestamp_type: TimestampType) -> Self {
        let place = SinkPlace {
            topic: Arc::clone(&record.topic),
            partition,
            offset,
            timestamp_type,
        };
        Self::at(place, record)
    }

    /// Creates a sink record from a transformed record and the position it was consumed from.
    pub fn at(place: SinkPlace, record: ConnectRecord) -> Self {
        Self {
            record,
            place,
            original: None,
        }
    }

    /// Attaches the raw Kafka record, so that it can be written to the dead letter topic.
    pub fn with_original(mut self, original: Arc<OriginalRecord>) -> Self {
        self.original = Some(original);
        self
    }

    /// Returns a handle for [`SinkTaskContext::report`](crate::SinkTaskContext::report) that stays valid after `put`
    /// returns.
    pub fn reference(&self) -> RecordReference {
        RecordReference::new(self.place.clone(), self.original.clone())
    }

    /// The topic, partition and offset that the record was consumed from.
    pub fn place(&self) -> &SinkPlace {
        &self.place
    }

    /// The topic that the record was consumed from, even if a transform changed `record.topic`.
    pub fn original_topic(&self) -> &Topic {
        &self.place.topic
    }

    /// The partition that the record was consumed from.
    pub fn original_partition(&self) -> i32 {
        self.place.partition
    }

    /// The record's offset in its original partition.
    pub fn original_offset(&self) -> i64 {
        self.place.offset
    }

    /// Whether the timestamp was set by the producer or by the broker.
    pub fn timestamp_type(&self) -> TimestampType {
        self.place.timestamp_type
    }
}

#[cfg(test)]
mod tests;
