//! Compatibility tests: data on disk and peer messages written by version 1 must stay readable. A new field needs a
//! default for nodes that do not send it, and must be ignored by nodes that do not know it.

use std::collections::BTreeSet;
use std::fmt::Debug;

use openraft::EntryPayload;
use openraft::error::{Infallible, InstallSnapshotError, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::election::{PreVote, PreVoteAnswer};
use crate::handover::HandOver;
use crate::peer_disks::KnownDisks;
use crate::types::{Entry, SnapshotMeta, TypeConfig, Vote};

const ENTRIES: &str = include_str!("../tests/golden/entries-v1.jsonl");
const VOTE: &str = include_str!("../tests/golden/vote-v1.json");
const SNAPSHOT_META: &str = include_str!("../tests/golden/snapshot-meta-v1.json");
/// Samples with and without a revision.
const KNOWN: &str = include_str!("../tests/golden/known-v1.jsonl");
/// Each line holds the name of a request or response, followed by its body.
const PEERS: &str = include_str!("../tests/golden/peers-v1.txt");

/// Parses `text`, and checks that it round-trips unchanged and that unknown fields from a later version are ignored.
fn checked<T: Serialize + DeserializeOwned + Debug>(text: &str) -> T {
    let read: T = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert_eq!(serde_json::to_string(&read).unwrap(), text);
    let mut later: Value = serde_json::from_str(text).unwrap();
    add_members(&mut later);
    let skipping: T =
        serde_json::from_value(later.clone()).unwrap_or_else(|error| panic!("{error}: {later}"));
    assert_eq!(serde_json::to_string(&skipping).unwrap(), text);
    read
}

/// Adds an unknown field to every object that represents a struct. Objects with one key may be enum variants, and
/// objects with numeric keys are maps, so both are skipped.
fn add_members(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.values_mut().for_each(add_members);
            let is_map = members.keys().any(|key| key.parse::<u64>().is_ok());
            if members.len() > 1 && !is_map {
                members.insert("of_a_later_version".to_owned(), json!({ "anything": [1] }));
            }
        }
        Value::Array(values) => values.iter_mut().for_each(add_members),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn entries_votes_and_snapshot_metadata_match_the_golden_files() {
    let kind = |line: &str| match checked::<Entry>(line).payload {
        EntryPayload::Blank => "blank",
        EntryPayload::Normal(_) if line.contains(r#""part":"#) => "part",
        EntryPayload::Normal(_) => "normal",
        EntryPayload::Membership(_) => "membership",
    };
    let kinds: Vec<&str> = ENTRIES.lines().map(kind).collect();
    assert_eq!(kinds, ["membership", "blank", "normal", "part", "part"]);
    checked::<Vote>(VOTE.trim_end());
    checked::<SnapshotMeta>(SNAPSHOT_META.trim_end());
    KNOWN.lines().for_each(|line| drop(checked::<KnownDisks>(line)));
}

#[test]
fn peer_messages_match_the_golden_file() {
    let mut names = BTreeSet::new();
    for line in PEERS.lines() {
        let (name, body) = line.split_once(' ').expect(line);
        names.insert(name);
        match name {
            "append_entries" => drop(checked::<AppendEntriesRequest<TypeConfig>>(body)),
            "append_entries_answer" => {
                drop(checked::<Result<AppendEntriesResponse<u64>, RaftError<u64>>>(
                    body,
                ));
            }
            "vote" => drop(checked::<VoteRequest<u64>>(body)),
            "vote_answer" => drop(checked::<Result<VoteResponse<u64>, RaftError<u64>>>(body)),
            "install_snapshot" => drop(checked::<InstallSnapshotRequest<TypeConfig>>(body)),
            "install_snapshot_answer" => drop(checked::<
                Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>,
            >(body)),
            "canvass" => drop(checked::<PreVote>(body)),
            "canvass_answer" => drop(checked::<Result<PreVoteAnswer, Infallible>>(body)),
            "hand_over" => drop(checked::<HandOver>(body)),
            "hand_over_answer" => drop(checked::<Result<(), Infallible>>(body)),
            other => panic!("{other} is no message"),
        }
    }
    assert_eq!(names.len(), 10, "every message and every answer: {names:?}");
}
