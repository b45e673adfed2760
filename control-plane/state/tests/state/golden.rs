//! Version 1 logs and snapshots must stay readable and keep their meaning.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use towpath_state::{
    ClusterState, Collected, Command, CommandPart, FORMAT_VERSION, FormatVersion, Origin, Versioned,
};
use towpath_types::{ConnectorName, TargetState};

const COMMANDS: &str = include_str!("../golden/commands-v1.jsonl");
const SNAPSHOT: &str = include_str!("../golden/snapshot-v1.json");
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
/// Commands that cover the `implementation` field of connectors and plugins.
pub(crate) const JAVA_COMMANDS: &str = include_str!("../golden/java-commands-v1.jsonl");
/// Commands that cover join tokens.
const JOIN_COMMANDS: &str = include_str!("../golden/join-tokens-commands-v1.jsonl");
const JOIN_SNAPSHOT: &str = include_str!("../golden/join-tokens-snapshot-v1.json");
/// Commands that cover the cluster identity.
const IDENTITY_COMMANDS: &str = include_str!("../golden/identity-commands-v1.jsonl");
const IDENTITY_SNAPSHOT: &str = include_str!("../golden/identity-snapshot-v1.json");
/// The parts of a split command, and a snapshot taken between them.
const PARTS: &str = include_str!("../golden/parts-v1.jsonl");
const UNFINISHED_SNAPSHOT: &str = include_str!("../golden/unfinished-snapshot-v1.json");

pub(crate) fn commands(lines: &str) -> Vec<Command> {
    lines
        .lines()
        .map(|line| serde_json::from_str::<Versioned<Command>>(line).expect(line).body)
        .collect()
}

#[test]
fn version_1_commands_round_trip_unchanged() {
    let lines = [
        COMMANDS,
        DRAINED_COMMANDS,
        REPLACING_COMMANDS,
        KAFKA_COMMANDS,
        SETTLED_COMMANDS,
        SHARED_COMMANDS,
        JAVA_COMMANDS,
        JOIN_COMMANDS,
        IDENTITY_COMMANDS,
    ];
    for line in lines.iter().flat_map(|lines| lines.lines()) {
        let command: Versioned<Command> = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&command).unwrap(), line);
    }
}

#[test]
fn golden_files_cover_every_command_kind() {
    let kinds: BTreeSet<&str> = commands(&[COMMANDS, JOIN_COMMANDS].concat())
        .iter()
        .map(kind)
        .collect();
    assert_eq!(kinds.len(), 18, "{kinds:?}");
}

/// Fails to compile when a command is added, as a reminder to add a golden line and raise the count above.
fn kind(command: &Command) -> &'static str {
    match command {
        Command::PutConnector { .. } => "put_connector",
        Command::DeleteConnector { .. } => "delete_connector",
        Command::SetTargetState { .. } => "set_target_state",
        Command::RestartUnits { .. } => "restart_units",
        Command::RegisterWorker(_) => "register_worker",
        Command::RemoveWorker { .. } => "remove_worker",
        Command::SetDraining { .. } => "set_draining",
        Command::AssignUnits { .. } => "assign_units",
        Command::UnassignUnits { .. } => "unassign_units",
        Command::ReportUnitStates { .. } => "report_unit_states",
        Command::PutTaskConfigs { .. } => "put_task_configs",
        Command::CommitOffsets { .. } => "commit_offsets",
        Command::AlterOffsets { .. } => "alter_offsets",
        Command::ResetOffsets { .. } => "reset_offsets",
        Command::RecordTopics { .. } => "record_topics",
        Command::ResetTopics { .. } => "reset_topics",
        Command::SetLoggerLevel { .. } => "set_logger_level",
        Command::UseJoinToken { .. } => "use_join_token",
        Command::RaiseProtocol { .. } => "raise_protocol",
    }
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
    ] {
        let mut state = ClusterState::new();
        for command in commands(log) {
            state
                .apply(&command)
                .unwrap_or_else(|refusal| panic!("{refusal}: {command:?}"));
        }
        assert_eq!(String::from_utf8(state.encode()).unwrap(), snapshot.trim_end());
        assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    }
}

/// A command as stored in the Raft log.
#[derive(Serialize, Deserialize)]
struct Written {
    version: FormatVersion,
    body: Command,
    origin: Origin,
}

#[test]
fn commands_with_an_origin_round_trip_and_produce_the_golden_events() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in EVENTS_COMMANDS.lines() {
        let written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        // Versions without events ignore the origin, and must reach the same result.
        let read: Versioned<Command> = serde_json::from_str(line).unwrap();
        assert_eq!(older.apply(&read.body), outcome);
    }
    let snapshot = String::from_utf8(state.encode()).unwrap();
    assert_eq!(snapshot, EVENTS_SNAPSHOT.trim_end());
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    let mut without: serde_json::Value = serde_json::from_str(&snapshot).unwrap();
    assert!(
        without["body"]
            .as_object_mut()
            .unwrap()
            .remove("events")
            .is_some()
    );
    assert!(
        ClusterState::decode(without.to_string().as_bytes()).unwrap() == older,
        "nothing else depends on events"
    );
    let kinds: BTreeSet<&str> = state.events().iter().map(|event| event.kind.as_str()).collect();
    assert_eq!(kinds.len(), 17, "{kinds:?}");
}

#[test]
fn config_history_matches_golden_files_and_older_nodes_can_skip_it() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in include_str!("../golden/history-commands-v1.jsonl").lines() {
        let mut written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        written.origin.keeps_history = false;
        assert_eq!(older.apply_from(&written.body, Some(&written.origin)), outcome);
    }
    let snapshot = include_str!("../golden/history-snapshot-v1.json").trim_end();
    assert_eq!(String::from_utf8(state.encode()).unwrap(), snapshot);
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    let skipped = snapshot.replace("\"history\"", "\"unknown\"");
    assert!(ClusterState::decode(skipped.as_bytes()).unwrap() == older);
}

#[test]
fn runs_and_notices_match_golden_files_and_older_nodes_can_skip_them() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in include_str!("../golden/runs-commands-v1.jsonl").lines() {
        let mut written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        (written.origin.runs, written.origin.notices) = (Vec::new(), Vec::new());
        assert_eq!(older.apply_from(&written.body, Some(&written.origin)), outcome);
    }
    let snapshot = String::from_utf8(state.encode()).unwrap();
    assert!(
        snapshot.contains(include_str!("../golden/runs-v1.json").trim_end()),
        "{snapshot}"
    );
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    let kinds = |state: &ClusterState| {
        let events = state.events();
        events
            .iter()
            .map(|event| event.kind_name())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        kinds(&state),
        "CREATED RUN_MISSED RUN_STARTED RUN_SUCCEEDED ANYTHING"
    );

    // An older node skips the new fields of a snapshot, and knows the stored kind of every event.
    let skipped = snapshot
        .replace("\"runs\"", "\"unknown\"")
        .replace("\"notice\"", "\"unknown\"");
    let skipped = ClusterState::decode(skipped.as_bytes()).unwrap();
    assert_eq!(kinds(&skipped), "CREATED CHANGED CHANGED CHANGED CHANGED");
    let name = state.list().next().unwrap().as_str();
    assert_eq!(skipped.connector(name), older.connector(name));
}

#[test]
fn verifications_match_golden_files_and_older_nodes_can_skip_them() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in include_str!("../golden/verifications-commands-v1.jsonl").lines() {
        let mut written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        written.origin.verifications.clear();
        assert_eq!(older.apply_from(&written.body, Some(&written.origin)), outcome);
    }
    let snapshot = String::from_utf8(state.encode()).unwrap();
    let golden = include_str!("../golden/verifications-v1.json").trim_end();
    assert!(snapshot.contains(golden), "{snapshot}");
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    let skipped = snapshot.replace("\"verifications\"", "\"unknown\"");
    let skipped = ClusterState::decode(skipped.as_bytes()).unwrap();
    assert_eq!(skipped.connector("orders"), older.connector("orders"));
}

#[test]
fn losses_backfills_and_behavior_versions_match_golden_files_after_an_edit_and_a_restore() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in include_str!("../golden/losses-commands-v1.jsonl").lines() {
        let written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        assert_eq!(
            state.apply_from(&written.body, Some(&written.origin)),
            older.apply(&written.body)
        );
    }
    let restored = ClusterState::from_backup(&state.to_backup())
        .unwrap()
        .into_restored();
    let snapshot = String::from_utf8(restored.encode()).unwrap();
    assert!(
        snapshot.contains(include_str!("../golden/losses-v1.txt").trim_end()),
        "{snapshot}"
    );
    let config = older.connector("orders").unwrap().config_for_workers();
    assert_eq!(config.get("behavior.version"), None);

    state
        .apply(&Command::DeleteConnector {
            name: "orders".parse().unwrap(),
        })
        .unwrap();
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
        let written: Written = serde_json::from_str(&written.to_string()).unwrap();
        let mut state = ClusterState::new();
        state.apply_from(&written.body, Some(&written.origin)).unwrap();

        let restored = ClusterState::from_backup(&state.to_backup())
            .unwrap()
            .into_restored();
        let notes = Vec::from_iter(restored.connector("orders").unwrap().notes_for_workers());
        let expected = Vec::from_iter(is_noted.then_some(("debezium/version", "3.7")));
        assert_eq!(notes, expected, "{class} {configured:?} {logged:?}");
    }
}

#[test]
fn user_state_matches_the_golden_file_and_older_nodes_can_skip_it() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    let mut recorded = Vec::new();
    for line in include_str!("../golden/user-state-commands-v1.jsonl").lines() {
        let mut written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        written.origin.user_state = None;
        assert_eq!(older.apply_from(&written.body, Some(&written.origin)), outcome);

        let snapshot = String::from_utf8(state.encode()).unwrap();
        assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
        let skipped = snapshot.replace("\"recorded_user_state\"", "\"unknown\"");
        assert!(ClusterState::decode(skipped.as_bytes()).unwrap() == older);
        recorded.push(state.connector("orders").unwrap().recorded_user_state);
    }
    let (running, stopped) = (Some(TargetState::Running), Some(TargetState::Stopped));
    assert_eq!(recorded, [running, stopped, stopped, None]);
}

#[test]
fn saved_offsets_match_the_golden_file_and_older_nodes_can_skip_them() {
    let (mut state, mut older) = (ClusterState::new(), ClusterState::new());
    for line in include_str!("../golden/saved-offsets-commands-v1.jsonl").lines() {
        let mut written: Written = serde_json::from_str(line).expect(line);
        assert_eq!(serde_json::to_string(&written).unwrap(), line);
        let outcome = state.apply_from(&written.body, Some(&written.origin));
        written.origin.save_offsets = None;
        assert_eq!(older.apply_from(&written.body, Some(&written.origin)), outcome);
    }
    let snapshot = String::from_utf8(state.encode()).unwrap();
    let topics = r#""topics":[{"topic":"a","id":"1f","offsets":[[0,5]]}]"#;
    assert!(snapshot.contains(topics), "{snapshot}");
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);
    let skipped = snapshot.replace("\"saved_offsets\"", "\"unknown\"");
    assert!(ClusterState::decode(skipped.as_bytes()).unwrap() == older);
}

#[test]
fn older_node_that_ignores_cluster_identity_reaches_the_same_state() {
    let mut state = ClusterState::decode(SNAPSHOT.as_bytes()).unwrap();
    assert!(state.identity().is_unknown());
    let mut older = state.clone();
    let skipped = commands(&IDENTITY_COMMANDS.replace("\"identity\"", "\"unknown\""));
    for (command, skipped) in commands(IDENTITY_COMMANDS).iter().zip(&skipped) {
        assert_eq!(state.apply(command), older.apply(skipped));
    }
    let snapshot = String::from_utf8(state.encode()).unwrap();
    let skipped = snapshot.replace("\"identity\"", "\"unknown\"");
    assert!(ClusterState::decode(skipped.as_bytes()).unwrap() == older);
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
    let mut collected = None;
    for line in PARTS.lines() {
        let part: CommandPart = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&part).unwrap(), line);
        collected = Some(state.collect(&part).unwrap());
    }
    let name = ConnectorName::new("orders").unwrap();
    let command = Box::new(Command::DeleteConnector { name });
    assert_eq!(collected, Some(Collected::Whole(command)));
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
        let mut command: serde_json::Value = serde_json::from_str(line).unwrap();
        later(&mut command);
        let kinds = command["body"].as_object_mut().unwrap();
        kinds.values_mut().for_each(later);
        let read: Versioned<Command> = serde_json::from_value(command).unwrap();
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
    let error = serde_json::from_str::<Versioned<Command>>(line)
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("the format version is 2"), "{error}");
}

#[test]
fn truncated_snapshot_is_rejected() {
    assert!(ClusterState::decode(&SNAPSHOT.as_bytes()[..SNAPSHOT.len() / 2]).is_err());
}
