//! How the writer and its readers offer, begin, pause and refuse scans.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use towpath_connect::copy::{CopyReport, LoadState, TableReport};
use towpath_copy::connector::readers::{Reader, Readers};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{LoadMode, LoadRequest, Problem, ScanRequest};
use towpath_copy::source::{LoadId, Scannable, Snapshot};

use super::sample;
use super::source::{SCAN_MIN_BYTES, Source};

const LARGE: Scannable = Scannable {
    bytes: SCAN_MIN_BYTES,
    rows: 10,
    may_repeat_keys: true,
};
const MAX_SNAPSHOT_AGE: Duration = Duration::from_secs(121);

/// The report of a sink that has read everything, and has the same request for both tables.
fn wanting(source: &Source, mode: Option<LoadMode>, scan: Option<ScanRequest>) -> CopyReport {
    let request = LoadRequest {
        mode: mode.map(i32::from),
        scan,
    };
    let table = |id| TableReport {
        id,
        load: LoadState::Wanted,
        load_request: request.encode_to_vec(),
        ..TableReport::default()
    };
    CopyReport {
        tables: [1, 2].map(table).into(),
        ..source.report(1, LoadState::Wanted)
    }
}

/// Reports one sink at each cursor.
fn request_scans(source: &mut Source, position: u64, cursors: &[&'static str]) {
    let reports = Vec::from_iter(cursors.iter().map(|&cursor| {
        let scan = ScanRequest {
            position,
            cursor: cursor.into(),
            keys: Vec::new(),
        };
        wanting(source, Some(LoadMode::Unspecified), Some(scan))
    }));
    source.writer.observe(&reports, source.now);
}

/// A source at position 100, with a scan whose snapshot is at position 102.
fn opened() -> (Source, LoadId) {
    let mut source = Source::new(1000);
    request_scans(&mut source, 100, &["a"]);
    let (id, _) = source.writer.prepare_scan(&[1], Some(LARGE)).unwrap();
    source.writer.begin_load(id, Snapshot::new(102, |_| false), 0);
    (source, id)
}

#[test]
fn offer_depends_on_the_sink_and_the_size() {
    for (mode, bytes, expected) in [
        (None, SCAN_MIN_BYTES, false),
        (Some(LoadMode::OneSnapshot), SCAN_MIN_BYTES, false),
        (Some(LoadMode::Unspecified), SCAN_MIN_BYTES - 1, false),
        (Some(LoadMode::Unspecified), SCAN_MIN_BYTES, true),
        (Some(LoadMode::Scans), 0, true),
    ] {
        let mut source = Source::new(1000);
        source.writer.observe(&[wanting(&source, mode, None)], source.now);
        let scannable = Some(Scannable { bytes, ..LARGE });
        assert_eq!(
            source.writer.uses_scans(&[1], scannable),
            expected,
            "{mode:?} {bytes}"
        );
        assert!(!source.writer.uses_scans(&[1, 2], scannable));
        assert!(!source.writer.uses_scans(&[1], None));

        let id = source.writer.prepare_load(1).unwrap();
        source.writer.begin_load(id, Snapshot::new(100, |_| true), 0);
        let kind = source.poll().remove(0).entries.remove(0).kind;
        assert!(matches!(kind, Some(Kind::LoadBegin(begin)) if begin.knows_requests == mode.is_some()));
    }
}

#[test]
fn offers_reserve_the_readers_until_the_sink_answers() {
    let mut source = Source::new(1000);
    let readers = Readers::new(100);
    source
        .writer
        .observe(&[wanting(&source, Some(LoadMode::Scans), None)], source.now);
    for table in [1, 2] {
        assert!(readers.has_room(&source.writer));
        assert_eq!(source.writer.prepare_scan(&[table], Some(LARGE)), None);
    }
    assert_eq!(source.events(), ["offer", "offer"]);
    assert!(!readers.has_room(&source.writer));
    assert!(source.writer.wanted_loads().is_empty());

    request_scans(&mut source, 100, &[""]);
    assert!(readers.has_room(&source.writer));
    assert!(source.writer.is_resumed(1));
}

#[test]
fn much_smaller_tables_pass_paused_loads_which_take_turns() {
    const HUGE: u64 = 1 << 40;
    let order = |source: &Source| {
        let mut loads = [(5, HUGE / 2), (1, HUGE), (2, 2 * HUGE), (4, HUGE / 100), (3, 0)];
        source.writer.sort_loads(&mut loads, |load| *load);
        loads.map(|(table, _)| table)
    };
    assert_eq!(order(&Source::new(1000)), [3, 4, 5, 1, 2]);

    let mut source = Source::new(1000);
    request_scans(&mut source, 100, &["a"]);
    assert_eq!(order(&source), [3, 4, 1, 2, 5]);

    let (id, _) = source.writer.prepare_scan(&[1], Some(LARGE)).unwrap();
    source.writer.begin_load(id, Snapshot::new(100, |_| true), 0);
    source.writer.abort_load(id, None);
    source.poll();
    assert_eq!(order(&source), [3, 4, 2, 1, 5]);
}

#[test]
fn request_waits_until_a_replay_reaches_its_position() {
    let mut source = Source::new(1000);
    request_scans(&mut source, 101, &["a"]);
    assert!(source.writer.wanted_loads().is_empty());
    source.commit();
    assert_eq!(source.writer.wanted_loads(), [1, 2]);
}

#[test]
fn scan_begins_at_its_snapshot_and_repeats_no_changes() {
    let (mut source, id) = opened();
    source.transaction(1, &["x"]);
    assert!(!source.writer.has_begun(id));
    source.transaction(1, &["y"]);
    source.writer.scan_rows(id, 0, Bytes::new(), "b".into());
    source.writer.finish_load(id);
    assert_eq!(
        source.events(),
        ["101: t1 x", "102: t1 y", "scan at 102", "rows", "end"]
    );
}

#[test]
fn scan_that_has_not_begun_reports_its_problem() {
    let (mut source, id) = opened();
    source.writer.abort_load(id, Some(Problem::new("denied", "")));
    assert_eq!(source.events(), ["scan at 100", "abort: denied"]);
}

#[test]
fn unusable_requests_are_refused_once() {
    let (mut source, id) = opened();
    source.writer.refuse_scan(id);
    assert_eq!(source.writer.prepare_scan(&[2], None), None);
    assert_eq!(source.events(), ["refusal", "refusal"]);
    assert!(source.writer.wanted_loads().is_empty());
}

#[test]
fn sinks_at_different_cursors_take_turns() {
    let mut source = Source::new(1000);
    for expected in ["a", "b", "a", "b"] {
        request_scans(&mut source, 100, &["a", "b"]);
        let (id, request) = source.writer.prepare_scan(&[1], Some(LARGE)).unwrap();
        assert_eq!(request.cursor, expected);
        source.writer.begin_load(id, Snapshot::new(100, |_| true), 0);
        source.writer.abort_load(id, None);
        source.poll();
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_scan_closes_its_snapshot_and_delivers_its_rows_later() {
    let (mut source, id) = opened();
    let (snapshot, closed) = oneshot::channel::<()>();
    let mut readers = Readers::new(1000);
    readers.push(Reader::spawn_scan(
        id,
        source.writer.settings(),
        |mut chunks| async move {
            loop {
                chunks.push(|rows| rows.extend(sample::row(&["1", "a"])));
                if chunks.send_scanned("b".into()).await.is_break() {
                    break;
                }
            }
            drop(snapshot);
            chunks.close(None).await;
        },
    ));
    assert!(timeout(MAX_SNAPSHOT_AGE, closed).await.is_ok());
    assert_eq!(readers.pump(&mut source.writer), 0);
    assert!(timeout(Duration::from_hours(2), readers.ready()).await.is_err());

    source.writer.advance(102, 1);
    readers.pump(&mut source.writer);
    assert_eq!(source.events(), ["scan at 102", "rows", "rows", "rows", "abort"]);
}

#[tokio::test(start_paused = true)]
async fn scan_uses_its_whole_time_while_the_stream_lags() {
    let (mut source, id) = opened();
    let (snapshot, mut closed) = oneshot::channel();
    let mut readers = Readers::new(1000);
    readers.push(Reader::spawn_scan(
        id,
        source.writer.settings(),
        |mut chunks| async move {
            let mut read = Vec::new();
            loop {
                let cursor = read.len().to_string();
                let row = sample::row(&[&cursor, "a"]);
                chunks.push(|rows| rows.extend(&row));
                read.push((cursor.clone().into(), row));
                if chunks.send_scanned(cursor.into()).await.is_break() {
                    break;
                }
            }
            snapshot.send(read).unwrap();
            chunks.close(None).await;
        },
    ));

    // The source polls once a second, and its stream stays behind for longer than the scan may take.
    for _ in 0..MAX_SNAPSHOT_AGE.as_secs() {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(readers.pump(&mut source.writer), 0);
    }
    let read: Vec<(Bytes, Bytes)> = closed.try_recv().unwrap();
    assert!(read.len() > 60, "{}", read.len());

    source.writer.advance(102, 1);
    readers.pump(&mut source.writer);
    while source.writer.is_loading(id) {
        timeout(MAX_SNAPSHOT_AGE, readers.ready()).await.unwrap();
        readers.pump(&mut source.writer);
    }
    let entries = source.poll().into_iter().flat_map(|batch| batch.entries);
    let sent = entries.filter_map(|entry| match entry.kind {
        Some(Kind::LoadRows(rows)) if rows.count > 0 => Some((rows.cursor, rows.rows)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(sent), read);
}

#[tokio::test(start_paused = true)]
async fn scan_whose_query_hangs_closes_its_snapshot() {
    let (mut source, id) = opened();
    let (snapshot, closed) = oneshot::channel::<()>();
    let mut readers = Readers::new(1000);
    readers.push(Reader::spawn_scan(
        id,
        source.writer.settings(),
        |chunks| async move {
            let _held = (snapshot, chunks);
            std::future::pending::<()>().await;
        },
    ));
    assert!(timeout(MAX_SNAPSHOT_AGE, closed).await.is_ok());

    source.writer.advance(102, 1);
    readers.ready().await;
    readers.pump(&mut source.writer);
    assert_eq!(source.events(), ["scan at 102", "abort"]);
}
