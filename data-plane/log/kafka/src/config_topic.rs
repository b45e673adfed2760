//! The records of Kafka Connect's config topic that say which connectors it runs.

use std::collections::HashSet;

use serde_json::Value;

/// The key prefix of a connector's configuration.
pub const CONNECTOR: &str = "connector-";
/// The key prefix of a connector's target state.
pub const TARGET_STATE: &str = "target-state-";

/// Returns the state in a target state record. Workers before Kafka 3.5 write only the field `state`.
pub fn target_state(record: &Value) -> Option<&str> {
    record["state.v2"].as_str().or(record["state"].as_str())
}

/// The connectors of a config topic, without their configurations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connectors {
    existing: HashSet<String>,
    stopped: HashSet<String>,
}

impl Connectors {
    /// Applies the topic's next record. A missing value is a tombstone.
    pub(crate) fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        let key = str::from_utf8(key).unwrap_or_default();
        let is_stop = |value| {
            let record = serde_json::from_slice(value).unwrap_or_default();
            target_state(&record) == Some("STOPPED")
        };

        let (names, name, is_included) = if let Some(name) = key.strip_prefix(CONNECTOR) {
            (&mut self.existing, name, value.is_some())
        } else if let Some(name) = key.strip_prefix(TARGET_STATE) {
            (&mut self.stopped, name, value.is_some_and(is_stop))
        } else {
            return;
        };

        if is_included {
            names.insert(name.to_owned());
        } else {
            names.remove(name);
        }
    }

    /// Whether a connector is running or paused.
    pub(crate) fn is_active(&self, name: &str) -> bool {
        self.existing.contains(name) && !self.stopped.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connector_is_active_from_its_creation_until_it_is_stopped_or_deleted() {
        let stop = r#"{"state":"PAUSED","state.v2":"STOPPED"}"#;
        let mut connectors = Connectors::default();
        for (key, value, is_active) in [
            ("task-a-0", Some("{}"), false),
            ("restart-connector-a", Some("{}"), false),
            ("target-state-a", Some(stop), false),
            ("connector-a", Some("{}"), false),
            ("target-state-a", Some(r#"{"state":"PAUSED"}"#), true),
            ("target-state-a", Some(stop), false),
            ("target-state-a", Some("not JSON"), true),
            ("target-state-b", Some(stop), true),
            ("connector-a", None, false),
            ("target-state-a", Some(stop), false),
            ("target-state-a", None, false),
            ("connector-a", Some("{}"), true),
        ] {
            connectors.apply(key.as_bytes(), value.map(str::as_bytes));
            assert_eq!(connectors.is_active("a"), is_active, "after {key}={value:?}");
        }
    }
}
