//! Version 1 logs and snapshots must stay readable and keep their meaning.

use std::collections::BTreeSet;

use towpath_state::{Applied, ApplyError, Change, ClusterState, FORMAT_VERSION, ItemOutcome, LogItem};
use towpath_types::TargetState;

const COMMANDS: &str = include_str!("../golden/commands-v1.jsonl");
pub(crate) const SNAPSHOT: &str = include_str!("../golden/snapshot-v1.json");
/// Commands from the version in which workers began reporting a process ID. The files above lack that field and must
/// stay readable.
const DRAINED_COMMANDS: &str = include_str!("../golden/drained-commands-v1.jsonl");
const DRAINED_SNAPSHOT: &str = include_str!("../golden/drained-snapshot-v1.json");
/// Commands that cover the `replaces` field of registrations.
const REPLACING_COMMANDS: &str = include_str!("../golden/replacing-commands-v1.jsonl");
const REPLACING_SNAPSHOT: &str = include_str!("../golden/replacing-snapshot-v1.json");
/// Commands that cover the tracking of offsets stored in Kafka.
const KAFKA_COMMANDS: &str = include_str!("../golden/kafka-offsets-commands-v1.jsonl");
const KAFKA_SNAPSHOT: &str = include_str!("../golden/kafka-offsets-snapshot-v1.json");
/// Commands that cover the `settled` flag of workers.
const SETTLED_COMMANDS: &str = include_str!("../golden/settled-commands-v1.jsonl");
const SETTLED_SNAPSHOT: &str = include_str!("../golden/settled-snapshot-v1.json");
/// Commands that have an `Origin`, from which events are derived.
const EVENTS_COMMANDS: &str = include_str!("../golden/events-commands-v1.jsonl");
const EVENTS_SNAPSHOT: &str = include_str!("../golden/events-snapshot-v1.json");
/// Commands from the version in which all sources began sharing their offsets with Kafka Connect.
const SHARED_COMMANDS: &str = include_str!("../golden/shared-offsets-commands-v1.jsonl");
const SHARED_SNAPSHOT: &str = include_str!("../golden/shared-offsets-snapshot-v1.json");
/// Commands that cover the configuration history.
const HISTORY_COMMANDS: &str = include_str!("../golden/history-commands-v1.jsonl");
const HISTORY_SNAPSHOT: &str = include_str!("../golden/history-snapshot-v1.json");
/// Commands that cover the `implementation` field of connectors and plugins.
pub(crate) const JAVA_COMMANDS: &str = include_str!("../golden/java-commands-v1.jsonl");
/// Commands that cover join tokens.
const JOIN_COMMANDS: &str = include_str!("../golden/join-tokens-commands-v1.jsonl");
const JOIN_SNAPSHOT: &str = include_str!("../golden/join-tokens-snapshot-v1.json");
/// Commands that cover the cluster identity.
const IDENTITY_COMMANDS: &str = include_str!("../golden/identity-commands-v1.jsonl");
const IDENTITY_SNAPSHOT: &str = include_str!("../golden/identity-snapshot-v1.json");
/// The parts of a split change, and a snapshot taken between them.
const PARTS: &str = include_str!("../golden/parts-v1.jsonl");
const UNFINISHED_SNAPSHOT: &str = include_str!("../golden/unfinished-snapshot-v1.json");

/// Applies a line of a log, which must round-trip unchanged and be accepted.
pub(crate) fn apply_line(state: &mut ClusterState, line: &str) -> Applied {
    let item: LogItem = serde_json::from_str(line).expect(line);
    assert_eq!(serde_json::to_string(&item).unwrap(), line);
    match state.apply_item(item).unwrap() {
        ItemOutcome::Applied(Ok(applied)) => applied,
        other => panic!("{other:?}: {line}"),
    }
}

/// Returns the state that a log produces and its snapshot, which must decode to the same state.
fn replay(log: &str) -> (ClusterState, String) {
    let mut state = ClusterState::new();
    for line in log.lines() {
        apply_line(&mut state, line);
    }

    let snapshot = String::from_utf8(state.encode()).unwrap();
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    (state, snapshot)
}

#[test]
fn golden_log_produces_the_golden_snapshot() {
    for (log, snapshot) in [
        (COMMANDS, SNAPSHOT),
        (DRAINED_COMMANDS, DRAINED_SNAPSHOT),
        (REPLACING_COMMANDS, REPLACING_SNAPSHOT),
        (KAFKA_COMMANDS, KAFKA_SNAPSHOT),
        (SETTLED_COMMANDS, SETTLED_SNAPSHOT),
        (SHARED_COMMANDS, SHARED_SNAPSHOT),
        (JOIN_COMMANDS, JOIN_SNAPSHOT),
        (IDENTITY_COMMANDS, IDENTITY_SNAPSHOT),
        (EVENTS_COMMANDS, EVENTS_SNAPSHOT),
        (HISTORY_COMMANDS, HISTORY_SNAPSHOT),
    ] {
        assert_eq!(replay(log).1, snapshot.trim_end());
    }
}

#[test]
fn golden_events_cover_every_kind() {
    let (state, _) = replay(EVENTS_COMMANDS);
    let kinds: BTreeSet<&str> = state.events().iter().map(|event| event.kind.as_str()).collect();
    assert_eq!(kinds.len(), 17, "{kinds:?}");
}

#[test]
fn runs_and_notices_match_golden_files() {
    let (state, snapshot) = replay(include_str!("../golden/runs-commands-v1.jsonl"));
    let golden = include_str!("../golden/runs-v1.json").trim_end();
    assert!(snapshot.contains(golden), "{snapshot}");

    let events = state.events();
    let kinds: Vec<_> = events.iter().map(|event| event.kind_name()).collect();
    assert_eq!(
        kinds.join(" "),
        "CREATED RUN_MISSED RUN_STARTED RUN_SUCCEEDED ANYTHING"
    );
}

#[test]
fn verifications_match_golden_files() {
    let (_, snapshot) = replay(include_str!("../golden/verifications-commands-v1.jsonl"));
    let golden = include_str!("../golden/verifications-v1.json").trim_end();
    assert!(snapshot.contains(golden), "{snapshot}");
}

#[test]
fn losses_backfills_and_behavior_versions_match_golden_files_after_an_edit_and_a_restore() {
    let (mut state, _) = replay(include_str!("../golden/losses-commands-v1.jsonl"));
    let restored = ClusterState::from_backup(&state.to_backup())
        .unwrap()
        .into_restored();
    let snapshot = String::from_utf8(restored.encode()).unwrap();
    assert!(
        snapshot.contains(include_str!("../golden/losses-v1.txt").trim_end()),
        "{snapshot}"
    );

    state.apply(&Change::delete("orders".parse().unwrap())).unwrap();
    let snapshot = String::from_utf8(state.encode()).unwrap();
    let deleted = r#""deleted_losses":[{"name":"orders","kind":"source","losses":{"retention":"#;
    assert!(snapshot.contains(deleted), "{snapshot}");
}

#[test]
fn cdc_source_of_behavior_version_1_keeps_its_record_format_through_a_restore() {
    const POSTGRES: &str = "io.debezium.connector.postgresql.PostgresConnector";
    for (class, configured, logged, is_noted) in [
        (POSTGRES, None, None, true),
        (POSTGRES, Some("1"), Some(2), true),
        (POSTGRES, Some("2"), None, false),
        (POSTGRES, None, Some(2), false),
        ("FileStreamSource", None, None, false),
    ] {
        let written = serde_json::json!({
            "version": 1,
            "body": {"put_connector": {
                "name": "orders",
                "config": {"connector.class": class, "behavior.version": configured},
                "kind": "source",
                "expect": "any",
                "initial_state": "RUNNING",
            }},
            "origin": {"at_ms": 1000, "behavior_version": logged},
        });
        let item: LogItem = serde_json::from_str(&written.to_string()).unwrap();
        let mut state = ClusterState::new();
        state.apply_item(item).unwrap();

        let restored = ClusterState::from_backup(&state.to_backup())
            .unwrap()
            .into_restored();
        let notes = Vec::from_iter(restored.connector("orders").unwrap().notes_for_workers());
        let expected = Vec::from_iter(is_noted.then_some(("debezium/version", "3.7")));
        assert_eq!(notes, expected, "{class} {configured:?} {logged:?}");
    }
}

#[test]
fn user_state_matches_the_golden_file() {
    let mut state = ClusterState::new();
    let mut recorded = Vec::new();
    for line in include_str!("../golden/user-state-commands-v1.jsonl").lines() {
        apply_line(&mut state, line);
        assert!(ClusterState::decode(&state.encode()).unwrap() == state);
        recorded.push(state.connector("orders").unwrap().recorded_user_state);
    }
    let (running, stopped) = (Some(TargetState::Running), Some(TargetState::Stopped));
    assert_eq!(recorded, [running, stopped, stopped, None]);
}

#[test]
fn saved_offsets_match_the_golden_file() {
    let (_, snapshot) = replay(include_str!("../golden/saved-offsets-commands-v1.jsonl"));
    let topics = r#""topics":[{"topic":"a","id":"1f","offsets":[[0,5]]}]"#;
    assert!(snapshot.contains(topics), "{snapshot}");
}

#[test]
fn cluster_identity_survives_a_restore() {
    let (state, _) = replay(IDENTITY_COMMANDS);
    let restored = ClusterState::from_backup(&state.to_backup())
        .unwrap()
        .into_restored();
    assert_eq!(restored.identity().kafka_cluster_id.as_deref(), Some("new"));
}

#[test]
fn golden_command_parts_round_trip_and_reassemble() {
    let mut state = ClusterState::decode(UNFINISHED_SNAPSHOT.as_bytes()).unwrap();
    assert_eq!(
        String::from_utf8(state.encode()).unwrap(),
        UNFINISHED_SNAPSHOT.trim_end()
    );
    let mut outcome = None;
    for part in PARTS.lines() {
        let line = format!(r#"{{"version":1,"part":{part}}}"#);
        let item: LogItem = serde_json::from_str(&line).unwrap();
        assert_eq!(serde_json::to_string(&item).unwrap(), line);
        outcome = Some(state.apply_item(item).unwrap());
    }
    let connector = "orders".parse().unwrap();
    let refusal = ApplyError::ConnectorNotFound { connector };
    assert_eq!(
        outcome,
        Some(ItemOutcome::Applied(Err(refusal))),
        "the deletion of an unknown connector"
    );
}

#[test]
fn snapshot_without_exactly_once_fields_is_readable() {
    let mut older: serde_json::Value = serde_json::from_str(SNAPSHOT).unwrap();
    let connectors = older["body"]["connectors"].as_object_mut().unwrap();
    for connector in connectors.values_mut() {
        let connector = connector.as_object_mut().unwrap();
        assert!(connector.remove("task_set").is_some() && connector.remove("most_tasks").is_some());
    }
    let state = ClusterState::decode(older.to_string().as_bytes()).unwrap();
    assert_eq!(state.connector("orders").unwrap().most_tasks, 0);
    assert_eq!(state.connector("orders").unwrap().tasks.len(), 3);
}

/// A later minor version may add fields without changing the format version.
#[test]
fn unknown_fields_from_a_newer_version_are_ignored() {
    let later = |object: &mut serde_json::Value| {
        if let Some(object) = object.as_object_mut() {
            object.insert(
                "of_a_later_version".to_owned(),
                serde_json::json!([{ "anything": 1 }]),
            );
        }
    };
    for line in COMMANDS.lines() {
        let mut change: serde_json::Value = serde_json::from_str(line).unwrap();
        later(&mut change);
        let kinds = change["body"].as_object_mut().unwrap();
        kinds.values_mut().for_each(later);
        let read: LogItem = serde_json::from_value(change).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line);
    }
    let mut snapshot: serde_json::Value = serde_json::from_str(SNAPSHOT).unwrap();
    later(&mut snapshot);
    later(&mut snapshot["body"]);
    for table in ["connectors", "workers"] {
        let rows = snapshot["body"][table].as_object_mut().unwrap();
        rows.values_mut().for_each(later);
    }
    let read = ClusterState::decode(snapshot.to_string().as_bytes()).unwrap();
    assert_eq!(String::from_utf8(read.encode()).unwrap(), SNAPSHOT.trim_end());
}

#[test]
fn newer_format_version_is_rejected() {
    let newer = SNAPSHOT.replacen(&format!(r#"{{"version":{FORMAT_VERSION}"#), r#"{"version":2"#, 1);
    let error = ClusterState::decode(newer.as_bytes()).unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(
        cause.starts_with("the format version is 2, but this build reads version 1"),
        "{cause}"
    );
    let line = r#"{"version":2,"body":{"unheard_of":{}}}"#;
    let error = serde_json::from_str::<LogItem>(line).unwrap_err().to_string();
    assert!(error.starts_with("the format version is 2"), "{error}");
}

#[test]
fn truncated_snapshot_is_rejected() {
    assert!(ClusterState::decode(&SNAPSHOT.as_bytes()[..SNAPSHOT.len() / 2]).is_err());
}
