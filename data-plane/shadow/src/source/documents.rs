//! Parses the records of both runtimes into one form, without the fields that differ between any two runs.
//!
//! JSON is parsed as it stands, so that Towpath's converter cannot hide its own differences. Other formats are read
//! with the connector's converter.

use std::hash::{BuildHasher, Hash};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{Converter, ConverterRole, RawHeader, Result, TimestampType, Topic};
use towpath_kafka_api::{ConsumedRecord, OutgoingRecord};
use towpath_runtime::blocking::Caller;
use towpath_runtime::pipeline::Plugins;

use super::debezium::{self, Debezium, Exemption};
use crate::plan::Plan;

/// A timestamp this close to the time of sending may be that time, and so differ between two runs.
const RECENT_MS: u64 = 600_000;
/// The memory of a document besides its parts, with its entries in the matcher's indexes.
const DOCUMENT_OVERHEAD_BYTES: usize = 1_024;
/// The memory of parsed JSON for each byte of its text.
const PARSED_BYTES_PER_BYTE: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Document {
    pub(super) topic: Topic,
    /// The partition of a record in Kafka, or the one that a shadow's record asks for.
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    /// The shadow's task.
    pub(super) task: u32,
    /// The timestamp, unless it may be the time of sending.
    pub(super) timestamp: Option<i64>,
    pub(super) sent_at_ms: Option<i64>,
    pub(super) changed_at_ms: Option<i64>,
    pub(super) key: Part,
    pub(super) value: Part,
    pub(super) headers: Vec<RawHeader>,
    /// The digest of a change event's operation and log position.
    pub(super) position: Option<u64>,
}

/// A key or a value.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    pub(super) bytes: Option<Bytes>,
    /// The schema in `JsonConverter`'s notation, which is parsed only if it differs.
    pub(super) schema: Option<Bytes>,
    /// The ID in the prefix of a schema registry's format.
    pub(super) schema_id: Option<i32>,
    pub(super) payload: Json,
    /// Whether fields were removed from `payload`, so that `bytes` cannot be compared.
    pub(super) is_partial: bool,
    size: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

impl Document {
    pub(super) fn new(topic: Topic, key: Part, value: Part) -> Self {
        Self {
            topic,
            position: debezium::position(&value.payload).map(digest),
            changed_at_ms: debezium::changed_at_ms(&value.payload),
            key,
            value,
            ..Self::default()
        }
    }

    /// Estimates the memory of the document.
    pub(super) fn size(&self) -> usize {
        DOCUMENT_OVERHEAD_BYTES + self.key.size + self.value.size
    }
}

impl Part {
    /// Returns `None` unless the bytes are JSON, with or without a schema.
    pub(super) fn from_json(bytes: &Bytes) -> Option<Self> {
        let (schema, payload) = match serde_json::from_slice::<Envelope<'_>>(bytes) {
            Ok(envelope) => {
                let schema = bytes.slice_ref(envelope.schema.get().as_bytes());
                (Some(schema), envelope.payload.get().as_bytes())
            }
            Err(_) => (None, &bytes[..]),
        };
        Some(Self {
            bytes: Some(bytes.clone()),
            schema,
            payload: serde_json::from_slice(payload).ok()?,
            size: bytes.len() + payload.len() * PARSED_BYTES_PER_BYTE,
            ..Self::default()
        })
    }

    fn from_text(bytes: &Bytes) -> Self {
        Self {
            bytes: Some(bytes.clone()),
            payload: text_of(bytes).into(),
            size: bytes.len() * 2,
            ..Self::default()
        }
    }
}

/// Returns bytes as text, with escapes if they are not UTF-8.
pub(super) fn text_of(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

pub(super) fn digest(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

pub(super) struct Parser<'a> {
    caller: &'a Caller,
    key: Box<dyn Converter>,
    value: Box<dyn Converter>,
    json: JsonConverter,
    debezium: Option<Debezium>,
    /// The paths that are removed, such as `value.after.loaded_at`.
    ignored: Vec<String>,
    snapshot_records: u64,
    foreign_records: u64,
}

impl<'a> Parser<'a> {
    pub(super) fn new(plan: &Plan, plugins: &Plugins, caller: &'a Caller) -> Result<Self> {
        let config = &plan.original.config;
        let json = [
            ("decimal.format", "NUMERIC"),
            ("replace.null.with.default", "false"),
        ];
        // `InsertField` copies the record's timestamp, which is usually the time of sending.
        let is_stamp = |key: &str| key.starts_with("transforms.") && key.ends_with(".timestamp.field");
        let stamps = config.iter().filter(|(key, _)| is_stamp(key));
        let stamps = stamps
            .filter_map(|(_, field)| Some(format!("value.{}", field?.trim().trim_end_matches(['!', '?']))));

        Ok(Self {
            caller,
            key: plugins.converter(config, ConverterRole::Key)?.1,
            value: plugins.converter(config, ConverterRole::Value)?.1,
            json: JsonConverter::new(&json.into_iter().collect(), ConverterRole::Value)?,
            debezium: Debezium::from_config(plugins.set.connector(config)?.class, config),
            ignored: plan.ignored.iter().cloned().chain(stamps).collect(),
            snapshot_records: 0,
            foreign_records: 0,
        })
    }

    /// Parses a record of the shadow. Returns `None` if it is not compared.
    pub(super) fn parse_sent(
        &mut self,
        record: OutgoingRecord,
        task: u32,
        at_ms: i64,
    ) -> Result<Option<Document>> {
        let parsed = self.parse(record.topic, [record.key, record.value], &record.headers)?;
        Ok(parsed.ok().map(|document| Document {
            partition: record.partition,
            task,
            timestamp: record
                .timestamp
                .filter(|timestamp| timestamp.abs_diff(at_ms) > RECENT_MS),
            sent_at_ms: Some(at_ms),
            ..document
        }))
    }

    /// Parses a record of Kafka Connect. Returns `None` if it is not compared.
    pub(super) fn parse_consumed(&mut self, record: ConsumedRecord) -> Result<Option<Document>> {
        let parsed = self.parse(record.topic, [record.key, record.value], &record.headers)?;
        match parsed {
            Err(Exemption::Snapshot) => self.snapshot_records += 1,
            Err(Exemption::OtherConnector) => self.foreign_records += 1,
            Err(Exemption::Housekeeping) | Ok(_) => {}
        }

        let is_from_broker = record.timestamp_type == TimestampType::LogAppendTime;
        Ok(parsed.ok().map(|document| Document {
            partition: Some(record.partition),
            offset: Some(record.offset),
            timestamp: record.timestamp.filter(|_| !is_from_broker),
            sent_at_ms: record.timestamp,
            ..document
        }))
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let counts = [
            (self.snapshot_records, "of snapshots"),
            (self.foreign_records, "of other connectors"),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        counts
            .map(|(count, kind)| format!("{count} records {kind} were not compared"))
            .collect()
    }

    fn parse(
        &mut self,
        topic: Topic,
        [key, value]: [Option<Bytes>; 2],
        headers: &[RawHeader],
    ) -> Result<Result<Document, Exemption>> {
        let mut key = self.part(ConverterRole::Key, &topic, headers, key)?;
        let mut value = self.part(ConverterRole::Value, &topic, headers, value)?;
        let mut headers = headers.to_vec();

        if let Some(debezium) = &self.debezium {
            if let Some(exemption) = debezium.exemption(&topic, &key.payload, &value.payload, &headers) {
                return Ok(Err(exemption));
            }
            value.is_partial = debezium.remove_volatile(&mut value.payload);
            headers.retain(|(name, _)| !debezium.is_volatile(name));
        }

        for (prefix, part) in [("key.", &mut key), ("value.", &mut value)] {
            for path in self.ignored.iter().filter_map(|path| path.strip_prefix(prefix)) {
                part.is_partial |= remove(&mut part.payload, path);
            }
        }
        Ok(Ok(Document {
            headers,
            ..Document::new(topic, key, value)
        }))
    }

    fn part(
        &mut self,
        role: ConverterRole,
        topic: &str,
        headers: &[RawHeader],
        bytes: Option<Bytes>,
    ) -> Result<Part> {
        let Some(bytes) = bytes else {
            return Ok(Part::default());
        };
        if let Some(part) = Part::from_json(&bytes) {
            return Ok(part);
        }

        let converter = if role == ConverterRole::Key {
            &mut self.key
        } else {
            &mut self.value
        };
        let read = loop {
            if let Ok(read) = converter.to_connect_with_headers(topic, headers, Some(&bytes)) {
                break read;
            }
            match converter.lookup() {
                Some(lookup) => self.caller.wait("the schema registry", lookup)?,
                None => return Ok(Part::from_text(&bytes)),
            }
        };

        let json = self.json.from_connect(topic, read.schema.as_ref(), &read.value);
        let Some(part) = json.ok().flatten().as_ref().and_then(Part::from_json) else {
            return Ok(Part::from_text(&bytes));
        };
        let id = bytes.strip_prefix(&[0]).and_then(|rest| rest.first_chunk());
        Ok(Part {
            schema_id: id.copied().map(i32::from_be_bytes),
            size: part.size + bytes.len(),
            bytes: Some(bytes),
            ..part
        })
    }
}

/// Removes a field by its path, in which a name may contain dots and an array is passed through. Returns whether the
/// field was there.
fn remove(json: &mut Json, path: &str) -> bool {
    match json {
        Json::Array(items) => items
            .iter_mut()
            .fold(false, |found, item| remove(item, path) | found),
        Json::Object(fields) => {
            let found = fields.shift_remove(path).is_some();
            fields.iter_mut().fold(found, |found, (name, field)| {
                let rest = path
                    .strip_prefix(name.as_str())
                    .and_then(|rest| rest.strip_prefix('.'));
                rest.is_some_and(|rest| remove(field, rest)) | found
            })
        }
        _ => false,
    }
}
