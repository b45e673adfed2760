//! When the writer starts, paces, ends and aborts loads.

use std::time::Duration;

use bytes::Bytes;
use towpath_connect::copy::{CopyReport, LoadState};
use towpath_copy::cells::MAX_ROW_BYTES;
use towpath_copy::messages::{Catalog, Problem, Prune, Table, TypeKind};
use towpath_copy::source::{LoadId, RowChange, RowTooLarge, Snapshot};

use super::sample;
use super::source::{RUN, Source, WINDOW_BYTES};

/// A source whose sink is receiving a load of table 1.
fn loading() -> (Source, LoadId) {
    let mut source = Source::new(1000);
    let load = source.writer.prepare_load(1).unwrap();
    source.writer.begin_load(load, Snapshot::new(100, |_| true), 0);
    assert_eq!(source.events(), ["begin"]);
    source.observe(1, LoadState::Receiving);
    (source, load)
}

/// A row whose second value has this many zeros. Its pages are never touched, so it needs no memory.
fn large_row(bytes: usize) -> Bytes {
    let mut header = vec![0];
    prost::encode_length_delimiter(bytes + 2, &mut header).unwrap();
    let mut row = vec![0; header.len() + bytes];
    row[..header.len()].copy_from_slice(&header);
    row.into()
}

#[test]
fn load_repeats_exactly_the_changes_that_its_snapshot_missed() {
    let mut source = Source::new(1000);
    let load = source.writer.prepare_load(1).unwrap();
    source.transaction(1, &["missed early"]);
    source.transaction(1, &["seen early"]);
    source.writer.begin_load(
        load,
        Snapshot::new(110, |transaction| transaction.id.is_multiple_of(2)),
        0,
    );
    source.transaction(1, &["missed"]);
    source.transaction(1, &["seen"]);
    source.transaction(2, &["other"]);
    assert_eq!(source.events().len(), 6, "all changes are also sent as usual");

    source.writer.load_rows(load, 1, sample::row(&["1", "a"]));
    source.writer.finish_load(load);
    assert_eq!(
        source.events(),
        ["rows", "load: t1 missed early", "load: t1 missed"]
    );

    source.transaction(1, &["seen late"]);
    source.transaction(1, &["missed late"]);
    source.writer.advance(110, 1);
    source.transaction(1, &["after"]);
    assert_eq!(
        source.events(),
        [
            "106: t1 seen late",
            "107: t1 missed late",
            "load: t1 missed late",
            "end",
            "111: t1 after"
        ]
    );
}

#[test]
fn spooled_changes_are_paced_and_keep_their_order_while_more_arrive() {
    let (mut source, load) = loading();
    let note = |number: usize| format!("{number:0100}");
    let (mut written, mut repeated) = (300, Vec::new());
    (0..written).for_each(|number| source.transaction(1, &[&note(number)]));
    source.writer.finish_load(load);
    while source.writer.is_loading(load) {
        source.begin();
        source.observe(1, LoadState::Receiving);
        source.insert(1, &note(written));
        source.commit();
        written += 1;
        let before = repeated.len();
        repeated.extend(
            source
                .events()
                .into_iter()
                .filter(|event| event.starts_with("load")),
        );
        assert!((1..2 * WINDOW_BYTES / 100).contains(&(repeated.len() - before)));
    }
    assert_eq!(
        repeated,
        Vec::from_iter((0..written).map(|number| format!("load: t1 {}", note(number))))
    );
}

#[test]
fn full_window_stops_rows_but_not_transactions_until_the_loading_sink_catches_up() {
    let (mut source, load) = loading();
    let (receiving, other) = (
        source.report(1, LoadState::Receiving),
        source.report(1, LoadState::None),
    );
    for _ in 0..WINDOW_BYTES / 1000 {
        assert!(source.writer.has_load_room());
        source
            .writer
            .load_rows(load, 1, sample::row(&["1", &"x".repeat(1000)]));
    }
    source.transaction(2, &["a"]);
    assert_eq!(source.events().last().unwrap(), "101: t2 a");
    source
        .writer
        .observe(&[receiving, source.report(1, LoadState::None)], source.now);
    assert!(!source.writer.has_load_room());
    source
        .writer
        .observe(&[source.report(1, LoadState::Receiving), other], source.now);
    assert!(source.writer.has_load_room());
}

#[test]
fn spool_empties_behind_a_sink_that_is_slower_than_the_writes() {
    let (mut source, load) = loading();
    let note = "x".repeat(700);
    (0..100).for_each(|_| source.transaction(1, &[&note]));
    source.writer.finish_load(load);

    // Each second, the source writes ten records of changes, and the sink processes eight records.
    let mut report = source.report(1, LoadState::Receiving);
    for _ in 0..600 {
        source.now += Duration::from_secs(1);
        report.sequence = source
            .report(1, LoadState::Receiving)
            .sequence
            .min(report.sequence + 8);
        source.writer.observe(std::slice::from_ref(&report), source.now);
        for table in [1, 2].repeat(5) {
            source.transaction(table, &[&note]);
        }
        source.poll();
    }
    assert!(!source.writer.is_loading(load));
}

#[test]
fn small_transactions_share_records_while_every_sink_is_behind_during_a_load() {
    for (has_current_sink, expected) in [(false, 2), (true, 20)] {
        let (mut source, _) = loading();
        let behind = source.report(1, LoadState::Receiving);
        source.transaction(2, &["a"]);
        source.poll();
        source.now += Duration::from_secs(2);

        let mut records = 0;
        for _ in 0..20 {
            let mut reports = vec![behind.clone()];
            reports.extend(has_current_sink.then(|| source.report(1, LoadState::None)));
            source.writer.observe(&reports, source.now);
            source.transaction(2, &["b"]);
            records += source.poll().len();
            source.now += Duration::from_millis(100);
        }
        assert_eq!(records, expected);
    }
}

#[test]
fn hung_sink_delays_the_load_of_another_only_once_and_asks_again_later() {
    let (mut source, load) = loading();
    let hung = source.report(2, LoadState::Wanted);
    for (has_rows, has_room) in [(true, false), (false, true), (true, true)] {
        if has_rows {
            source
                .writer
                .load_rows(load, 1, sample::row(&["1", &"x".repeat(WINDOW_BYTES)]));
            source.poll();
        }
        source.writer.observe(
            &[hung.clone(), source.report(1, LoadState::Receiving)],
            source.now,
        );
        assert_eq!(source.writer.has_load_room(), has_room);
        source.now += Duration::from_secs(5);
    }
    assert!(source.writer.wanted_loads().is_empty());
    source.observe(2, LoadState::Wanted);
    assert_eq!(source.writer.wanted_loads(), [2]);
}

#[test]
fn late_report_does_not_repeat_a_load() {
    let mut source = Source::new(1000);
    let wanting = [source.report(1, LoadState::Wanted)];
    source.writer.observe(
        &[CopyReport {
            run: RUN - 1,
            ..wanting[0].clone()
        }],
        source.now,
    );
    assert!(source.writer.wanted_loads().is_empty());
    source.writer.observe(&wanting, source.now);
    assert_eq!(source.writer.wanted_loads(), [1]);

    let load = source.writer.prepare_load(1).unwrap();
    source.writer.begin_load(load, Snapshot::new(100, |_| true), 0);
    source.writer.observe(&wanting, source.now);
    source.writer.finish_load(load);
    assert!(source.writer.wanted_loads().is_empty());
    assert_eq!(source.events(), ["begin", "end"]);
    source.writer.observe(&wanting, source.now);
    assert!(source.writer.wanted_loads().is_empty());

    source.observe(1, LoadState::Wanted);
    assert_eq!(source.writer.wanted_loads(), [1]);
}

#[test]
fn load_is_aborted_before_anything_that_outdates_it() {
    let causes: [fn(&mut Source); 6] = [
        |source| {
            source.define(Table {
                refresh: 1,
                ..sample::table(1)
            });
        },
        |source| {
            source.writer.catalog(Catalog {
                dropped: vec![1],
                ..Catalog::default()
            });
        },
        |source| {
            source.writer.catalog(Catalog {
                is_complete: true,
                ..Catalog::default()
            });
        },
        |source| {
            source.writer.prune(Prune {
                table: 1,
                ..Prune::default()
            });
        },
        |source| source.observe(1, LoadState::None),
        |source| source.observe(1, LoadState::Wanted),
    ];
    for cause in causes {
        let (mut source, load) = loading();
        source.define(sample::table(1));
        source.define(Table {
            refresh: 1,
            ..sample::table(2)
        });
        assert_eq!(source.events(), ["catalog of 1 at 100"; 2]);
        cause(&mut source);
        assert_eq!(source.events()[0], "abort");
        source.writer.prepare_load(1);
        source.writer.load_rows(load, 1, sample::row(&["1", "a"]));
        assert!(
            !source.writer.has_output(),
            "the old snapshot's rows do not enter the next load"
        );
    }
}

#[test]
fn load_outlasts_a_short_silence_or_stall_but_not_a_long_one() {
    for (report_count, minutes) in [(0, 1), (1, 30)] {
        let (mut source, load) = loading();
        let reports = vec![source.report(1, LoadState::Receiving); report_count];
        source.writer.load_rows(load, 1, sample::row(&["1", "a"]));
        source.poll();
        for expected in [true, true, false] {
            source.writer.observe(&reports, source.now);
            assert_eq!(source.writer.is_loading(load), expected);
            source.now += Duration::from_mins(minutes);
        }
        source.observe(1, LoadState::Wanted);
        assert_eq!(source.writer.wanted_loads(), [1]);
    }
}

#[test]
fn load_without_a_snapshot_is_sent_only_to_report_its_problem() {
    let mut source = Source::new(1000);
    for problem in [None, Some(Problem::new("locked", ""))] {
        let load = source.writer.prepare_load(1).unwrap();
        source.writer.abort_load(load, problem);
    }
    assert_eq!(source.events(), ["begin", "abort: locked"]);
}

#[test]
fn row_over_the_limit_aborts_its_load_with_the_reason() {
    let (mut source, load) = loading();
    source.writer.load_rows(load, 1, large_row(MAX_ROW_BYTES + 1));
    assert_eq!(
        source.events(),
        ["abort: a row is larger than the limit of 256 MB"]
    );
}

#[test]
fn row_limit_counts_binary_values_without_their_hex_encoding() {
    for (kind, bytes, expected) in [
        (TypeKind::Text, MAX_ROW_BYTES, Ok(())),
        (TypeKind::Text, MAX_ROW_BYTES + 1, Err(RowTooLarge)),
        (TypeKind::Binary, 2 * MAX_ROW_BYTES, Ok(())),
        (TypeKind::Binary, 2 * MAX_ROW_BYTES + 4, Err(RowTooLarge)),
    ] {
        let (mut source, mut table) = (Source::new(500_000), sample::table(1));
        table.columns[1] = sample::column(2, "note", kind);
        source.define(table.clone());
        source.begin();
        assert_eq!(
            source
                .writer
                .change(&table.layout(), RowChange::Insert(large_row(bytes))),
            expected
        );
    }
}
