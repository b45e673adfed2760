//! How far a snapshot has come, and its form in an offset.
//!
//! Progress is kept by key, never by physical position: an update can move a row into pages that were already read.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use towpath_connect::{OffsetMap, OffsetValue};

use crate::{Release, SnapshotWhen};

const PROGRESS_KEY: &str = "towpath_snapshot_progress";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The ids of the tables that have been read.
    pub(super) done: BTreeSet<u64>,
    /// What is left of the tables that have been started or split.
    pub(super) left: BTreeMap<u64, Remainder>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remainder {
    /// The names and types of the key columns. The ranges are valid only while these stay the same.
    pub(super) key: String,
    pub(super) ranges: Vec<Range>,
}

/// A range of primary keys, each as the text of its columns. A missing bound is open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub after: Option<Vec<String>>,
    pub through: Option<Vec<String>>,
}

impl Range {
    /// Returns the ranges into which the ascending keys in `bounds` split a table.
    pub fn between(mut bounds: Vec<Vec<String>>) -> Vec<Self> {
        bounds.dedup();
        let mut after = None;
        let ends = bounds.into_iter().map(Some).chain([None]);
        ends.map(|through| Self {
            after: std::mem::replace(&mut after, through.clone()),
            through,
        })
        .collect()
    }
}

impl Progress {
    /// The progress with which a task starts, or `None` if it reads no rows before it streams.
    pub fn at_start(when: SnapshotWhen, stored: Option<&OffsetMap>) -> Option<Self> {
        match (when, stored.and_then(Self::from_offset)) {
            (SnapshotWhen::Never, Some(_)) => {
                tracing::warn!(
                    "the snapshot was not completed, and `snapshot.mode` now skips it; the remaining rows are not read"
                );
                None
            }
            (_, Some(progress)) => Some(progress),
            (SnapshotWhen::Always, None) => Some(Self::default()),
            (SnapshotWhen::Initially, None) => stored.is_none().then(Self::default),
            (SnapshotWhen::Never, None) => None,
        }
    }

    /// Whether all rows of the table have been emitted.
    pub fn is_done(&self, table: u64) -> bool {
        self.done.contains(&table)
    }

    /// The ranges that are left of a table that was started or split with this key.
    pub fn ranges_left(&self, table: u64, key: &str) -> Option<&[Range]> {
        let left = self.left.get(&table).filter(|left| left.key == key)?;
        Some(&left.ranges)
    }

    /// Returns the progress if the offset was stored during an initial snapshot. Debezium stores no progress, so a
    /// snapshot that it began starts again.
    pub fn from_offset(offset: &OffsetMap) -> Option<Self> {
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

    /// Whether an offset holds snapshot progress, and not only Debezium's mark of an unfinished snapshot.
    pub fn is_stored(offset: &OffsetMap) -> bool {
        offset.get(PROGRESS_KEY).is_some()
    }

    /// Marks an offset as that of an unfinished initial snapshot.
    pub fn mark(release: Release, offset: &mut OffsetMap) {
        // Write a boolean for Debezium releases before 3.1, which fail on a string. Later releases read both forms.
        let kind = if release.is_at_least(3, 1) {
            "INITIAL".into()
        } else {
            OffsetValue::Boolean(true)
        };
        offset.insert_static("snapshot", kind);
    }

    /// Stores the progress in an offset. `flags` are the fields that Debezium's connector sets to false during a
    /// snapshot.
    pub fn store(&self, release: Release, flags: &[&'static str], offset: &mut OffsetMap) {
        Self::mark(release, offset);
        for flag in flags {
            offset.insert_static(flag, OffsetValue::Boolean(false));
        }
        if let Ok(json) = serde_json::to_string(self) {
            offset.insert_static(PROGRESS_KEY, json.as_str());
        }
    }
}
