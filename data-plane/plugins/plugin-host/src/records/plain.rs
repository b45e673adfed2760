//! Schemaless records as JSON, for hosts that do not implement the binary format.

use std::sync::Arc;

use serde::Serialize;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{
    ConnectRecord, ConnectorError, Converter, ConverterRole, Map, OffsetMap, Result, SchemaRef, SinkRecord,
    SourceRecord, Value,
};

use crate::messages::PlainRecord;

/// Converts JSON source records. Caches the last source partition, so that its records share one allocation.
#[derive(Debug, Default)]
pub(crate) struct PlainRecords {
    partition: Option<Arc<OffsetMap>>,
}

impl PlainRecords {
    pub(crate) fn record(&mut self, plain: PlainRecord) -> SourceRecord {
        if self.partition.as_deref() != plain.source_partition.as_ref() {
            self.partition = plain.source_partition.map(Arc::new);
        }
        let mut record = ConnectRecord::of_value(plain.topic.into(), None, value(plain.value));
        record.key = value(plain.key);
        record.timestamp = plain.timestamp;
        SourceRecord {
            record,
            source_partition: self.partition.clone(),
            source_offset: plain.source_offset,
        }
    }
}

/// Converts JSON the way `JsonConverter` does without a schema.
fn value(json: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Boolean(flag),
        Json::Number(number) => match number.as_i64() {
            Some(number) => Value::Int64(number),
            None => Value::Float64(number.as_f64().unwrap_or(f64::NAN)),
        },
        Json::String(text) => Value::string(text),
        Json::Array(elements) => Value::Array(elements.into_iter().map(value).collect()),
        Json::Object(members) => {
            let members = members.into_iter();
            let entry = |(name, member)| (Value::string(name), value(member));
            Value::Map(members.map(entry).collect::<Map>())
        }
    }
}

/// A sink record as JSON.
#[derive(Serialize)]
pub(crate) struct PlainSinkRecord<'a> {
    topic: &'a str,
    original_topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    key: serde_json::Value,
    value: serde_json::Value,
    headers: Vec<(&'a str, serde_json::Value)>,
}

/// Omits the record's contents, to keep them out of logs and errors.
impl std::fmt::Debug for PlainSinkRecord<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlainSinkRecord")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// Writes values as `JsonConverter` does without schemas.
pub(crate) struct PlainWriter(Box<JsonConverter>);

impl PlainWriter {
    pub(crate) fn new() -> Result<Self> {
        let config = [
            ("schemas.enable", "false"),
            ("decimal.format", "NUMERIC"),
            ("replace.null.with.default", "false"),
        ];
        let converter = JsonConverter::new(&config.into_iter().collect(), ConverterRole::Value)?;
        Ok(Self(Box::new(converter)))
    }

    pub(crate) fn record<'a>(&mut self, sink: &'a SinkRecord) -> Result<PlainSinkRecord<'a>> {
        let record = &sink.record;
        let mut json = |schema: Option<&SchemaRef>, value: &Value| {
            let Some(text) = self.0.from_connect(&record.topic, schema, value)? else {
                return Ok(serde_json::Value::Null);
            };
            serde_json::from_slice(&text).map_err(|cause| {
                let topic = sink.original_topic();
                let offset = sink.original_offset();
                let what = format!("the record at offset {offset} of topic \"{topic}\" has no JSON form");
                ConnectorError::data(what).with_source(cause)
            })
        };

        let mut headers = Vec::new();
        for header in record.headers.iter() {
            headers.push((&*header.key, json(header.schema.as_ref(), &header.value)?));
        }
        Ok(PlainSinkRecord {
            topic: &record.topic,
            original_topic: sink.original_topic(),
            partition: sink.original_partition(),
            offset: sink.original_offset(),
            timestamp: record.timestamp,
            key: json(record.key_schema.as_ref(), &record.key)?,
            value: json(record.value_schema.as_ref(), &record.value)?,
            headers,
        })
    }
}
