//! The writer's batches, offsets and runs.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{Batch, Catalog, Commit, Problem, Table};
use towpath_copy::source::Settings;

use super::sample;
use super::source::{RUN, Source, describe};

#[test]
fn writer_keeps_every_change_in_order_at_any_record_size() {
    for seed in 0..150 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut source = Source::new(random.random_range(64..2000));
        let (mut written, mut read) = (Vec::new(), Vec::new());
        source.begin();
        for step in 0..80 {
            let position = source.writer.position();
            match random.random_range(0..10) {
                0 => {
                    source.now += Duration::from_millis(600);
                    read.extend(source.events());
                }
                1 => {
                    source.define(sample::table(1));
                    written.push(format!("catalog of 1 at {position}"));
                }
                2..5 => {
                    source.commit();
                    source.writer.advance(position + random.random_range(0..4), 1);
                    source.begin();
                }
                _ => {
                    let table = random.random_range(1..=2);
                    let note = step.to_string().repeat(1 << random.random_range(0..10));
                    source.insert(table, &note);
                    written.push(format!("{}: t{table} {note}", position + 1));
                }
            }
        }
        source.commit();
        source.writer.flush();
        read.extend(source.events());
        assert_eq!(read, written, "seed {seed}");
        assert_eq!(source.offset, Some(source.writer.position()), "seed {seed}");
    }
}

#[test]
fn small_transactions_share_a_batch_without_the_open_one() {
    let mut source = Source::new(10_000);
    source.transaction(1, &["a"]);
    source.transaction(1, &[]);
    source.transaction(2, &["b"]);
    source.begin();
    source.insert(2, "c");
    assert_eq!(
        Vec::from_iter(source.poll().iter().map(describe)),
        [["101: t1 a", "103: t2 b"]]
    );
    assert_eq!(source.offset, Some(103));
    source.commit();
    assert_eq!(source.events(), ["104: t2 c"]);
}

#[test]
fn unlogged_table_is_named_only_while_a_sink_may_show_its_old_rows() {
    let cases = [
        (TableState::Live, 0, true),
        (TableState::Parked, 7, true),
        (TableState::Parked, 0, false),
    ];
    for (state, behind_since, is_named) in cases {
        let mut source = Source::new(1000);
        let mut report = source.report(2, LoadState::None);
        report.tables = [TableReport {
            id: 2,
            state,
            behind_since,
            ..TableReport::default()
        }]
        .into();
        source.writer.observe(&[report], source.now);

        source.begin();
        source.insert(1, "a");
        source.writer.skip_unlogged(2);
        source.commit();

        let Some(Kind::Transaction(transaction)) = source.poll().remove(0).entries.remove(0).kind else {
            panic!("the batch starts with the transaction");
        };
        assert_eq!(
            transaction.skipped_tables == [2],
            is_named,
            "{state:?} {behind_since}"
        );
    }
}

#[test]
fn large_transaction_leaves_the_writer_before_it_commits() {
    let mut source = Source::new(500_000);
    let (note, mut sent) = ("x".repeat(10_000), 0);
    source.begin();
    for written in 1..=1000 {
        source.insert(1, &note);
        if source.writer.is_full() {
            sent += source.events().len();
        }
        assert!(written - sent < 200, "the writer holds {} rows", written - sent);
    }
    assert_eq!(source.offset, Some(100));
    source.commit();
    assert_eq!(sent + source.events().len(), 1000);
    assert_eq!(source.offset, Some(101));
}

#[test]
fn large_row_spans_polls_and_its_offset_comes_last() {
    let mut source = Source::new(500_000);
    let note = "x".repeat(6_000_000);
    source.transaction(1, &["a"]);
    source.transaction(1, &[&note]);
    assert_eq!(source.events(), ["101: t1 a"]);
    assert!(source.writer.is_full());
    assert!(source.events() == [format!("102: t1 {note}")]);
    assert_eq!(source.offset, Some(102));
}

#[test]
fn idle_writer_sends_one_commit_a_second() {
    let mut source = Source::new(1000);
    source.writer.advance(200, 9);
    source.writer.advance(150, 8);
    source.writer.set_catalog_position(190);
    source.begin();
    source.writer.set_catalog_position(300);
    let commits = [(); 4].map(|()| {
        source.now += Duration::from_millis(500);
        source.poll().pop().and_then(|batch| batch.commit)
    });
    let idle = Some(Commit {
        position: 200,
        time: 9,
        catalog_position: 190,
        ..Commit::default()
    });
    assert_eq!(commits, [None, idle, None, idle]);
}

#[test]
fn transaction_that_a_sink_would_skip_is_an_error() {
    let error = Source::new(1000).writer.begin(100, 1).unwrap_err();
    assert!(error.message().contains("position 100"), "{error}");
}

#[test]
fn changes_of_unknown_withheld_and_regenerated_tables_are_not_sent() {
    let mut source = Source::new(1000);
    source.define(Table {
        generation: 4,
        ..sample::table(1)
    });
    source.define(Table {
        withheld: Some(Problem::default()),
        ..sample::table(2)
    });
    source.poll();
    (1..=3).for_each(|table| source.transaction(table, &["a", "b"]));

    // The copied tables are named, so that a sink can hold the rest of their transactions.
    let entries = source.poll().into_iter().flat_map(|batch| batch.entries);
    let skipped = entries.map(|entry| match entry.kind {
        Some(Kind::Transaction(transaction)) if transaction.changes.is_empty() => transaction.skipped_tables,
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(skipped), [[1], [2]]);
}

#[test]
fn new_run_is_wanted_only_by_a_sink_that_cannot_read_this_one() {
    let mut source = Source::new(1000);
    for (run, wants_start, expected) in [
        (RUN - 1, true, None),
        (RUN, false, None),
        (RUN, true, Some(RUN + 1)),
        (RUN + 5, false, Some(RUN + 6)),
    ] {
        source.begin();
        source.writer.observe(
            &[CopyReport {
                run,
                wants_start,
                ..CopyReport::default()
            }],
            source.now,
        );
        assert_eq!(source.writer.wanted_run(), None);
        source.commit();
        assert_eq!(source.writer.wanted_run(), expected);
    }
}

#[test]
fn restart_continues_at_the_last_commit_with_all_tables_and_no_loads() {
    let mut source = Source::new(1000);
    let load = source.writer.prepare_load(1).unwrap();
    source.writer.advance(200, 1);
    source.writer.restart(RUN + 1);
    let batches = source.poll();
    assert_eq!(batches[0].commit.unwrap().position, 200);
    assert_eq!(describe(&batches[1]), ["start at 200", "catalog of 2 at 200"]);
    assert!(!source.writer.is_loading(load));
}

#[test]
fn unknown_table_is_answered_once_in_each_run() {
    let mut source = Source::new(1000);
    for run in [RUN + 1, RUN + 2] {
        source.observe(9, LoadState::Wanted);
        assert_eq!(source.writer.unknown_tables(), [9]);
        assert!(source.writer.wanted_loads().is_empty());
        source.writer.catalog(Catalog {
            dropped: vec![9],
            ..Catalog::default()
        });
        source.observe(9, LoadState::Wanted);
        assert!(source.writer.unknown_tables().is_empty());
        source.writer.restart(run);
        source.poll();
    }
}

#[test]
fn records_stay_below_the_lowest_configured_limit() {
    for key in [
        "copy.record.max.bytes",
        "producer.override.max.request.size",
        "topic.creation.default.max.message.bytes",
    ] {
        let config = [(key, "20000")].into_iter().collect();
        let settings = Settings::from_config("t".into(), Arc::default(), &config).unwrap();
        assert!((19_000..=20_000).contains(&settings.max_record_bytes), "{key}");
    }
}

#[test]
fn deferred_commit_joins_the_transactions_up_to_its_position() {
    let mut source = Source::new(10_000);
    source.defers_commits = true;
    source.transaction(1, &["before"]);
    source.begin();
    source.insert(1, "too new");
    source.writer.defer_commit(110);
    source.commit();
    source.writer.begin(105, 105).unwrap();
    source.insert(2, "between");
    source.writer.commit(105, 7);
    source.writer.advance(109, 0);
    source.writer.flush();

    let commits = |batches: &[Batch]| {
        let commits = batches.iter().filter_map(|batch| batch.commit);
        Vec::from_iter(commits.map(|commit| (commit.position, commit.time)))
    };
    let batches = source.poll();
    assert_eq!(commits(&batches), [(101, 1)]);
    assert_eq!(describe(&batches[0]), ["101: t1 before"]);
    assert_eq!(source.offset, Some(101));

    source.writer.advance(110, 0);
    source.transaction(1, &["after"]);
    let batches = source.poll();
    assert_eq!(commits(&batches), [(110, 7), (111, 7)]);
    assert_eq!(
        Vec::from_iter(batches.iter().flat_map(describe)),
        ["105: t2 between", "111: t1 after"]
    );
}
