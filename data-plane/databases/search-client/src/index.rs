//! Interprets an index's definition: its settings, and what a sink with `change.events.unwrap` stores in `_meta`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use towpath_connect::SinkRecord;

use crate::kind::Kind;

/// The member of `_meta` that holds [`Meta`].
pub const META_KEY: &str = "towpath";
pub const PIPELINE_KEYS: [&str; 2] = ["default_pipeline", "final_pipeline"];

/// The state that a topic-per-table sink stores in each index's `_meta`. Later releases must read this format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meta {
    /// The index's name, if the sink created the index. This is a name rather than a flag, so that it no longer matches
    /// if `_meta` is copied to another index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_as: Option<String>,
    /// The first connector that wrote to the index.
    pub connector: String,
    /// The time at which the latest writing task was assigned its partitions. Tasks assigned earlier are fenced.
    pub assigned_at_ms: i64,
    /// See [`Self::generation`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
    /// The high bits of the newest document versions.
    pub epoch: i64,
    /// The source table of the first event: the topic prefix, followed by the parts of the table's name.
    pub table: Vec<String>,
    pub is_merged: bool,
    /// The name and type of each key column. Empty until the index has documents.
    pub key: Vec<String>,
    /// The fields that the sink mapped.
    pub fields: BTreeMap<String, Field>,
    /// The fields not seen in any event since the last snapshot or truncation. If such a field reappears with another
    /// type, the sink cannot count on a backfill, because the source may have forgotten the old type.
    pub forgotten: BTreeSet<String>,
    /// The last truncation that was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncation: Option<Position>,
}

impl Meta {
    /// Returns a timestamp that increases whenever the sink recreates the index, so that a restored backup can be
    /// detected. Workers of older releases do not store it, so it falls back to `assigned_at_ms`.
    pub fn generation(&self) -> i64 {
        self.generation.unwrap_or(self.assigned_at_ms)
    }

    /// Adds the mapped fields to [`Self::forgotten`]. Skips fields that were mapped after `position`, as can happen if
    /// the record at `position` is a replay.
    pub fn forget_fields(&mut self, position: Position) {
        let fields = self.fields.iter();
        let earlier = fields.filter(|(_, field)| !position.precedes(field.since));
        self.forgotten.extend(earlier.map(|(name, _)| name.clone()));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Field {
    pub kind: Kind,
    pub since: Position,
}

/// The place of a record in its topic.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Position {
    offset: i64,
    /// Distinguishes a redelivered record from a record with the same offset in a recreated topic.
    pub timestamp: i64,
}

impl Position {
    pub fn from_record(record: &SinkRecord) -> Self {
        Self {
            offset: record.original_offset(),
            timestamp: record.record.timestamp.unwrap_or_default(),
        }
    }

    pub fn precedes(self, other: Self) -> bool {
        self.offset < other.offset && self.timestamp <= other.timestamp
    }
}

/// Returns an ID that changes when the index is recreated or restored from a snapshot.
pub fn identity(definition: &Json) -> String {
    let settings = &definition["settings"]["index"];
    [&settings["uuid"], &settings["history"]["uuid"]]
        .map(|id| id.as_str().unwrap_or_default())
        .concat()
}

/// Returns the source table as `[schema, name]`, if `connector` created this index for exactly one table.
pub fn copied_table(name: &str, definition: &Json, connector: &str) -> Option<[String; 2]> {
    let meta = Meta::deserialize(&definition["mappings"]["_meta"][META_KEY]).ok()?;
    let is_own = meta.connector == connector && meta.created_as.as_deref() == Some(name) && !meta.is_merged;
    meta.table.last_chunk().filter(|_| is_own).cloned()
}

/// Whether the index returns documents as they were sent, which a filtered, synthetic or derived `_source` does not.
pub fn stores_source(mapping: &Json, settings: &Json) -> bool {
    let has_filter = |list: &str| {
        mapping[list]
            .as_array()
            .is_some_and(|patterns| !patterns.is_empty())
    };
    let mode = mapping["mode"]
        .as_str()
        .or(settings["mapping"]["source"]["mode"].as_str());
    let is_stored = match mode {
        Some(mode) => mode.eq_ignore_ascii_case("stored"),
        None => !matches!(settings["mode"].as_str(), Some("logsdb" | "time_series")),
    };
    is_stored
        && mapping["enabled"] != false
        && settings["derived_source"]["enabled"] != "true"
        && !has_filter("includes")
        && !has_filter("excludes")
}

pub fn has_ingest_pipeline(settings: &Json) -> bool {
    PIPELINE_KEYS
        .into_iter()
        .any(|key| settings[key].as_str().is_some_and(|id| id != "_none"))
}
