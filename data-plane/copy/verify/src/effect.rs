//! The effect of a record on a target or a topic. A topic is treated as a table with the latest row of each key.

use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::data::java_text;
use towpath_connect::verify::{RowKey, RowReader, TargetChange, TargetRow};
use towpath_connect::{ConnectRecord, Value};
use towpath_connector_kit::change_events::is_placeholder;
use towpath_connector_kit::spelling::normalize;
use towpath_types::debezium::topics;

use crate::digest::{Digester, KeyDigest, Row, UNKNOWN, column_id};

/// The field with which `ExtractNewRecordState` marks a deleted row.
const DELETED: &str = "__deleted";
/// The column name of a value that has no fields.
const WHOLE_VALUE: &str = "value";
const MAX_KEY_CHARS: usize = 200;

/// One of the two copies that are compared with the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Topic,
    Target,
}

/// How the source writes values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notation {
    pub(crate) has_exact_text: bool,
    /// The digests of the configured placeholders for unchanged values.
    placeholders: Vec<u64>,
}

#[derive(Clone, Debug)]
pub(crate) enum Key {
    Topic(Value),
    Target(RowKey),
}

/// The new state of one key.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    /// The table or index, or the result of [`destination_in_topic`].
    pub(crate) destination: Arc<str>,
    pub(crate) digest: KeyDigest,
    pub(crate) key: Key,
    /// The key's new row, or `None` if the key is deleted.
    pub(crate) row: Option<Row>,
}

#[derive(Clone, Debug)]
pub(crate) enum Effect {
    Update(Update),
    /// Removes all rows from the named table, index or topic.
    Truncate(Arc<str>),
    Nothing,
    /// The record cannot be processed, for this reason.
    Invalid(String),
}

impl Notation {
    pub(crate) fn from_reader(reader: &dyn RowReader) -> Self {
        let mut digester = Digester::default();
        let placeholders = reader.placeholders();
        Self {
            has_exact_text: reader.has_exact_text(),
            placeholders: placeholders.iter().map(|value| digester.cell(value)).collect(),
        }
    }

    fn cell(&self, logical_type: Option<&str>, value: &Value, digester: &mut Digester) -> u64 {
        let cell = digester.cell(value);
        if is_placeholder(value) || self.placeholders.contains(&cell) {
            UNKNOWN
        } else if self.has_exact_text && logical_type.is_none() {
            cell
        } else {
            normalize(logical_type, value).map_or(cell, |value| digester.cell(&value))
        }
    }
}

impl Effect {
    pub(crate) fn on_topic(record: &ConnectRecord, notation: &Notation, digester: &mut Digester) -> Self {
        let destination = destination_in_topic(record);
        let row = match operation(&record.value) {
            Some("t") => return Self::Truncate(destination),
            Some("d") => None,
            _ => Some(row_value(&record.value)).filter(|row| !row.is_null()),
        };
        if record.key.is_null() {
            return Self::Invalid("the record has no key".to_owned());
        }
        let row = row.filter(|row| !field(row, DELETED).is_some_and(is_true));
        Self::Update(Update {
            digest: digester.topic_key(&destination, &record.key),
            destination,
            key: Key::Topic(record.key.clone()),
            row: row.map(|row| digest_row(row, notation, digester)),
        })
    }

    pub(crate) fn on_target(change: TargetChange, digester: &mut Digester) -> Self {
        match change {
            TargetChange::Write(target, row) => Self::Update(Update::in_target(target, row, digester)),
            TargetChange::Delete(target, key) => Self::Update(Update {
                digest: digester.target_key(&target, &key),
                destination: target,
                key: Key::Target(key),
                row: None,
            }),
            TargetChange::Truncate(target) => Self::Truncate(target),
            TargetChange::Nothing => Self::Nothing,
            TargetChange::Reject(reason) => Self::Invalid(reason),
        }
    }

    pub(crate) fn update(&self) -> Option<&Update> {
        match self {
            Self::Update(update) => Some(update),
            Self::Truncate(_) | Self::Nothing | Self::Invalid(_) => None,
        }
    }
}

impl Update {
    pub(crate) fn in_target(target: Arc<str>, row: TargetRow, digester: &mut Digester) -> Self {
        let mut cells = row.cells.iter();
        let is_deleted = cells.any(|(name, value)| &**name == DELETED && value.as_ref().is_some_and(is_true));
        let digest = digester.target_key(&target, &row.key);
        let cells = row.cells.iter().map(|(name, value)| {
            (
                column_id(name),
                value.as_ref().map_or(UNKNOWN, |value| digester.cell(value)),
            )
        });
        Self {
            destination: target,
            digest,
            row: (!is_deleted).then(|| Row(cells.collect())),
            key: Key::Target(row.key),
        }
    }
}

impl Key {
    /// Returns the possible interpretations of this key, each as the values of the source's key columns.
    pub(crate) fn readings(&self) -> Vec<Vec<Value>> {
        match self {
            Self::Topic(key) => {
                let mut values = Vec::new();
                for_each_column(key, |_, value| values.push(value.clone()));
                vec![values]
            }
            Self::Target(key) => {
                let mut readings = vec![
                    key.iter()
                        .map(|text| Value::from(text.as_str()))
                        .collect::<Vec<_>>(),
                ];
                // The ID of a search document is a JSON array if its key has several columns.
                if let [id] = key.as_slice()
                    && let Ok(columns) = serde_json::from_str::<Vec<Json>>(id)
                {
                    let as_text = |column: Json| match column {
                        Json::String(text) => Value::string(text),
                        other => Value::string(other.to_string()),
                    };
                    readings.push(columns.into_iter().map(as_text).collect());
                }
                readings
            }
        }
    }

    pub(crate) fn text(&self) -> String {
        let value_text = |value: &Value| match value {
            Value::Bytes(bytes) => format!("0x{bytes:x}"),
            _ => java_text::to_string(value),
        };
        let mut parts = Vec::new();
        match self {
            Self::Topic(key @ (Value::Struct(_) | Value::Map(_))) => {
                for_each_column(key, |name, value| {
                    parts.push(format!("{name}={}", value_text(value)));
                });
            }
            Self::Topic(key) => parts.push(value_text(key)),
            Self::Target(key) => parts.clone_from(key),
        }
        parts.join(", ").chars().take(MAX_KEY_CHARS).collect()
    }
}

/// Returns the record's topic, followed by the table's name if that name has characters that are invalid in a topic.
/// Those characters become `_`, so unrelated tables can share a topic, and their keys must be kept apart.
fn destination_in_topic(record: &ConnectRecord) -> Arc<str> {
    let own = || {
        let source = operation(&record.value).and(field(&record.value, "source"))?;
        let part = |name| field(source, name)?.as_str();
        let namespace = part("schema").or_else(|| part("db"))?;
        let table = part("table")?;
        if namespace.chars().chain(table.chars()).all(topics::is_valid) {
            return None;
        }
        let topic = &record.topic;
        let name = format!("{namespace}.{table}");
        topic
            .ends_with(&topics::sanitize(&name))
            .then(|| format!("{topic} ({name})"))
    };
    own().map_or_else(|| Arc::clone(&record.topic), Arc::from)
}

/// Returns the `after` row of a change event. Any other value is returned unchanged.
pub(crate) fn row_value(value: &Value) -> &Value {
    match operation(value) {
        Some(_) => field(value, "after").unwrap_or(&Value::Null),
        None => value,
    }
}

pub(crate) fn digest_row(row: &Value, notation: &Notation, digester: &mut Digester) -> Row {
    let mut cells = Vec::with_capacity(row.as_struct().map_or(0, |row| row.values().len()));
    let mut fields = row
        .as_struct()
        .map_or(&[][..], |row| row.schema().fields())
        .iter();
    for_each_column(row, |name, value| {
        let logical_type = fields.next().and_then(|field| field.schema.name());
        cells.push((column_id(name), notation.cell(logical_type, value, digester)));
    });
    Row(cells)
}

pub(crate) fn for_each_column(row: &Value, mut visit: impl FnMut(&str, &Value)) {
    match row {
        Value::Struct(row) => {
            for (field, value) in row.schema().fields().iter().zip(row.values()) {
                visit(&field.name, value);
            }
        }
        Value::Map(row) => {
            for (name, value) in row.iter() {
                visit(name.as_str().unwrap_or(WHOLE_VALUE), value);
            }
        }
        _ => visit(WHOLE_VALUE, row),
    }
}

/// Recognizes a change event by its fields, because the converter may have dropped its schema.
fn operation(value: &Value) -> Option<&str> {
    let code = field(value, "op")?.as_str()?;
    matches!(field(value, "source")?, Value::Struct(_) | Value::Map(_)).then_some(code)
}

fn field<'v>(value: &'v Value, name: &str) -> Option<&'v Value> {
    match value {
        Value::Struct(inner) => inner.values().get(inner.schema().field(name)?.index),
        Value::Map(map) => map.get(name),
        _ => None,
    }
}

fn is_true(value: &Value) -> bool {
    *value == Value::Boolean(true) || value.as_str() == Some("true") || value.as_integer() == Some(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_looks_like_json_keeps_its_formatting_if_the_source_is_exact() {
        for has_exact_text in [false, true] {
            let notation = Notation {
                has_exact_text,
                ..Notation::default()
            };
            let [spaced, compact] =
                ["[1, 2]", "[1,2]"].map(|text| digest_row(&text.into(), &notation, &mut Digester::default()));
            assert_eq!(spaced != compact, has_exact_text);
        }
    }
}
