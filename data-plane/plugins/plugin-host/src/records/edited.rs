//! Turns the JSON record that a transform returns back into Connect data.
//!
//! JSON loses types, so the result is compared with the record that was sent. Whatever is unchanged keeps its original
//! value, and the rest is read with the original schema, as amended by the transform's declarations. A schema is never
//! inferred from a value.

mod declared;
mod precision;
mod value;

use serde::Serialize;
use serde_json::Value as Json;
use towpath_builtins::transforms::SchemaCache;
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, Header, Headers, Result, SchemaRef, Value};
use towpath_connector_kit::change_events::{Placeholder, UNCHANGED};

use self::declared::Declared;
use self::precision::Precision;
use self::value::{Reader, Sent};
use super::plain;

/// The transform's setting that repeats a CDC source's setting of the same name.
const PLACEHOLDER: &str = "unavailable.value.placeholder";

/// The record that a transform or predicate receives.
#[derive(Serialize)]
pub(crate) struct PlainPartRecord<'a> {
    topic: &'a str,
    partition: Option<i32>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    key: Json,
    value: Json,
    headers: Vec<(&'a str, Json)>,
    precision: Json,
}

impl<'a> PlainPartRecord<'a> {
    pub(crate) fn new(record: &'a ConnectRecord, offset: Option<i64>) -> Result<Self> {
        Ok(Self {
            topic: &record.topic,
            partition: record.partition,
            offset,
            timestamp: record.timestamp,
            key: plain::json(record.key_schema.as_ref(), &record.key)?,
            value: plain::json(record.value_schema.as_ref(), &record.value)?,
            headers: plain::headers(record)?,
            precision: Precision::probes(),
        })
    }
}

/// Omits the record's contents, to keep them out of logs and errors.
impl std::fmt::Debug for PlainPartRecord<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlainPartRecord")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// The record that a transform returns, or null if it dropped the record.
pub(crate) struct EditedRecord(pub(crate) Json);

/// Omits the record's contents, to keep them out of logs and errors.
impl std::fmt::Debug for EditedRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EditedRecord")
    }
}

/// Reads the records of one transform instance.
#[derive(Debug)]
pub(crate) struct EditedRecords {
    key: Side,
    value: Side,
    placeholder: Option<Placeholder>,
}

/// The output schemas of either keys or values.
#[derive(Debug)]
struct Side {
    name: &'static str,
    declared: Declared,
    outputs: SchemaCache<SchemaRef>,
}

impl EditedRecords {
    /// Creates a reader from the transform's settings, and the `schemas` of its `started` message.
    pub(crate) fn new(config: &ConfigMap, schemas: &serde_json::Map<String, Json>) -> Result<Self> {
        let declared = Declared::parse(schemas)?;
        let side = |name| Side {
            name,
            declared: declared.clone(),
            outputs: SchemaCache::new(),
        };
        Ok(Self {
            key: side("key"),
            value: side("value"),
            placeholder: Placeholder::from_setting(config.get(PLACEHOLDER).unwrap_or(UNCHANGED).trim()),
        })
    }

    /// Returns `sent` with the transform's changes, or `None` if the transform dropped it.
    pub(crate) fn read(
        &mut self,
        sent: &ConnectRecord,
        edited: EditedRecord,
    ) -> Result<Option<ConnectRecord>> {
        let members = match edited.0 {
            Json::Null => return Ok(None),
            Json::Object(members) => members,
            _ => return Err(invalid("record", "an object or null")),
        };

        let precision = Precision::from_echo(members.get(precision::MEMBER));
        let reader = Reader::new(sent, precision, self.placeholder.as_ref());
        let mut record = sent.clone();
        // Amend the schemas even if the key or value is omitted, so that omitting it equals returning it unchanged.
        (record.key_schema, record.key) = self.key.read(&reader, Sent::key(sent), members.get("key"))?;
        (record.value_schema, record.value) =
            self.value
                .read(&reader, Sent::value(sent), members.get("value"))?;

        for (name, json) in &members {
            match name.as_str() {
                "key" | "value" | "offset" | precision::MEMBER => {}
                "topic" => record.topic = json.as_str().ok_or_else(|| invalid(name, "a string"))?.into(),
                "partition" => record.partition = optional_integer(name, json)?,
                "timestamp" => record.timestamp = optional_integer(name, json)?,
                "headers" => record.headers = headers(&reader, &sent.headers, json)?,
                _ => {
                    return Err(ConnectorError::config(format!(
                        "the transform returned a record with the unknown member `{name}`; return an object with \
                         `topic`, `partition`, `timestamp`, `key`, `value` and `headers`"
                    )));
                }
            }
        }
        Ok(Some(record))
    }
}

impl Side {
    fn read(
        &mut self,
        reader: &Reader<'_>,
        sent: Sent<'_>,
        json: Option<&Json>,
    ) -> Result<(Option<SchemaRef>, Value)> {
        let Some(json) = json else {
            return self.read(reader, sent, Some(&plain::json(sent.schema, sent.value)?));
        };
        if json.is_null() {
            // Drop the schema of a new null, because JsonConverter writes a tombstone only without one.
            let schema = sent.schema.filter(|_| sent.value.is_null());
            return Ok((schema.cloned(), Value::Null));
        }

        let schema = match (self.declared.schema(self.name), sent.schema) {
            (Some(declared), _) => Some(declared),
            (None, Some(input)) => {
                let amend = |input: &SchemaRef| self.declared.amend(self.name, input);
                Some(self.outputs.get_or_make(input, amend)?)
            }
            (None, None) => None,
        };
        let value = reader.read(self.name, sent, schema, json)?;
        Ok((schema.cloned(), value))
    }
}

fn headers(reader: &Reader<'_>, sent: &Headers, json: &Json) -> Result<Headers> {
    let malformed = || invalid("headers", "a list of pairs of name and value");
    let mut unmatched: Vec<&Header> = sent.iter().collect();
    let mut headers = Headers::new();

    for pair in json.as_array().ok_or_else(malformed)? {
        let Some([Json::String(name), json]) = pair.as_array().map(Vec::as_slice) else {
            return Err(malformed());
        };
        let is_named = |header: &&Header| *header.key == **name;
        let is_unchanged =
            |header: &&Header| is_named(header) && reader.is_unchanged(Sent::header(header), json);
        if let Some(index) = unmatched.iter().position(is_unchanged) {
            let header = unmatched.remove(index);
            headers.add(name.as_str(), header.schema.clone(), header.value.clone());
            continue;
        }

        // A header's schema is usually inferred from its value, so keep it only if the new value fits.
        let original = sent
            .iter()
            .find(is_named)
            .map_or(Sent::new(None, None), Sent::header);
        let path = format!("header.{name}");
        match reader.read(&path, original, original.schema, json) {
            Ok(value) => headers.add(name.as_str(), original.schema.cloned(), value),
            Err(_) => headers.add(name.as_str(), None, reader.read(&path, original, None, json)?),
        }
    }
    Ok(headers)
}

fn optional_integer<T: TryFrom<i64>>(name: &str, json: &Json) -> Result<Option<T>> {
    if json.is_null() {
        return Ok(None);
    }
    let number = json.as_i64().and_then(|number| T::try_from(number).ok());
    number
        .map(Some)
        .ok_or_else(|| invalid(name, "an integer or null"))
}

fn invalid(member: &str, expected: &str) -> ConnectorError {
    ConnectorError::data(format!("the transform must return {expected} as `{member}`"))
}

#[cfg(test)]
mod tests;
