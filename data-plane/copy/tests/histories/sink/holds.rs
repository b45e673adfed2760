//! What locks, jobs, kills and rejected rows cost a table, and the tables around it.

use std::time::Duration;

use towpath_copy::sink::{Action, Atomicity, FaultKind};
use towpath_copy_conformance::model::database::Database;
use towpath_copy_conformance::model::jobs::Pace;
use towpath_copy_conformance::model::scans::Scans;
use towpath_copy_conformance::model::{ALL, Pipeline};

use super::{A, B, LARGE_RECORDS, Scripted as _, live};

pub(super) const C: u64 = 3;
pub(super) const ROWS: u8 = 100;
const INVALID: u8 = 200;

/// A live copy whose source has a new table `c`. The source scans it in key order, and pauses after each part.
pub(super) fn with_large_table() -> Pipeline {
    let mut pipeline = live();
    pipeline.write(|database| {
        database.scans = Some(Scans {
            is_physical: false,
            is_large: true,
            parts: 1,
        });
        database.create("c", &[0]);
        (1..=ROWS).for_each(|key| database.insert(C, key));
    });
    pipeline
}

pub(super) fn run_rounds(pipeline: &mut Pipeline, count: usize) {
    for _ in 0..count {
        pipeline.produce(ALL);
        pipeline.consume(ALL);
    }
}

fn set_value(database: &mut Database, id: u64, index: usize, value: u8) {
    let mut row = database.tables[&id].rows[index];
    row[2] = value;
    database.modify(id, index, Some(row), None);
}

#[tokio::test(start_paused = true)]
async fn long_lock_with_restarts_a_new_column_and_many_pages_causes_no_reload() {
    for atomicity in [Atomicity::Full, Atomicity::Rows, Atomicity::None] {
        let mut pipeline = live();
        pipeline.server().atomicity = atomicity;
        pipeline.block("a", FaultKind::Locked, ALL);
        for key in 2..6 {
            pipeline.restart_sink();
            pipeline.restart_source(LARGE_RECORDS);
            pipeline.insert_into_each(key);
            pipeline.run_for(100);
            pipeline.write(|database| database.add_column(A));
        }
        pipeline.write(|database| {
            (1..=250)
                .cycle()
                .take(20_000)
                .for_each(|value| set_value(database, A, 0, value));
        });
        pipeline.run_for(1);
        assert_eq!(pipeline.row_counts(), [1, 5]);
        assert_eq!(pipeline.server().lock_waits, 2);
        pipeline.server().failures.clear();
        pipeline.settle();
        assert_eq!(pipeline.contents().reloads, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn other_tables_stay_fresh_during_each_kind_of_job() {
    let mut pipeline = live();
    pipeline.settings.job_min_rows = Some(1);
    pipeline.server().jobs = Some(Pace::new(0));
    pipeline.restart_sink();
    let changes: [fn(&mut Database); 3] = [
        |database| {
            database.add_column(A);
            database.toggle_index(A);
        },
        |database| database.toggle_index(A),
        |database| database.alter(A).refresh += 1,
    ];
    let mut keys = 2..=u8::MAX;
    for change in changes {
        let steps = pipeline.server().pace().steps;
        pipeline.server().pace().is_stalled = true;
        pipeline.write(change);
        for (round, key) in keys.by_ref().take(60).enumerate() {
            if round == 10 {
                assert_eq!(pipeline.server().pace().steps, steps + 1, "one job has started");
                pipeline.server().pace().is_stalled = false;
            }
            pipeline.insert_into_both(key);
            pipeline.produce(ALL);
            pipeline.consume(ALL);
            assert_eq!(pipeline.row_counts()[1], pipeline.database.tables[&B].rows.len());
        }
        pipeline.settle();
    }
    assert_eq!(pipeline.contents().reloads, 1);
}

#[tokio::test(start_paused = true)]
async fn first_load_is_published_right_after_its_index_job() {
    let mut pipeline = with_large_table();
    pipeline.settings.job_min_rows = Some(1);
    pipeline.server().jobs = Some(Pace::new(0));
    pipeline.restart_sink();
    pipeline.run();
    assert!(pipeline.server().pace().steps > 0);
    tokio::time::advance(Duration::from_millis(100)).await;
    pipeline.run();
    assert_eq!(pipeline.row_counts(), [1, 1, usize::from(ROWS)]);
}

#[tokio::test(start_paused = true)]
async fn killed_load_reads_each_row_once_and_keeps_its_progress() {
    let mut pipeline = with_large_table();
    let mut scanned_rows = 0;
    for _ in 0..5 {
        run_rounds(&mut pipeline, 8);
        scanned_rows += pipeline.restart_source(LARGE_RECORDS).scanned_rows;
        pipeline.restart_sink();
        assert_eq!(
            pipeline.report(0).unwrap().tables[2].loaded_rows,
            scanned_rows as u64
        );
    }
    pipeline.settle();
    assert!(scanned_rows > 0);
    assert_eq!(scanned_rows + pipeline.source.scanned_rows, usize::from(ROWS));
}

#[tokio::test(start_paused = true)]
async fn rejected_row_is_named_and_only_its_part_is_read_again() {
    let mut pipeline = with_large_table();
    pipeline.server().rejected_value = Some(INVALID);
    pipeline.write(|database| set_value(database, C, usize::from(b'Z' - 1), INVALID));
    pipeline.run_for(120);
    assert_eq!(
        pipeline.problems(),
        ["table \"c\" is parked: the row with 0 = \"Z\" is invalid: correct it"]
    );

    pipeline.write(|database| set_value(database, C, usize::from(b'Z' - 1), 1));
    pipeline.settle();
    let scanned_rows = pipeline.source.scanned_rows;
    assert!(scanned_rows < usize::from(ROWS) * 3 / 2, "{scanned_rows}");
    assert_eq!(pipeline.contents().restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn rejected_change_needs_no_reload_once_the_target_accepts_it() {
    let mut pipeline = live();
    pipeline.server().rejected_value = Some(INVALID);
    pipeline.write(|database| set_value(database, A, 0, INVALID));
    pipeline.run_for(1);
    assert_eq!(pipeline.problems().len(), 1);
    pipeline.server().rejected_value = None;
    pipeline.run_for(3);
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn rejected_change_ends_once_the_source_corrects_the_value() {
    for seconds in [1, 100] {
        let mut pipeline = with_large_table();
        pipeline.settle();
        pipeline.server().rejected_value = Some(INVALID);
        pipeline.write(|database| set_value(database, C, 50, INVALID));
        pipeline.run_for(seconds);
        assert_eq!(pipeline.problems().len(), 1);
        pipeline.write(|database| set_value(database, C, 50, 1));
        pipeline.settle();
        assert_eq!(pipeline.problems(), [""; 0]);
        assert!(pipeline.source.scanned_rows < 3 * usize::from(ROWS));
    }
}

#[tokio::test(start_paused = true)]
async fn progress_of_a_reload_does_not_restart_the_visible_tables_job() {
    let mut pipeline = with_large_table();
    pipeline.settings.job_min_rows = Some(1);
    pipeline.server().jobs = Some(Pace::new(0));
    pipeline.restart_sink();
    pipeline.settle();
    pipeline.write(|database| database.alter(C).refresh += 1);
    run_rounds(&mut pipeline, 8);
    let steps = pipeline.server().pace().steps;
    pipeline.server().pace().is_stalled = true;
    pipeline.write(|database| database.toggle_index(C));
    run_rounds(&mut pipeline, 20);
    assert_eq!(pipeline.server().pace().steps, steps + 1);
    pipeline.server().pace().is_stalled = false;
    pipeline.settle();
}

#[tokio::test(start_paused = true)]
async fn table_that_has_grown_since_its_load_is_indexed_by_a_job() {
    let mut pipeline = live();
    pipeline.settings.job_min_rows = Some(50);
    pipeline.server().jobs = Some(Pace::new(0));
    pipeline.restart_sink();
    pipeline.write(|database| (2..=ROWS).for_each(|key| database.insert(A, key)));
    pipeline.settle();
    pipeline.restart_sink();
    for (id, has_job) in [(B, false), (A, true)] {
        pipeline.write(|database| database.toggle_index(id));
        pipeline.settle();
        assert_eq!(pipeline.server().pace().steps > 0, has_job);
    }
}

#[tokio::test(start_paused = true)]
async fn sink_with_only_short_runs_reloads_a_rejected_table() {
    let mut pipeline = live();
    pipeline.server().rejected_value = Some(INVALID);
    pipeline.write(|database| set_value(database, A, 0, INVALID));
    pipeline.run_for(1);
    pipeline.write(|database| set_value(database, A, 0, 1));
    pipeline.restart_sink();
    pipeline.run_for(2);
    assert_eq!(pipeline.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn large_discarded_journal_is_deleted_over_several_commits() {
    let mut pipeline = live();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.block("a", FaultKind::Locked, ALL);
    while pipeline
        .contents()
        .pages
        .keys()
        .all(|(_, offset)| *offset < 1 << 20)
    {
        pipeline.write(|database| {
            let values = (1..=250).cycle().take(20_000);
            values.for_each(|value| set_value(database, A, 0, value));
        });
        pipeline.run_for(1);
    }
    pipeline.server().calls = Some(Vec::new());
    pipeline.write(|database| database.rewrite(A));
    pipeline.run_for(1);
    let calls = pipeline.take_calls();
    let is_trim = |action: &Action| matches!(action, Action::Trim(Some(_)));
    assert!(calls.iter().filter(|call| call.iter().any(is_trim)).count() > 1);
    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(pipeline.contents().pages.len(), 0);
}
