//! The cluster's protocol number, and the two encodings of the log.

use std::collections::BTreeSet;

use serde::Deserialize;
use towpath_state::{Change, ClusterState, LogItem, Origin};
use towpath_types::Protocol;

use crate::golden::{SNAPSHOT, apply_line};

/// The same history in both encodings, line by line.
const PROTOCOL_1: &str = include_str!("../golden/changes-protocol-1.jsonl");
const PROTOCOL_2: &str = include_str!("../golden/changes-protocol-2.jsonl");

#[derive(Deserialize)]
struct Proposal {
    change: Change,
    origin: Option<Origin>,
}

fn encode(change: Change, origin: Option<Origin>, protocol: u32) -> String {
    serde_json::to_string(&LogItem::new(change, origin, Protocol::new(protocol))).unwrap()
}

fn raise(to: u32) -> Change {
    let to = Protocol::new(to);
    Change::RaiseProtocol { to }
}

/// Returns the names of all variants of `Change`, which serde lists when it meets an unknown one.
fn all_kinds() -> BTreeSet<String> {
    let error = serde_json::from_str::<Change>(r#"{"?":0}"#)
        .unwrap_err()
        .to_string();
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

#[test]
fn change_is_written_in_the_encoding_of_the_cluster_protocol() {
    assert_eq!(PROTOCOL_1.lines().count(), PROTOCOL_2.lines().count());
    for (old, new) in PROTOCOL_1.lines().zip(PROTOCOL_2.lines()) {
        let Proposal { change, origin } = serde_json::from_str(new).expect(new);
        assert_eq!(encode(change.clone(), origin.clone(), 1), old);
        assert_eq!(encode(change, origin, 2), new);
    }
}

#[test]
fn every_kind_of_change_has_the_same_effect_in_both_encodings() {
    let mut from_old = ClusterState::new();
    let mut from_new = ClusterState::new();
    let mut effective = BTreeSet::new();
    for (old, new) in PROTOCOL_1.lines().zip(PROTOCOL_2.lines()) {
        let before = from_new.clone();
        assert_eq!(apply_line(&mut from_old, old), apply_line(&mut from_new, new));
        assert!(from_old == from_new, "{new}");

        let item: serde_json::Value = serde_json::from_str(new).unwrap();
        if from_new != before {
            effective.extend(item["change"].as_object().unwrap().keys().cloned());
        }
    }
    assert_eq!(effective, all_kinds(), "add a new kind to the golden files");
}

#[test]
fn change_without_an_origin_has_the_same_effect_in_both_encodings() {
    let mut states = [ClusterState::new(), ClusterState::new()];
    for line in PROTOCOL_2.lines() {
        let Proposal { change, .. } = serde_json::from_str(line).unwrap();
        for (protocol, state) in (1..).zip(&mut states) {
            apply_line(state, &encode(change.clone(), None, protocol));
        }
        assert!(states[0] == states[1], "{line}");
    }
    assert!(states[0].connector("scheduled").unwrap().runs().is_some());
}

#[test]
fn protocol_never_falls_and_survives_a_snapshot_and_a_restore() {
    let mut state = ClusterState::decode(SNAPSHOT.as_bytes()).unwrap();
    assert_eq!(state.protocol(), Protocol::new(1));
    state.apply(&raise(2)).unwrap();
    state.apply(&raise(1)).unwrap();

    let snapshot = include_str!("../golden/snapshot-protocol-2.json").trim_end();
    assert_eq!(String::from_utf8(state.encode()).unwrap(), snapshot);
    assert!(ClusterState::decode(snapshot.as_bytes()).unwrap() == state);

    let backup = state.to_backup();
    assert!(backup.starts_with(br#"{"towpath_backup":2,"#));
    let restored = ClusterState::from_backup(&backup).unwrap().into_restored();
    assert_eq!(restored.protocol(), Protocol::new(2));
}

#[test]
fn data_of_a_later_protocol_is_rejected() {
    let later = Protocol::CURRENT.get() + 1;
    let expected = format!("the cluster has been upgraded to protocol {later}");

    let error = serde_json::from_str::<LogItem>(&encode(raise(later), None, 2)).unwrap_err();
    assert!(error.to_string().starts_with(&expected), "{error}");

    let mut state = ClusterState::new();
    state.apply(&raise(later)).unwrap();
    let error = ClusterState::decode(&state.encode()).unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.starts_with(&expected), "{cause}");
}
