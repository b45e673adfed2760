//! Tests for classifying version conflicts.

use towpath_connect::{ConnectRecord, SinkRecord, TimestampType, Value};

use super::*;

const A: u64 = 1;
const B: u64 = 2;

fn record(offset: i64) -> RecordReference {
    let record = ConnectRecord::of_value("t".into(), None, Value::Null);
    SinkRecord::new(record, 0, offset, TimestampType::CreateTime).reference()
}

fn offsets(pending_conflicts: &[PendingConflict]) -> Vec<i64> {
    pending_conflicts
        .iter()
        .map(|pending| pending.record.place().offset)
        .collect()
}

#[test]
fn conflict_with_a_later_record_written_first_is_ignored() {
    let mut versions = Versions::default();
    versions.mark_buffered(Some(A), 1);
    versions.mark_buffered(Some(A), 5);
    versions.done(A, Some(5));
    assert!(versions.conflict(A, &record(1), 5));
    versions.done(A, Some(1));
    assert!(
        versions.documents.is_empty(),
        "nothing is kept of what is decided"
    );
}

#[test]
fn conflict_on_redelivery_is_resolved_when_the_newer_record_arrives() {
    let mut versions = Versions::default();
    versions.mark_buffered(Some(A), 1);
    assert!(!versions.conflict(A, &record(1), 5));
    versions.mark_buffered(Some(B), 2);
    assert!(
        versions.take_unexplained(false, Some(1_000)).is_empty(),
        "5 may still come"
    );
    assert_eq!(offsets(&versions.mark_buffered(Some(A), 5)), [1]);
    assert!(versions.take_unexplained(true, Some(6)).is_empty());
}

#[test]
fn newer_document_version_without_a_matching_record_is_detected() {
    let in_doubt = || {
        let mut versions = Versions::default();
        versions.mark_buffered(Some(A), 1);
        assert!(!versions.conflict(A, &record(1), 5));
        versions
    };

    assert_eq!(
        offsets(&in_doubt().take_unexplained(true, None)),
        [1],
        "there are no more records"
    );
    assert_eq!(offsets(&in_doubt().take_unexplained(false, Some(5))), [1]);

    let mut versions = in_doubt();
    versions.mark_buffered(Some(B), 5);
    assert_eq!(
        offsets(&versions.take_unexplained(false, Some(1_000))),
        [1],
        "5 is of another document"
    );

    versions.mark_buffered(Some(B), 6);
    versions.conflict(B, &record(6), 900);
    assert_eq!(
        offsets(&versions.take_unexplained(false, Some(1_000))),
        [6],
        "the index is known to have others' documents"
    );
}

#[test]
fn a_record_is_not_sent_again_after_a_later_one_was_written() {
    let mut versions = Versions::default();
    versions.mark_buffered(Some(A), 1);
    versions.mark_buffered(Some(A), 5);
    assert!(!versions.is_overtaken(A, 1));
    versions.done(A, Some(5));
    assert!(versions.is_overtaken(A, 1) && !versions.is_overtaken(B, 1));
}
