//! The records of Kafka Connect's config topic that define connectors and their target states.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use towpath_kafka::config_topic::{CONNECTOR, TARGET_STATE, target_state};
use towpath_types::{ConnectorConfig, TargetState};

const COMMIT: &str = "commit-";
/// The field of a target state record that holds the [`Marker`]. Kafka Connect ignores it, and drops it when a user
/// changes the state there.
const MARKER: &str = "towpath";

/// A connector as Kafka Connect would load it.
#[derive(Debug, PartialEq)]
pub(super) struct Connector {
    /// The configuration, with references unresolved. `None` if the record is malformed.
    pub(super) config: Option<ConnectorConfig>,
    pub(super) state: TargetState,
    pub(super) marker: Option<Marker>,
}

/// Records that a Towpath cluster has stopped the connector in order to import it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    /// The ID of the cluster's Raft group, which is lost with the data directories.
    pub(super) cluster: String,
    pub(super) group_id: String,
    /// The target state that the connector had in Kafka Connect.
    pub(super) state: TargetState,
    pub(super) is_done: bool,
}

/// Whether [`parse`] needs the records with this key.
pub(super) fn is_needed(key: &[u8]) -> bool {
    key.starts_with(CONNECTOR.as_bytes()) || key.starts_with(TARGET_STATE.as_bytes())
}

/// Returns the connectors by name, given the newest value of each key.
pub(super) fn parse(records: &BTreeMap<&str, &[u8]>) -> BTreeMap<String, Connector> {
    let json = |value: &[u8]| serde_json::from_slice::<Value>(value).unwrap_or_default();
    let connector = |(key, value): (&&str, &&[u8])| {
        let name = key.strip_prefix(CONNECTOR)?;
        let target = records.get(format!("{TARGET_STATE}{name}").as_str());
        let target = target.map(|value| json(value)).unwrap_or_default();
        let connector = Connector {
            config: config(&json(value)),
            state: match target_state(&target) {
                Some("PAUSED") => TargetState::Paused,
                Some("STOPPED") => TargetState::Stopped,
                _ => TargetState::Running,
            },
            marker: marker(&target[MARKER]),
        };
        Some((name.to_owned(), connector))
    };
    records.iter().filter_map(connector).collect()
}

/// Returns the records that stop a connector, in Kafka Connect's order. The first record commits an empty task set,
/// because Kafka Connect's workers run the last committed tasks whatever the target state. Workers before 3.5 read only
/// the `state` field.
pub(super) fn stop_records(name: &str, marker: &Marker) -> [(String, String); 2] {
    let target = json!({
        "state": "PAUSED",
        "state.v2": "STOPPED",
        MARKER: {
            "cluster": marker.cluster,
            "group.id": marker.group_id,
            "state": marker.state.to_string(),
            "done": marker.is_done,
        },
    });
    [
        (format!("{COMMIT}{name}"), json!({"tasks": 0}).to_string()),
        (format!("{TARGET_STATE}{name}"), target.to_string()),
    ]
}

fn config(record: &Value) -> Option<ConnectorConfig> {
    let mut config = ConnectorConfig::new();
    for (key, value) in record["properties"].as_object()? {
        if value.is_null() {
            config.insert_null(key);
        } else {
            config.insert(key, value.as_str()?);
        }
    }
    Some(config)
}

fn marker(field: &Value) -> Option<Marker> {
    Some(Marker {
        cluster: field["cluster"].as_str()?.to_owned(),
        group_id: field["group.id"].as_str()?.to_owned(),
        state: field["state"].as_str()?.parse().ok()?,
        is_done: field["done"].as_bool()?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn parsed(records: &[(&str, &str)]) -> BTreeMap<String, Connector> {
        parse(
            &records
                .iter()
                .map(|(key, value)| (*key, value.as_bytes()))
                .collect(),
        )
    }

    #[test]
    fn target_state_is_read_as_kafka_connect_reads_it() {
        for (record, state) in [
            (
                r#"{"state":"STARTED","state.v2":"STARTED"}"#,
                TargetState::Running,
            ),
            (r#"{"state":"PAUSED","state.v2":"STOPPED"}"#, TargetState::Stopped),
            (r#"{"state":"PAUSED"}"#, TargetState::Paused),
            (r#"{"state":"PAUSED","state.v2":3}"#, TargetState::Paused),
            ("not JSON", TargetState::Running),
        ] {
            let found = parsed(&[
                ("connector-a", r#"{"properties":{}}"#),
                ("target-state-a", record),
            ]);
            assert_eq!(found["a"].state, state, "{record}");
        }
    }

    #[test]
    fn config_topic_yields_only_connectors_and_keeps_malformed_ones_visible() {
        let found = parsed(&[
            (
                "connector-task-1",
                r#"{"properties":{"password":"${file:/p:k}","none":null}}"#,
            ),
            ("connector-bad", r#"{"properties":{"tasks.max":1}}"#),
            ("task-deleted-0", r#"{"properties":{}}"#),
            ("target-state-deleted", r#"{"state":"PAUSED"}"#),
            ("restart-connector-task-1", "{}"),
        ]);
        assert_eq!(found.keys().collect::<Vec<_>>(), ["bad", "task-1"]);
        assert_eq!(found["bad"].config, None);
        let config = found["task-1"].config.as_ref().unwrap();
        assert_eq!(config.get("password"), Some("${file:/p:k}"));
        assert_eq!(config.entry("none"), Some(None));
    }

    #[test]
    fn stored_marker_keeps_its_format() {
        let stored = r#"{"state":"PAUSED","state.v2":"STOPPED",
            "towpath":{"cluster":"c1","group.id":"g","state":"RUNNING","done":true}}"#;
        let found = parsed(&[("connector-a", "{}"), ("target-state-a", stored)]);
        let marker = found["a"].marker.as_ref().unwrap();
        assert_eq!((marker.state, marker.is_done), (TargetState::Running, true));
        let [_, (_, written)] = stop_records("a", marker);
        let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(json(&written), json(stored));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(48), ..ProptestConfig::default() })]

        #[test]
        fn marked_connector_is_stopped_and_keeps_its_config_among_arbitrary_records(
            name in ".*",
            properties in prop::collection::btree_map(".*", prop::option::of(".*"), 0..4),
            state in prop::sample::select(vec![TargetState::Running, TargetState::Paused, TargetState::Stopped]),
            is_done: bool,
            others in prop::collection::vec(("(connector-|target-state-)?[ab]", r#".*|\[1\]|null|\{"(properties|state|towpath)":(1|\[\]|\{\})\}"#), 0..6),
        ) {
            let marker = Marker { cluster: "c".to_owned(), group_id: name.clone(), state, is_done };
            let mut records = others;
            records.push((format!("connector-{name}"), json!({"properties": properties}).to_string()));
            records.extend(stop_records(&name, &marker));
            let records: Vec<_> = records.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
            let found = parsed(&records).remove(&name).unwrap();
            prop_assert_eq!((found.state, found.marker), (TargetState::Stopped, Some(marker)));
            prop_assert_eq!(found.config.unwrap().into_iter().collect::<BTreeMap<_, _>>(), properties);
        }
    }
}
