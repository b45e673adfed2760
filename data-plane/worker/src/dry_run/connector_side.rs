//! Test records as a connector sees them (before serialization or after deserialization), in JsonConverter's notation.

use serde_json::{Value as Json, json};
use towpath_connect::{
    ConnectRecord, ConnectorError, Converter, ConverterRole, Headers, PluginKind, Result, SchemaAndValue,
    SchemaRef, Value,
};
use towpath_plugin_catalog::{Constructor, InstalledPlugins};

use super::record::{Record, show_headers};

pub(super) struct ConnectorSide {
    json: Box<dyn Converter>,
    /// The path of a record in the caller's input, such as `in.`, for error messages.
    path: &'static str,
}

impl ConnectorSide {
    pub(super) fn new(plugins: &InstalledPlugins, path: &'static str) -> Result<Self> {
        let found = plugins.find(
            PluginKind::Converter,
            "org.apache.kafka.connect.json.JsonConverter",
        );
        let Ok(Constructor::Converter(make)) = found.map(|plugin| &plugin.constructor) else {
            return Err(ConnectorError::config(
                "tests need a worker that has JsonConverter",
            ));
        };
        let config = [
            ("decimal.format", "NUMERIC"),
            ("replace.null.with.default", "false"),
        ];
        make(&config.into_iter().collect(), ConverterRole::Value).map(|json| Self { json, path })
    }

    pub(super) fn read(&mut self, record: &Record) -> Result<ConnectRecord> {
        if record.offset.is_some() {
            return Err(ConnectorError::config(
                "a source's record has no `offset` yet; leave it out",
            ));
        }

        let key = self.read_part("key", record.key_schema.as_ref(), &record.key)?;
        let value = self.read_part("value", record.value_schema.as_ref(), &record.value)?;
        let mut headers = Headers::new();
        for (name, written) in record.headers()? {
            headers.add(
                name.as_str(),
                None,
                self.read_part("headers", None, written)?.value,
            );
        }

        Ok(ConnectRecord {
            topic: record.topic.clone(),
            partition: record.partition,
            key_schema: key.schema,
            key: key.value,
            value_schema: value.schema,
            value: value.value,
            timestamp: record.timestamp,
            headers,
        })
    }

    pub(super) fn show(&mut self, record: ConnectRecord) -> Result<Json> {
        let key = self.envelope(record.key_schema.as_ref(), record.key)?;
        let value = self.envelope(record.value_schema.as_ref(), record.value)?;
        let headers = record.headers.iter().map(|header| {
            let envelope = self.envelope(header.schema.as_ref(), header.value.clone())?;
            Ok((header.key.to_string(), envelope["payload"].clone()))
        });
        let headers = show_headers(headers.collect::<Result<_>>()?);
        Ok(json!({
            "topic": record.topic,
            "partition": record.partition,
            "timestamp": record.timestamp,
            "key": key["payload"],
            "key_schema": key["schema"],
            "value": value["payload"],
            "value_schema": value["schema"],
            "headers": headers,
        }))
    }

    fn read_part(&mut self, part: &str, schema: Option<&Json>, payload: &Json) -> Result<SchemaAndValue> {
        let envelope = json!({"schema": schema, "payload": payload}).to_string();
        let read = self.json.to_connect("", Some(&envelope.into()));
        read.map_err(|cause| {
            ConnectorError::config(format!("`{}{part}` cannot be read", self.path)).with_source(cause)
        })
    }

    fn envelope(&mut self, schema: Option<&SchemaRef>, value: Value) -> Result<Json> {
        let value = if schema.is_some() {
            value
        } else {
            without_logical_types(value)
        };
        let Some(bytes) = self.json.from_connect("", schema, &value)? else {
            return Ok(Json::Null);
        };
        serde_json::from_slice(&bytes)
            .map_err(|cause| ConnectorError::data("the result cannot be shown").with_source(cause))
    }
}

/// Converts timestamps and decimals to plain values, because JsonConverter cannot write them without a schema.
fn without_logical_types(value: Value) -> Value {
    match value {
        Value::Instant(millis) => Value::Int64(millis),
        Value::Decimal(decimal) => Value::string(decimal.to_string()),
        Value::Array(items) => Value::Array(items.into_iter().map(without_logical_types).collect()),
        Value::Map(map) => Value::Map(
            map.into_iter()
                .map(|(key, value)| (key, without_logical_types(value)))
                .collect(),
        ),
        other => other,
    }
}
