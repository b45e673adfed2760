//! The bytes of format 1 of the stored state, which every later release must read.

use std::sync::Arc;

use bytes::Bytes;
use towpath_copy::messages::{Departure, Problem, StagingPhase, StreamState, Table, TableProgress};
use towpath_copy::sink::{CopyState, Stored, TableCopy};

const STREAM: &[u8] =
    b"\x08\x01\x12\x05topic\x18\x03\x20\x04\x28\x05\x30\x01\x3a\x06engine\x42\x06origin\x48\x09\
    \x50\x0a\x58\x0b\x60\x0c\x68\x0d\x70\x0e\x78\x01\x82\x01\x05other\x88\x01\x11";
const TABLE: &[u8] =
    b"\x0a\x02\x18\x01\x12\x02\x18\x02\x1a\x02\x18\x03\x22\x27\x08\x01\x10\x02\x18\x02\x20\x01\
    \x28\x01\x30\x06\x3a\x03why\x42\x06\x0a\x01a\x12\x01b\x4a\x06\x0a\x01c\x12\x01d\x50\x04\x58\x0b\x60\x0c";

fn stored(stream: &'static [u8], table: &'static [u8]) -> Stored {
    Stored {
        token: 1,
        stream: Bytes::from_static(stream),
        tables: vec![Bytes::from_static(table)],
        ..Stored::default()
    }
}

#[test]
fn state_of_format_1_is_read_whole() {
    let stream = StreamState {
        format: 1,
        topic_id: "topic".into(),
        offset: 3,
        run: 4,
        sequence: 5,
        wants_start: true,
        engine: "engine".into(),
        origin: "origin".into(),
        log: 9,
        resync: 10,
        request: 11,
        position: 12,
        time: 13,
        catalog_position: 14,
        has_catalog: true,
        refused_origin: Some("other".into()),
        last_number: 17,
        ..StreamState::default()
    };
    let progress = TableProgress {
        number: 1,
        id: Some(2),
        departure: Departure::Released.into(),
        is_frozen: true,
        is_inherited: true,
        cohort: 6,
        reload_reason: "why".into(),
        stream_problem: Some(Problem::new("a", "b")),
        step_problem: Some(Problem::new("c", "d")),
        phase: StagingPhase::Following.into(),
        loaded_rows: 11,
        estimated_rows: 12,
        ..TableProgress::default()
    };
    let [wanted, visible, staging] = [1, 2, 3].map(|generation| {
        Some(Arc::new(Table {
            generation,
            ..Table::default()
        }))
    });
    let tables = vec![TableCopy {
        wanted,
        visible,
        staging,
        progress,
        ..TableCopy::default()
    }];
    assert_eq!(
        stored(STREAM, TABLE).decode().unwrap(),
        CopyState {
            stream,
            tables,
            foldings: Vec::new()
        }
    );
}

#[test]
fn state_that_is_newer_or_damaged_is_refused() {
    let error = |stream, table| stored(stream, table).decode().unwrap_err().to_string();
    assert!(error(b"\x08\x02", TABLE).contains("has format 2"));
    assert!(error(STREAM, &TABLE[..20]).contains("is damaged"));
}
