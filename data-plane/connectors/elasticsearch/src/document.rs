//! Converts a record into a bulk entry: the action, document ID, version and body.

mod preview;
mod unchanged;

use std::hash::{BuildHasher, RandomState};

use towpath_connect::data::{Schema, Value};
use towpath_connect::{ConnectorError, Result, SinkRecord};
use towpath_connector_kit::RecreatedTopics;
use towpath_json::{Format, Text};
use towpath_search_client::names::MAX_ID_BYTES;

use crate::bulk::{Action, Entry, Sharing};
use crate::config::{Documents, IdWithoutKey, NullValues, Routing, WriteMethod};
use crate::naming::Target;
use crate::payload;

pub(crate) use unchanged::StoredDocuments;

const TIMESTAMP: &str = "@timestamp";

/// Serializes records as bulk entries according to the configuration.
#[derive(Debug)]
pub(crate) struct Writer {
    rules: Documents,
    hasher: RandomState,
    pub(crate) recreated: RecreatedTopics,
}

/// The reason a record cannot become a bulk entry.
#[derive(Debug)]
pub(crate) enum EntryError {
    /// The record cannot be converted.
    Invalid(ConnectorError),
    /// The record can be converted, but any search engine would reject the document.
    Malformed(ConnectorError),
}

impl From<ConnectorError> for EntryError {
    fn from(error: ConnectorError) -> Self {
        Self::Invalid(error)
    }
}

enum Id {
    /// The search engine generates the ID.
    Generated,
    /// Built from the record's topic, partition and offset, so it is unique.
    Place,
    /// Built from the record's key, which other records may share.
    Key(String),
}

impl Writer {
    pub(crate) fn new(rules: Documents) -> Self {
        Self {
            rules,
            hasher: RandomState::new(),
            recreated: RecreatedTopics::new("ids".to_owned()),
        }
    }

    /// Whether index mappings are derived from the schemas of this record's topic.
    pub(crate) fn uses_schema(&self, record: &SinkRecord) -> bool {
        let ignored = &self.rules.schema_ignored;
        !ignored.applies(&record.record.topic, record.original_topic())
    }

    fn has_key_ids(&self, topic: &str, original: &str) -> bool {
        !self.rules.key_ignored.applies(topic, original)
            || self.rules.id_without_key == IdWithoutKey::RecordKey
    }

    /// Whether the IDs of a topic's documents contain offsets.
    pub(crate) fn has_place_ids(&self, topic: &str) -> bool {
        !self.has_key_ids(topic, topic) && self.rules.id_without_key == IdWithoutKey::TopicPartitionOffset
    }

    /// Whether the position of a topic's record in Kafka decides which document of a key an index keeps.
    pub(crate) fn versions_by_offset(&self, topic: &str) -> bool {
        self.has_key_ids(topic, topic)
            && self.rules.write_method == WriteMethod::Insert
            && self.rules.version_header.is_none()
    }

    /// Whether the target has one document for the record's key, which later records change.
    pub(crate) fn keeps_by_key(&self, record: &SinkRecord, target: &Target) -> bool {
        !target.is_data_stream && self.has_key_ids(&record.record.topic, record.original_topic())
    }

    /// Whether the record is a tombstone that should be skipped.
    fn is_left_out(&self, record: &SinkRecord) -> Result<bool> {
        if !record.record.value.is_null() {
            return Ok(false);
        }
        match self.rules.null_values {
            NullValues::Ignore => Ok(true),
            // Skip a tombstone without a key, because there is no document to delete.
            NullValues::Delete => Ok(record.record.key.is_null()),
            NullValues::Fail => Err(ConnectorError::data(
                "the record has no value; set `behavior.on.null.values` to `delete` to delete the document of its key, or to `ignore`",
            )),
        }
    }

    /// Appends a record's action line and document to a bulk body. Returns `None` if there is nothing to write. `order`
    /// is the record's offset or time version.
    ///
    /// # Errors
    /// Fails if the record cannot become a document. The caller must truncate any partial output.
    pub(crate) fn append(
        &self,
        out: &mut Vec<u8>,
        (record, order): (&SinkRecord, i64),
        target: &Target,
        stored: &mut StoredDocuments,
    ) -> Result<Option<Entry>, EntryError> {
        if self.is_left_out(record)? {
            return Ok(None);
        }

        let id = self.id(record)?;
        let is_delete = record.record.value.is_null();
        self.check_acceptable(record, &id)?;

        let action = match (is_delete, target.is_data_stream, self.rules.write_method) {
            (true, _, _) => Action::Delete,
            (false, true, _) => Action::Create,
            (false, false, WriteMethod::Insert) => Action::Index,
            (false, false, WriteMethod::Upsert) => Action::Update,
        };
        let version = self.version(record, order, &id, target)?;
        let line = Line {
            action,
            id: &id,
            version,
        };

        let mut text = Text::from(std::mem::take(out));
        let mut written = self.action_line(&mut text, record, target, &line);
        let body_start = text.as_bytes().len();
        if written.is_ok() && !is_delete {
            written = self.body_line(&mut text, record, target, action);
        }
        *out = text.take();
        written?;
        if let Id::Key(key) = &id {
            self.restore_unchanged(out, body_start, record, (target, key), stored)?;
        }

        Ok(Some(Entry {
            action,
            sharing: self.sharing(&id, version, target),
        }))
    }

    fn sharing(&self, id: &Id, version: Option<i64>, target: &Target) -> Sharing {
        match id {
            Id::Place | Id::Generated => Sharing::Alone,
            Id::Key(_) if target.is_data_stream => Sharing::FirstOnly,
            Id::Key(key) if version.is_none() => Sharing::InTurn(self.hash(&target.name, key)),
            Id::Key(_) if self.rules.version_header.is_some() => Sharing::ByOwnVersion,
            Id::Key(key) => Sharing::ByOffset(self.hash(&target.name, key)),
        }
    }

    /// Rejects entries that would make the search engine fail the whole bulk request.
    fn check_acceptable(&self, record: &SinkRecord, id: &Id) -> Result<(), EntryError> {
        if matches!(id, Id::Key(key) if key.len() > MAX_ID_BYTES) {
            return Err(EntryError::Malformed(ConnectorError::data(format!(
                "the record's key is longer than {MAX_ID_BYTES} bytes, so it cannot be the document's id"
            ))));
        }
        let value = &record.record.value;
        let schema = record.record.value_schema.as_deref();
        if !value.is_null() && !self.format(record).is_object(schema, value) {
            return Err(EntryError::Malformed(ConnectorError::data(
                "the value is not a struct or a map with string keys, so it cannot be a document; check the converter and the transforms",
            )));
        }
        Ok(())
    }

    fn format(&self, record: &SinkRecord) -> Format {
        if self.uses_schema(record) {
            payload::mapped(self.rules.compact_maps)
        } else {
            payload::PLAIN
        }
    }

    fn hash(&self, index: &str, id: &str) -> u64 {
        self.hasher.hash_one((index, id))
    }

    fn id(&self, record: &SinkRecord) -> Result<Id> {
        let ignored = &self.rules.key_ignored;
        if !ignored.applies(&record.record.topic, record.original_topic()) {
            return key_text(&record.record.key).map(Id::Key);
        }
        match self.rules.id_without_key {
            // Deletes and upserts need a document ID.
            IdWithoutKey::Generated if record.record.value.is_null() => Ok(Id::Place),
            IdWithoutKey::Generated if self.rules.write_method == WriteMethod::Upsert => Ok(Id::Place),
            IdWithoutKey::Generated => Ok(Id::Generated),
            IdWithoutKey::TopicPartitionOffset => Ok(Id::Place),
            IdWithoutKey::RecordKey => key_text(&record.record.key).map(Id::Key),
        }
    }

    /// Returns the external version. Only documents with key-based IDs have one, and upserts never do.
    fn version(&self, record: &SinkRecord, order: i64, id: &Id, target: &Target) -> Result<Option<i64>> {
        if !matches!(id, Id::Key(_))
            || target.is_data_stream
            || self.rules.write_method == WriteMethod::Upsert
        {
            return Ok(None);
        }

        let Some(name) = &self.rules.version_header else {
            return Ok(Some(order));
        };

        let header = record
            .record
            .headers
            .iter()
            .filter(|header| *header.key == **name)
            .last();
        let number = header.and_then(|header| match &header.value {
            Value::String(text) => text.trim().parse().ok(),
            value => value.as_integer(),
        });
        match number {
            Some(version) if version >= 0 => Ok(Some(version)),
            Some(_) | None => Err(ConnectorError::data(format!(
                "header \"{name}\" holds no number that is valid as a document version; every record needs one because `external.version.header` is set"
            ))),
        }
    }

    fn version_type(&self) -> &'static [u8] {
        if self.rules.version_header.is_some() {
            // If the user gives two records the same version, the first one wins.
            return b"external";
        }
        // Accept an equal version: a manual edit increments the version, possibly to exactly this record's offset,
        // whereas a later record always has a higher one.
        b"external_gte"
    }

    fn action_line(
        &self,
        out: &mut Text,
        record: &SinkRecord,
        target: &Target,
        line: &Line<'_>,
    ) -> Result<()> {
        out.push(b"{\"");
        out.push(line.action.name().as_bytes());
        out.push(b"\":{\"_index\":");
        out.string(&target.name);

        match line.id {
            Id::Generated => {}
            Id::Key(key) => {
                out.push(b",\"_id\":");
                out.string(key);
            }
            Id::Place => {
                let topic = record.original_topic();
                let partition = record.original_partition();
                out.push(b",\"_id\":");
                let suffix = self.recreated.suffix(topic, partition).unwrap_or_default();
                out.string(&place_id(record, record.original_offset(), suffix));
            }
        }

        if let Some(version) = line.version {
            out.push(b",\"version_type\":\"");
            out.push(self.version_type());
            out.push(b"\",\"version\":");
            out.integer(version);
        }
        if line.action == Action::Update {
            out.push(b",\"retry_on_conflict\":");
            out.integer(self.rules.retry_on_conflict.into());
        }
        if let Some(routing) = self.routing(record)? {
            out.push(b",\"routing\":");
            out.string(&routing);
        }
        out.push(b"}}\n");
        Ok(())
    }

    fn routing(&self, record: &SinkRecord) -> Result<Option<String>> {
        match &self.rules.routing {
            Routing::None => Ok(None),
            Routing::Key => key_text(&record.record.key).map(Some),
            // A tombstone has no value to read the routing from.
            Routing::Value(_) if record.record.value.is_null() => Ok(None),
            Routing::Value(path) => {
                let found = path
                    .iter()
                    .try_fold(&record.record.value, |value, step| member(value, step));
                match found {
                    Some(Value::String(text)) => Ok(Some(text.to_string())),
                    Some(Value::Boolean(flag)) => Ok(Some(flag.to_string())),
                    Some(value) if value.as_integer().is_some() => {
                        Ok(value.as_integer().map(|n| n.to_string()))
                    }
                    Some(_) | None => Err(ConnectorError::data(
                        "the value has no string, integer or boolean at `routing.type.record.value.path`",
                    )),
                }
            }
        }
    }

    fn body_line(&self, out: &mut Text, record: &SinkRecord, target: &Target, action: Action) -> Result<()> {
        if action != Action::Update {
            self.document(out, record, target)?;
            out.push_byte(b'\n');
            return Ok(());
        }
        out.push(b"{\"doc\":");
        let start = out.as_bytes().len();
        self.document(out, record, target)?;
        let end = out.as_bytes().len();
        out.push(b",\"upsert\":");
        out.as_mut().extend_from_within(start..end);
        out.push(b"}\n");
        Ok(())
    }

    fn document(&self, out: &mut Text, record: &SinkRecord, target: &Target) -> Result<()> {
        let schema = record.record.value_schema.as_deref();
        let format = self.format(record);
        let reduced = match &self.rules.placeholder {
            Some(placeholder)
                if self.rules.write_method == WriteMethod::Upsert || self.replaces(record, target) =>
            {
                payload::without_placeholders(&record.record.value, placeholder)?
            }
            _ => None,
        };
        let value = reduced.as_ref().unwrap_or(&record.record.value);

        out.push_byte(b'{');
        let start = out.as_bytes().len();
        if !target.is_data_stream {
            format.write_members(out, schema, value, None)?;
            out.push_byte(b'}');
            return Ok(());
        }

        // Omit the document's own `@timestamp` here. It is written below if the configuration keeps it.
        format.write_members(out, schema, value, Some(TIMESTAMP))?;
        if out.as_bytes().len() > start {
            out.push_byte(b',');
        }
        out.string(TIMESTAMP);
        out.push_byte(b':');
        self.timestamp(out, record, format)?;
        out.push_byte(b'}');
        Ok(())
    }

    fn timestamp(&self, out: &mut Text, record: &SinkRecord, format: Format) -> Result<()> {
        let value = &record.record.value;
        if self.rules.timestamp_fields.is_empty() {
            let own = member(value, TIMESTAMP).filter(|own| self.rules.keeps_timestamp && !own.is_null());
            return match (own, record.record.timestamp) {
                (Some(own), _) => payload::write_time(out, member_schema(value, TIMESTAMP), own, format),
                (None, Some(timestamp)) => {
                    out.integer(timestamp);
                    Ok(())
                }
                (None, None) => Err(ConnectorError::data(
                    "the record has no timestamp, and a data stream needs one; name a field in `data.stream.timestamp.field`",
                )),
            };
        }

        for name in &self.rules.timestamp_fields {
            if let Some(own) = member(value, name).filter(|own| !own.is_null()) {
                return payload::write_time(out, member_schema(value, name), own, format);
            }
        }
        Err(ConnectorError::data(
            "the value has none of the fields of `data.stream.timestamp.field`, and a data stream needs a timestamp",
        ))
    }
}

struct Line<'a> {
    action: Action,
    id: &'a Id,
    version: Option<i64>,
}

/// Returns the ID for an offset of the record's partition.
pub(crate) fn place_id(record: &SinkRecord, offset: i64, suffix: &str) -> String {
    let topic = record.original_topic();
    let partition = record.original_partition();
    format!("{topic}+{partition}+{offset}{suffix}")
}

fn key_text(key: &Value) -> Result<String> {
    match key {
        Value::String(text) if !text.is_empty() => Ok(text.to_string()),
        Value::Int8(n) => Ok(n.to_string()),
        Value::Int16(n) => Ok(n.to_string()),
        Value::Int32(n) => Ok(n.to_string()),
        Value::Int64(n) => Ok(n.to_string()),
        Value::Null => Err(ConnectorError::data(
            "the record has no key to be the document's id; set `key.ignore` to `true` to build ids from the topic, partition and offset",
        )),
        Value::String(_) => Err(ConnectorError::data(
            "the record's key is empty, so it cannot be the document's id; set `key.ignore` to `true` to build ids from the topic, partition and offset",
        )),
        other => Err(ConnectorError::data(format!(
            "the record's key is a {}, but only strings and integers can be document ids; extract a field with the ExtractField$Key transform, or set `key.ignore` to `true`",
            other.natural_type().map_or("logical type", |kind| kind.name())
        ))),
    }
}

fn member<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    match value {
        Value::Struct(inner) => inner.get(name).ok(),
        Value::Map(map) => map.get(name),
        _ => None,
    }
}

fn member_schema<'a>(value: &'a Value, name: &str) -> Option<&'a Schema> {
    let field = value.as_struct()?.schema().field(name)?;
    Some(&field.schema)
}

#[cfg(test)]
mod tests;
