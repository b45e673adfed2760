//! Stores notes: values that a connector's tasks save in order to detect data loss after a restart, such as a topic's
//! ID. The control plane does not interpret them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The maximum total size of the keys and values of a connector's notes. Further notes are dropped.
const MAX_BYTES: usize = 4 << 20;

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
