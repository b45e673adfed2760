//! How far a snapshot has come, and its form in an offset.
//!
//! Progress is kept by key, never by `ctid`: an update can move a row into pages that were already read.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use towpath_cdc::Release;
use towpath_connect::{OffsetMap, OffsetValue};

const PROGRESS_KEY: &str = "towpath_snapshot_progress";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The OIDs of the tables that have been read.
    pub(super) done: BTreeSet<u32>,
    /// What is left of the tables that have been started or split.
    pub(super) left: BTreeMap<u32, Remainder>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remainder {
    /// The names and types of the key columns. The ranges are valid only while these stay the same.
    pub(super) key: String,
    pub(super) ranges: Vec<Range>,
}

/// A range of primary keys, each as the text of its columns. A missing bound is open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Range {
    pub(super) after: Option<Vec<String>>,
    pub(super) through: Option<Vec<String>>,
}

impl Progress {
    /// Returns the progress if the offset was stored during an initial snapshot. Debezium stores none, so a snapshot that
    /// it began starts again.
    pub(crate) fn from_offset(offset: &OffsetMap) -> Option<Self> {
        let is_set = |key| offset.get(key) == Some(&OffsetValue::Boolean(true));
        let is_initial = is_set("snapshot") || offset.get("snapshot") == Some(&"INITIAL".into());
        if !is_initial || is_set("snapshot_completed") || is_set("last_snapshot_record") {
            return None;
        }
        match offset.get(PROGRESS_KEY) {
            Some(OffsetValue::String(json)) => Some(serde_json::from_str(json).unwrap_or_default()),
            _ => Some(Self::default()),
        }
    }

    pub(crate) fn store(&self, release: Release, offset: &mut OffsetMap) {
        // The earlier releases fail on a string, and the later ones read both forms.
        let kind = if release.is_at_least(3, 1) {
            "INITIAL".into()
        } else {
            OffsetValue::Boolean(true)
        };
        offset.insert_static("snapshot", kind);
        offset.insert_static("snapshot_completed", OffsetValue::Boolean(false));
        offset.insert_static("last_snapshot_record", OffsetValue::Boolean(false));
        if let Ok(json) = serde_json::to_string(self) {
            offset.insert_static(PROGRESS_KEY, json.as_str());
        }
    }
}
