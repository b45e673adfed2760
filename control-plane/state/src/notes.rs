//! Stores notes: values that a connector's tasks save in order to detect data loss after a restart, such as a topic's
//! ID. The control plane does not interpret them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::debezium::{VERSION_NOTE, native_connector};
use towpath_types::previous_release::BEHAVIOR_VERSION;

use crate::Connector;

/// The maximum total size of the keys and values of a connector's notes. Further notes are dropped.
const MAX_BYTES: usize = 4 << 20;
/// The Debezium release whose format a CDC source of behavior version 1 had, unless it named another.
const FORMAT_OF_VERSION_1: &str = "3.7";

/// A connector's notes by key. They are in an `Arc` because the state is cloned for each snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Notes(Arc<BTreeMap<String, String>>);

impl Notes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the note for `key`, or an empty string if there is none.
    pub fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub(crate) fn remove_prefixed(&mut self, prefix: &str) {
        Arc::make_mut(&mut self.0).retain(|key, _| !key.starts_with(prefix));
    }

    pub(crate) fn update(&mut self, changes: &[(String, String)]) {
        let notes = Arc::make_mut(&mut self.0);
        // Remove the old value even if the new one does not fit, because an outdated note would cause a false alarm.
        for (key, _) in changes {
            notes.remove(key);
        }
        let mut bytes: usize = notes.iter().map(|(key, value)| key.len() + value.len()).sum();
        for (key, value) in changes.iter().filter(|(_, value)| !value.is_empty()) {
            bytes += key.len() + value.len();
            if bytes <= MAX_BYTES {
                notes.insert(key.clone(), value.clone());
            }
        }
    }
}

impl Connector {
    /// Returns the notes that a task reads.
    ///
    /// A native CDC source of behavior version 1 has stored no note of its record format, and its offset can look like
    /// Debezium's. Its task gets that note here, and stores it once it has started.
    pub fn notes_for_workers(&self) -> impl Iterator<Item = (&str, &str)> {
        let is_version_1 = match self.config.get(BEHAVIOR_VERSION) {
            Some(version) => version.trim() == "1",
            None => self.behavior_version.is_none(),
        };
        let is_native_cdc = native_connector(self.class()).is_some() && !self.runs_in_java();
        let lacks_format = is_version_1 && is_native_cdc && self.notes.get(VERSION_NOTE).is_empty();

        let stored = self
            .notes
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        stored.chain(lacks_format.then_some((VERSION_NOTE, FORMAT_OF_VERSION_1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_that_does_not_fit_removes_its_outdated_value() {
        let mut notes = Notes::default();
        for (key, bytes) in [("a", MAX_BYTES - 10), ("b", 1), ("b", 10), ("c", 1)] {
            notes.update(&[(key.to_owned(), "x".repeat(bytes))]);
        }
        assert_eq!(notes.0.keys().collect::<Vec<_>>(), ["a", "c"]);
    }
}
