//! Schemaless records as JSON, for hosts that do not implement the binary format.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::Serialize;
use serde_json::Value as Json;
use towpath_connect::data::logical;
use towpath_connect::{
    ConnectRecord, ConnectorError, Map, OffsetMap, Result, SchemaRef, SinkRecord, SourceRecord, Type, Value,
};

use super::number;
use crate::messages::PlainRecord;

/// Converts JSON source records. Caches the last source partition, so that its records share one allocation.
#[derive(Debug, Default)]
pub(crate) struct PlainRecords {
    partition: Option<Arc<OffsetMap>>,
}

impl PlainRecords {
    pub(crate) fn record(&mut self, plain: PlainRecord) -> Result<SourceRecord> {
        if self.partition.as_deref() != plain.source_partition.as_ref() {
            self.partition = plain.source_partition.map(Arc::new);
        }
        let mut record = ConnectRecord::of_value(plain.topic.into(), None, value("value", plain.value)?);
        record.key = value("key", plain.key)?;
        record.timestamp = plain.timestamp;
        Ok(SourceRecord {
            record,
            source_partition: self.partition.clone(),
            source_offset: plain.source_offset,
        })
    }
}

/// Converts JSON to a value without a schema. `path` names it in errors.
pub(super) fn value(path: &str, json: Json) -> Result<Value> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Boolean(flag),
        Json::Number(number) => schemaless_number(&number).ok_or_else(|| {
            ConnectorError::data(format!(
                "the plugin returned a number in `{path}` that fits neither a 64-bit integer nor a double; return it \
                 as a string"
            ))
        })?,
        Json::String(text) => Value::string(text),
        Json::Array(elements) => {
            let elements = elements.into_iter().map(|element| value(path, element));
            Value::Array(elements.collect::<Result<_>>()?)
        }
        Json::Object(members) => {
            let entry = |(name, member)| Ok((Value::string(name), value(path, member)?));
            Value::Map(members.into_iter().map(entry).collect::<Result<Map>>()?)
        }
    })
}

/// Returns `None` if the number overflows a double, or is an integer that would lose digits as one.
fn schemaless_number(json: &serde_json::Number) -> Option<Value> {
    if let Some(integer) = json.as_i64() {
        return Some(Value::Int64(integer));
    }
    let text = json.as_str();
    let double = json.as_f64()?;
    // JavaScript prints a double below 1e21 as an integer.
    let fits = !number::is_integer(text) || number::is_equal(text, &format!("{double:e}"));
    fits.then_some(Value::Float64(double))
}

/// A sink record as JSON.
#[derive(Serialize)]
pub(crate) struct PlainSinkRecord<'a> {
    topic: &'a str,
    original_topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    key: Json,
    value: Json,
    headers: Vec<(&'a str, Json)>,
}

/// Omits the record's contents, to keep them out of logs and errors.
impl std::fmt::Debug for PlainSinkRecord<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlainSinkRecord")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl<'a> PlainSinkRecord<'a> {
    pub(crate) fn new(sink: &'a SinkRecord) -> Result<Self> {
        let record = &sink.record;
        Ok(Self {
            topic: &record.topic,
            original_topic: sink.original_topic(),
            partition: sink.original_partition(),
            offset: sink.original_offset(),
            timestamp: record.timestamp,
            key: json(record.key_schema.as_ref(), &record.key)?,
            value: json(record.value_schema.as_ref(), &record.value)?,
            headers: headers(record)?,
        })
    }
}

pub(super) fn headers(record: &ConnectRecord) -> Result<Vec<(&str, Json)>> {
    let headers = record.headers.iter();
    headers
        .map(|header| Ok((&*header.key, json(header.schema.as_ref(), &header.value)?)))
        .collect()
}

/// Returns a value in the payload format of `JsonConverter`, with decimals as numbers and without defaults. Unlike the
/// converter, it also accepts decimals and timestamps that have no schema.
pub(super) fn json(schema: Option<&SchemaRef>, value: &Value) -> Result<Json> {
    let inner = schema.and_then(|schema| schema.value_schema());
    Ok(match value {
        Value::Null => Json::Null,
        Value::Int8(number) => (*number).into(),
        Value::Int16(number) => (*number).into(),
        Value::Int32(number) => (*number).into(),
        Value::Int64(number) => (*number).into(),
        Value::Float32(number) if number.is_finite() => (*number).into(),
        Value::Float64(number) if number.is_finite() => (*number).into(),
        Value::Float32(number) => non_finite_name(f64::from(*number)).into(),
        Value::Float64(number) => non_finite_name(*number).into(),
        Value::Boolean(flag) => (*flag).into(),
        Value::String(text) => (&**text).into(),
        Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes).into(),
        Value::Decimal(number) => {
            let parsed = number.to_string().parse();
            Json::Number(parsed.map_err(|_| ConnectorError::data("a decimal has no JSON form"))?)
        }
        Value::Instant(millis) => match schema.and_then(|schema| schema.name()) {
            Some(logical::DATE) => logical::date_to_days(*millis)?.into(),
            _ => (*millis).into(),
        },
        Value::Array(elements) => {
            let elements = elements.iter().map(|element| json(inner, element));
            Json::Array(elements.collect::<Result<_>>()?)
        }
        Value::Map(map) if is_object(schema, map) => {
            let members = map
                .iter()
                .map(|(key, value)| Ok((key.as_str().unwrap_or_default().to_owned(), json(inner, value)?)));
            Json::Object(members.collect::<Result<_>>()?)
        }
        Value::Map(map) => {
            let keys = schema.and_then(|schema| schema.key_schema());
            let pairs = map
                .iter()
                .map(|(key, value)| Ok(Json::Array(vec![json(keys, key)?, json(inner, value)?])));
            Json::Array(pairs.collect::<Result<_>>()?)
        }
        Value::Struct(parent) => {
            let fields = parent.schema().fields().iter().zip(parent.values());
            let members =
                fields.map(|(field, value)| Ok((field.name.to_string(), json(Some(&field.schema), value)?)));
            Json::Object(members.collect::<Result<_>>()?)
        }
    })
}

/// Whether a map is written as an object, rather than as a list of pairs.
pub(super) fn is_object(schema: Option<&SchemaRef>, map: &Map) -> bool {
    let keys = schema.and_then(|schema| schema.key_schema());
    keys.is_none_or(|keys| keys.kind() == Type::String) && map.iter().all(|(key, _)| key.as_str().is_some())
}

fn non_finite_name(number: f64) -> &'static str {
    if number.is_nan() {
        "NaN"
    } else if number > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    }
}
