//! Changes that are split across several Raft log entries.

use towpath_state::{Change, ClusterState, Expect, ItemOutcome, LogItem, Origin};
use towpath_types::{ConnectorKind, Protocol, TargetState};

use crate::cluster::{config, name};

fn put(value: &str) -> Change {
    Change::PutConnector {
        name: name("orders"),
        config: config(&[("connector.class", "FileSource"), ("text", value)]),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    }
}

fn parts(value: &str, id: &str) -> Vec<LogItem> {
    LogItem::new(put(value), None, Protocol::CURRENT).split(id, 50)
}

#[test]
fn split_change_is_reassembled_across_snapshots() {
    let change = put(&"ä\"€\n𝄞".repeat(50));
    let origin = Origin { at_ms: 7, by: None };
    let mut expected = ClusterState::new();
    let outcome = expected.apply_from(&change, Some(&origin));

    for protocol in [Protocol::PREVIOUS, Protocol::CURRENT] {
        for bytes in [4, 7, 100, 100_000] {
            let parts = LogItem::new(change.clone(), Some(origin.clone()), protocol).split("a", bytes);
            let mut state = ClusterState::new();
            for (left, part) in (0..parts.len()).rev().zip(&parts) {
                let part: LogItem = serde_json::from_str(&serde_json::to_string(part).unwrap()).unwrap();
                let applied = state.apply_item(part).unwrap();
                if left > 0 {
                    assert_eq!(applied, ItemOutcome::PartKept);
                    state = ClusterState::decode(&state.encode()).unwrap();
                } else {
                    assert_eq!(applied, ItemOutcome::Applied(outcome.clone()));
                }
            }
            assert!(state == expected, "nothing is left of the parts");
        }
    }
}

#[test]
fn parts_of_different_changes_are_never_combined() {
    let one = parts("1", "a");
    let two = parts("2", "b");
    assert!(one.len() > 2);
    let mut expected = ClusterState::new();
    let outcome = expected.apply(&put("2"));

    let mut state = ClusterState::new();
    let mut apply = |part: &LogItem| state.apply_item(part.clone()).unwrap();
    assert_eq!(apply(&one[0]), ItemOutcome::PartKept);
    assert_eq!(apply(&two[0]), ItemOutcome::PartKept);
    assert_eq!(apply(&one[1]), ItemOutcome::PartsMissing);
    assert_eq!(apply(&two[2]), ItemOutcome::PartsMissing);
    let last = two[1..].iter().map(&mut apply).last();
    assert_eq!(last, Some(ItemOutcome::Applied(outcome)));

    apply(&one[0]);
    assert_eq!(apply(&LogItem::discard_parts()), ItemOutcome::PartsDropped);
    assert!(state == expected, "what was given up takes no room");
}
