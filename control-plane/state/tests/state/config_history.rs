//! Retention of a connector's configuration history.

use towpath_state::{Change, ClusterState, Expect, Origin};
use towpath_types::{ConnectorKind, TargetState};

use crate::cluster::{config, name};

fn put(topic: &str) -> Change {
    put_config(&[("topic", topic)])
}

fn put_config(entries: &[(&str, &str)]) -> Change {
    Change::PutConnector {
        name: name("orders"),
        config: config(entries),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    }
}

fn submit(state: &mut ClusterState, topics: &str) {
    let origin = Origin::default();
    for topic in topics.split(' ') {
        state.apply_from(&put(topic), Some(&origin)).unwrap();
    }
}

/// The first letter of each revision's topic.
fn kept(state: &ClusterState) -> String {
    let revisions = state.connector("orders").unwrap().revisions();
    revisions
        .iter()
        .filter_map(|kept| kept.config.get("topic")?.chars().next())
        .collect()
}

#[test]
fn history_keeps_ten_earlier_configs_and_ignores_resubmissions() {
    let mut state = ClusterState::new();
    submit(&mut state, "a b c d e f g h i j k l m m m");
    assert_eq!(kept(&state), "cdefghijklm");
}

#[test]
fn history_keeps_fewer_configs_if_they_are_large() {
    let mut state = ClusterState::new();
    for letter in ["a", "b", "c", "d", "e"] {
        submit(&mut state, &letter.repeat(100_000));
    }
    assert_eq!(kept(&state), "cde");
}

#[test]
fn history_survives_a_backup_and_is_deleted_with_the_connector() {
    let mut state = ClusterState::new();
    submit(&mut state, "s3cret b");
    let mut state = ClusterState::from_backup(&state.to_backup())
        .unwrap()
        .into_restored();
    assert_eq!(kept(&state), "sb");
    state.apply(&Change::delete(name("orders"))).unwrap();
    assert!(!String::from_utf8(state.encode()).unwrap().contains("s3cret"));
}

#[test]
fn history_restarts_after_a_change_that_an_early_release_logged() {
    let mut state = ClusterState::new();
    submit(&mut state, "a b");
    let body = put("c");
    let without_history = serde_json::json!({"version": 1, "body": body, "origin": {"at_ms": 0}});
    state
        .apply_item(serde_json::from_value(without_history).unwrap())
        .unwrap();
    submit(&mut state, "d");
    assert_eq!(kept(&state), "cd");
}

#[test]
fn history_and_backups_keep_only_the_passwords_that_are_still_in_use() {
    let origin = Origin::default();
    let before = [
        ("db.password", "leaked-1"),
        ("db.url", "postgresql://me:leaked-2@db/shop"),
        ("api.token", "leaked-3"),
        ("registry.password", "unchanged"),
        ("store.url", "jdbc:mysql://old/shop?password=unchanged"),
        ("proxy.password", "${env:OLD}"),
    ];
    let after = [
        ("db.password", "new"),
        ("db.url", "postgresql://me:new@db/shop"),
        ("registry.password", "unchanged"),
        ("store.url", "jdbc:mysql://new/shop?password=unchanged"),
        ("proxy.password", "${env:NEW}"),
    ];

    let mut state = ClusterState::new();
    for entries in [&before[..], &after] {
        state.apply_from(&put_config(entries), Some(&origin)).unwrap();
    }

    let revisions = state.connector("orders").unwrap().revisions();
    let kept = before.map(|(key, _)| revisions[0].config.get(key).unwrap());
    assert_eq!(kept[..3], ["[hidden]"; 3]);
    assert_eq!(kept[3..], before.map(|(_, value)| value)[3..]);
    assert!(!String::from_utf8_lossy(&state.encode()).contains("leaked"));
}
