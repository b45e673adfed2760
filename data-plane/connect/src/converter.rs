//! Converters translate between the bytes in Kafka and the Connect data model.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use crate::config::ConfigMap;
use crate::data::{SchemaRef, Value};
use crate::error::Result;

/// Whether a converter handles keys, values or headers. Corresponds to the implicit key `converter.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "named as in Kafka Connect")]
pub enum ConverterRole {
    Key,
    Value,
    Header,
}

impl ConverterRole {
    /// `key`, `value` or `header`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
            Self::Header => "header",
        }
    }
}

/// A value and its schema. A tombstone has a null value and no schema.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(missing_docs, reason = "named as in Kafka Connect")]
pub struct SchemaAndValue {
    pub schema: Option<SchemaRef>,
    pub value: Value,
}

/// A header as stored in Kafka: its name and its bytes, or `None` for a null value.
pub type RawHeader = (Arc<str>, Option<Bytes>);

/// A future that runs a converter's pending requests to an external service. See [`Converter::lookup`].
pub type Lookup<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// Creates any installed converter from its class name, configuration and role. See [`Converter::create_delegates`].
pub type NewDelegate<'a> = &'a dyn Fn(&str, &ConfigMap, ConverterRole) -> Result<Box<dyn Converter>>;

/// Converts record keys or values. Each instance is used by a single task, so it may keep buffers and caches.
#[expect(clippy::wrong_self_convention, reason = "named as in Kafka Connect")]
pub trait Converter: Send + std::fmt::Debug {
    /// Serializes a value for Kafka. `None` is a null key or value. Called once per record, after transforms, so
    /// `topic` is the transformed topic.
    ///
    /// # Errors
    /// `Data` if the value cannot be represented in this format.
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>>;

    /// Deserializes bytes from Kafka. `None` is a null key or value. Strings and bytes in the result may be slices of
    /// `bytes`. Called once per record, before transforms.
    ///
    /// # Errors
    /// `Data` if the bytes cannot be deserialized.
    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue>;

    /// Like [`Converter::from_connect`], for converters that also write headers. `headers` holds the record's
    /// serialized headers, and the converter may add more. The runtime calls this method.
    ///
    /// # Errors
    /// See [`Converter::from_connect`].
    fn from_connect_with_headers(
        &mut self,
        topic: &str,
        _headers: &mut Vec<RawHeader>,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.from_connect(topic, schema, value)
    }

    /// Like [`Converter::to_connect`], for converters that also read headers. The runtime calls this method.
    ///
    /// # Errors
    /// See [`Converter::to_connect`].
    fn to_connect_with_headers(
        &mut self,
        topic: &str,
        _headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        self.to_connect(topic, bytes)
    }

    /// Fetches the data that earlier conversions needed from an external service, such as the schema for a schema ID.
    ///
    /// Conversions never block. A conversion that is missing data queues a request and fails with `Retriable`. The
    /// runtime then awaits the returned future and converts the record again. Before awaiting, the runtime may try the
    /// later records of the batch, so that their requests are sent together.
    ///
    /// Returns `None` if no request is queued, which means that the record itself caused the failure. The future may be
    /// dropped at any time; the queued requests are then kept.
    ///
    /// # Errors
    /// The future returns `Retriable` if the service is unavailable, which never counts as a bad record. Do not fail
    /// the future with a `Data` or `Config` error if you can store it and return it from the affected conversion.
    fn lookup(&mut self) -> Option<Lookup<'_>> {
        None
    }

    /// Creates the other converters that this one delegates to. The runtime calls this method once, after the
    /// constructor and before any conversion. Forward [`Converter::lookup`] to the delegates.
    ///
    /// # Errors
    /// `Config` if a delegate is not installed or rejects its configuration.
    fn create_delegates(&mut self, _new: NewDelegate<'_>) -> Result<()> {
        Ok(())
    }

    /// Whether each result depends only on the configuration and the call's arguments. The runtime may then divide a
    /// task's records among several instances, on different threads. Such a converter must have no lookups.
    fn is_stateless(&self) -> bool {
        false
    }
}

/// Converts header values. Like [`Converter`], but called once per header.
#[expect(clippy::wrong_self_convention, reason = "named as in Kafka Connect")]
pub trait HeaderConverter: Send + std::fmt::Debug {
    /// Serializes a header value for Kafka. `None` is a null value.
    ///
    /// # Errors
    /// `Data` if the value cannot be represented in this format.
    fn from_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>>;

    /// Deserializes a header value from Kafka.
    ///
    /// # Errors
    /// `Data` if the bytes cannot be deserialized.
    fn to_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue>;

    /// Like [`Converter::is_stateless`], but the results must not depend on the topic either. The runtime then converts
    /// repeated headers only once.
    fn is_stateless(&self) -> bool {
        false
    }
}

/// Creates a converter from its configuration, with the key prefix stripped.
pub type NewConverter = fn(&ConfigMap, ConverterRole) -> Result<Box<dyn Converter>>;
/// Creates a header converter from its configuration, with the key prefix stripped.
pub type NewHeaderConverter = fn(&ConfigMap) -> Result<Box<dyn HeaderConverter>>;
