//! Tests for splitting bulks and parsing the outcome of each entry.

use towpath_connect::{ConnectRecord, SinkRecord, TimestampType, Value};
use towpath_search_client::retry::RetryCause;

use super::*;
use crate::tracker::Tracker;

const ENTRY: Entry = Entry {
    action: Action::Index,
    sharing: Sharing::Alone,
};

/// Builds a bulk whose entries have these texts, at offsets 0, 1, 2 and so on.
fn bulk(texts: &[&str], entry: Entry) -> Bulk {
    let record = ConnectRecord::of_value("t".into(), None, Value::Null);
    let record = |offset| SinkRecord::new(record.clone(), 0, offset, TimestampType::CreateTime);
    let partition = Tracker::default().partition(&record(0));
    let mut bulk = Bulk::new();
    for (offset, text) in (0..).zip(texts) {
        let start = bulk.body.len();
        bulk.body.extend_from_slice(text.as_bytes());
        bulk.operations.push(Operation {
            entry,
            partition: Arc::clone(&partition),
            record: record(offset).reference(),
            text: start..bulk.body.len(),
        });
    }
    bulk
}

fn parts(bulk: &Bulk) -> Vec<(i64, &str)> {
    let text = |operation: &Operation| std::str::from_utf8(&bulk.body[operation.text.clone()]).unwrap();
    bulk.operations
        .iter()
        .map(|operation| (operation.offset(), text(operation)))
        .collect()
}

#[test]
fn the_last_entry_can_be_split_off() {
    let mut first = bulk(&["aa\n", "b\n", "ccc\n"], ENTRY);
    let last = first.split_last().unwrap();
    assert_eq!(parts(&first), [(0, "aa\n"), (1, "b\n")]);
    assert_eq!(first.body, b"aa\nb\n");
    assert_eq!(parts(&last), [(2, "ccc\n")]);
    assert_eq!(last.body, b"ccc\n");
}

#[test]
fn bulk_splits_in_half_unless_it_has_a_single_entry() {
    let mut first = bulk(&["a", "bb", "ccc"], ENTRY);
    let second = first.split_half().unwrap();
    assert_eq!((parts(&first), first.body.len()), (vec![(0, "a")], 1));
    assert_eq!(
        (parts(&second), second.body.len()),
        (vec![(1, "bb"), (2, "ccc")], 5)
    );
    assert!(first.split_half().is_none());
}

#[test]
fn retain_preserves_the_body_of_the_remaining_entries() {
    let mut some = bulk(&["a", "bb", "ccc", "d"], ENTRY);
    some.retain(|number, _| number % 2 == 1);
    assert_eq!(parts(&some), [(1, "bb"), (3, "d")]);
    assert_eq!(some.body, b"bbd");
}

fn verdict_of(item: &str, entry: Entry) -> Verdict {
    let bulk = bulk(&["x"], entry);
    let body = format!("{{\"errors\":true,\"items\":[{item}]}}");
    let response = Response::parse(body.as_bytes(), 1).unwrap();
    response.verdicts(&bulk.operations).remove(0)
}

fn entry(action: Action, sharing: Sharing) -> Entry {
    Entry { action, sharing }
}

fn failed(status: u16, kind: &str, reason: &str) -> String {
    format!(
        r#"{{"index":{{"status":{status},"_index":".ds-1","error":{{"type":"{kind}","reason":"{reason}"}}}}}}"#
    )
}

#[test]
fn server_error_on_a_bulk_item_is_retriable() {
    let closed = failed(500, "node_closed_exception", "node closed");
    for (item, action, problem) in [
        (
            closed.as_str(),
            Action::Index,
            "node_closed_exception: node closed",
        ),
        (r#"{"delete":{"status":599}}"#, Action::Delete, "status 599"),
    ] {
        let expected = Verdict::Retriable(RetryCause::ServerError, problem.to_owned());
        assert_eq!(verdict_of(item, entry(action, Sharing::Alone)), expected);
    }
}

#[test]
fn version_conflict_is_classified_by_action_and_versioning_mode() {
    let conflict = |current: i64, ours: i64| {
        let reason = format!(
            "[k]: version conflict, current version [{current}] is higher than the one provided [{ours}]"
        );
        failed(409, "version_conflict_engine_exception", &reason)
    };
    let there = failed(
        409,
        "version_conflict_engine_exception",
        "[k]: version conflict, document already exists (current version [1])",
    );

    let cases = [
        (&there, Action::Create, Sharing::Alone, Verdict::Written),
        (
            &there,
            Action::Create,
            Sharing::FirstOnly,
            Verdict::Exists {
                index: Some(".ds-1".to_owned()),
            },
        ),
        (&there, Action::Update, Sharing::InTurn(1), Verdict::Contended),
        (
            &conflict(9, 5),
            Action::Index,
            Sharing::ByOffset(1),
            Verdict::Newer { current: 9 },
        ),
        (
            &conflict(9, 5),
            Action::Delete,
            Sharing::ByOffset(1),
            Verdict::Newer { current: 9 },
        ),
        (
            &conflict(9, 5),
            Action::Index,
            Sharing::ByOwnVersion,
            Verdict::Written,
        ),
        (
            &failed(409, "x", ""),
            Action::Index,
            Sharing::ByOffset(1),
            Verdict::Newer { current: i64::MAX },
        ),
    ];

    for (item, action, sharing, expected) in cases {
        assert_eq!(
            verdict_of(item, entry(action, sharing)),
            expected,
            "{item} {sharing:?}"
        );
    }
}

#[test]
fn bulk_item_responses_are_classified_by_status_and_error_type() {
    let busy = |text: &str| Verdict::Retriable(RetryCause::Busy, text.to_owned());
    let full = "index [i] blocked by: [FORBIDDEN/12/index read-only / allow delete (api)];";
    let closed = "index [i] blocked by: [FORBIDDEN/8/index write (api)];";
    let cases = [
        (
            r#"{"index":{"status":201}}"#.to_owned(),
            Action::Index,
            Verdict::Written,
        ),
        (
            r#"{"update":{"status":200}}"#.to_owned(),
            Action::Update,
            Verdict::Written,
        ),
        (
            r#"{"delete":{"status":404}}"#.to_owned(),
            Action::Delete,
            Verdict::Written,
        ),
        (
            failed(429, "rejected", "queue full"),
            Action::Index,
            busy("rejected: queue full"),
        ),
        (
            failed(503, "unavailable", "no shard"),
            Action::Index,
            busy("unavailable: no shard"),
        ),
        (
            failed(403, "cluster_block_exception", full),
            Action::Index,
            busy(&format!("cluster_block_exception: {full}")),
        ),
        (
            failed(403, "cluster_block_exception", closed),
            Action::Index,
            Verdict::Refused(format!("cluster_block_exception: {closed}")),
        ),
    ];

    for (item, action, expected) in cases {
        assert_eq!(
            verdict_of(&item, entry(action, Sharing::Alone)),
            expected,
            "{item}"
        );
    }

    for kind in [
        "strict_dynamic_mapping_exception",
        "mapper_parsing_exception",
        "illegal_argument_exception",
        "action_request_validation_exception",
        "document_parsing_exception",
    ] {
        assert_eq!(
            verdict_of(&failed(400, kind, "why"), ENTRY),
            Verdict::Malformed(format!("{kind}: why"))
        );
    }
}

#[test]
fn bulk_response_with_wrong_item_count_or_invalid_json_is_an_error() {
    let error = Response::parse(br#"{"items":[]}"#, 1).unwrap_err();
    assert!(
        error.to_string().contains("has 0 items, but the request had 1"),
        "{error}"
    );
    assert!(Response::parse(b"<html>", 1).is_err());
}
