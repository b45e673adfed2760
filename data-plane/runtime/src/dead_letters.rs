//! The dead letter queue (DLQ): a topic for records that could not be processed. A sink's dead letters hold the
//! consumed bytes, and a source's hold the key and value as JSON with schemas. Headers describe the error and where it
//! occurred.

use std::fmt::Write;
use std::sync::Arc;

use bytes::Bytes;
use towpath_config::secrets::masked;
use towpath_connect::data::java_text;
use towpath_connect::error::Chain;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Converter, ConverterRole, OriginalRecord, PluginKind, Result,
    Schema, SchemaRef, Topic, Type, Value,
};
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients, NewTopic, OutgoingRecord, RawHeader};
use towpath_plugin_catalog::{Constructor, InstalledPlugins, PluginException};
use tracing::{info, warn};

use crate::diagnostics::RecordSource;
use crate::errors::RecordFailure;
use crate::unit::TaskStart;

/// Kafka Connect's default replication factor for the DLQ topic.
const DEFAULT_REPLICATION: i32 = 3;
const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
/// The size limit of the stack trace header, large enough for the chain of causes.
const MAX_TRACE_BYTES: usize = 8_000;

/// The DLQ topic of a task.
#[derive(Debug)]
pub(crate) struct DeadLetterTopic {
    topic: Topic,
    /// `errors.deadletterqueue.topic.replication.factor`, or `None` if it is not set.
    replication_factor: Option<i32>,
    has_context: bool,
    connector: Arc<str>,
    task: u32,
}

impl DeadLetterTopic {
    /// Returns the DLQ topic of a starting task, creating it if necessary, or `None` if none is configured.
    ///
    /// # Errors
    /// `Retriable` while no broker responds. Other errors when the topic cannot be created.
    pub(crate) async fn open(start: &TaskStart, clients: &dyn KafkaClients) -> Result<Option<Self>> {
        let Some(topic) = Self::for_task(start) else {
            return Ok(None);
        };
        topic.ensure(clients, &start.owner("admin.override.")).await?;
        Ok(Some(topic))
    }

    pub(crate) fn is_configured(config: &ConfigMap) -> bool {
        setting(config, "topic.name").is_some()
    }

    fn for_task(start: &TaskStart) -> Option<Self> {
        let text = |key: &str| setting(&start.config, key);
        Some(Self {
            topic: text("topic.name")?.into(),
            replication_factor: text("topic.replication.factor").and_then(|text| text.parse().ok()),
            has_context: text("context.headers.enable").is_none_or(|text| text.eq_ignore_ascii_case("true")),
            connector: Arc::clone(&start.connector),
            task: start.number,
        })
    }

    async fn ensure(&self, clients: &dyn KafkaClients, admin: &ClientOwner) -> Result<()> {
        let topic = |replication_factor| NewTopic {
            name: self.topic.to_string(),
            partitions: 1,
            replication_factor,
            configs: ConfigMap::new(),
        };

        let wanted = self.replication_factor.unwrap_or(DEFAULT_REPLICATION);
        let mut created = clients.create_topic(admin, &topic(wanted)).await;
        if let Err(ClientError::Fatal(reason)) = &created
            && self.replication_factor.is_none()
        {
            warn!(topic = %self.topic, reason, "the dead letter topic cannot have {DEFAULT_REPLICATION} replicas; creating it with the broker's default");
            created = clients.create_topic(admin, &topic(-1)).await;
        }

        match created {
            Ok(true) => info!(topic = %self.topic, "dead letter topic created"),
            Ok(false) => {}
            Err(error) => {
                let cause = crate::unit::client_error(error);
                let what = format!(
                    "Could not initialize dead letter queue with topic={}; create it, or change \
                     `errors.deadletterqueue.topic.replication.factor`",
                    self.topic
                );
                return Err(ConnectorError::new(cause.kind(), what).with_source(cause));
            }
        }
        Ok(())
    }

    /// Builds the dead letter for a record that a sink consumed.
    pub(crate) fn sink_record(
        &self,
        original: &OriginalRecord,
        failure: &RecordFailure<'_>,
    ) -> OutgoingRecord {
        let mut headers = original.headers.clone();
        if self.has_context {
            headers.extend(self.context(failure));
        }
        OutgoingRecord {
            topic: Arc::clone(&self.topic),
            partition: None,
            key: original.key.clone(),
            owns_value: false,
            value: original.value.clone(),
            timestamp: original.timestamp,
            headers: headers.into(),
            token: 0,
        }
    }

    /// Builds the dead letter for a source record. The source partition and offset are always added as headers, because
    /// nothing else identifies the record.
    pub(crate) fn source_record(&self, bytes: JsonBytes, failure: &RecordFailure<'_>) -> OutgoingRecord {
        let mut headers = Vec::new();
        if let RecordSource::Source {
            partition, offset, ..
        } = &failure.origin
        {
            let json = |map| Some(Bytes::from(crate::errors::json(map)));
            headers.push((
                "__connect.errors.source.partition".into(),
                json(partition.as_deref()),
            ));
            headers.push(("__connect.errors.source.offset".into(), json(offset.as_ref())));
        }

        if self.has_context {
            headers.extend(self.context(failure));
        }

        OutgoingRecord {
            topic: Arc::clone(&self.topic),
            partition: None,
            key: bytes.key,
            owns_value: false,
            value: bytes.value,
            timestamp: bytes.timestamp,
            headers: headers.into(),
            token: 0,
        }
    }

    /// Returns Kafka Connect's `__connect.errors.*` headers, in the same order as Kafka Connect.
    fn context(&self, failure: &RecordFailure<'_>) -> Vec<RawHeader> {
        let header = |name: &str, text: String| {
            let name: Arc<str> = format!("__connect.errors.{name}").into();
            (name, Some(Bytes::from(text)))
        };

        let mut headers = match &failure.origin {
            RecordSource::Sink(place) => vec![
                header("topic", place.topic.to_string()),
                header("partition", place.partition.to_string()),
                header("offset", place.offset.to_string()),
            ],
            RecordSource::Source { topic, .. } => {
                let topic = topic.iter().map(|topic| header("topic", topic.to_string()));
                topic.collect()
            }
        };
        headers.extend([
            header("connector.name", self.connector.to_string()),
            header("task.id", self.task.to_string()),
            header("stage", failure.stage.name().to_owned()),
            header("class.name", failure.class.to_owned()),
        ]);

        let error = failure.error;
        let (class, message, trace) = match PluginException::find_in(error) {
            Some(thrown) => (
                &*thrown.class,
                thrown.message.as_deref(),
                masked(&thrown.stack).into_owned(),
            ),
            None => (
                error.kind().java_class(),
                Some(error.message()),
                crate::errors::trace::from_error(error),
            ),
        };

        let message = message.map(|text| Bytes::from(masked(text).into_owned()));
        headers.extend([
            header("exception.class.name", class.to_owned()),
            ("__connect.errors.exception.message".into(), message),
            header("exception.stacktrace", truncated(trace)),
        ]);
        headers
    }
}

fn setting<'c>(config: &'c ConfigMap, key: &str) -> Option<&'c str> {
    let value = config.get(&format!("errors.deadletterqueue.{key}"));
    value.map(str::trim).filter(|text| !text.is_empty())
}

fn truncated(mut trace: String) -> String {
    let mut end = trace.len().min(MAX_TRACE_BYTES);
    while !trace.is_char_boundary(end) {
        end -= 1;
    }
    trace.truncate(end);
    trace
}

/// Key and value of a source's record, each as JSON with its schema.
#[derive(Debug, Default)]
pub(crate) struct JsonBytes {
    key: Option<Bytes>,
    value: Option<Bytes>,
    timestamp: Option<i64>,
}

/// Serializes source records as JSON for the DLQ, since the connector's own converters may have failed on them.
#[derive(Debug)]
pub(crate) struct JsonForm {
    converter: Box<dyn Converter>,
}

impl JsonForm {
    /// Creates the serializer. Fails if this build has no JSON converter.
    pub(crate) fn new(plugins: &InstalledPlugins) -> Result<Self> {
        let missing = || {
            ConnectorError::config("dead letters of sources need the JSON converter, which is not installed")
        };
        let plugin = plugins
            .find(PluginKind::Converter, JSON_CONVERTER)
            .map_err(|cause| missing().with_source(cause))?;
        let Constructor::Converter(make) = &plugin.constructor else {
            return Err(missing());
        };
        let converter = make(&ConfigMap::new(), ConverterRole::Value)?;
        Ok(Self { converter })
    }

    /// Serializes the record as it was polled.
    pub(crate) fn serialize(&mut self, record: &ConnectRecord) -> JsonBytes {
        JsonBytes {
            key: self.json(record.key_schema.as_ref(), &record.key),
            value: self.json(record.value_schema.as_ref(), &record.value),
            timestamp: record.timestamp.filter(|timestamp| *timestamp >= 0),
        }
    }

    fn json(&mut self, schema: Option<&SchemaRef>, value: &Value) -> Option<Bytes> {
        if schema.is_none() && value.is_null() {
            return None;
        }
        let written = self.converter.from_connect("", schema, value);
        written.unwrap_or_else(|error| {
            // Serialization failed, perhaps because the value does not match its schema. Write the value as text.
            let mut text = java_text::to_string(value);
            let _ok = write!(text, " (no JSON: {})", Chain(&error));
            let schema = Schema::required(Type::String);
            let text = self
                .converter
                .from_connect("", Some(&schema), &Value::string(text));
            text.unwrap_or_default()
        })
    }
}
