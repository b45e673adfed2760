//! What a resumable load reads again, and what it reports when it starts over.

use towpath_connect::copy::TableState;
use towpath_copy_conformance::model::scans::Scans;
use towpath_copy_conformance::model::{ALL, Dice, Pipeline, pass};

use super::holds::{C, ROWS, run_rounds, with_large_table};
use super::{LARGE_RECORDS, Scripted as _};

/// A pipeline that has loaded a part of table `c`, whose rows move when they change.
fn loading() -> Pipeline {
    let mut pipeline = with_large_table();
    pipeline.database.scans = Some(Scans {
        is_physical: true,
        is_large: true,
        parts: 1,
    });
    run_rounds(&mut pipeline, 12);
    pipeline
}

/// Fills several slices of the journal with updates that omit values. Each of the 30 transactions also has
/// `other_changes` inserts, deletes or key changes.
fn update_often(pipeline: &mut Pipeline, other_changes: usize, dice: &mut Dice) {
    for _ in 0..30 {
        pipeline.write(|database| {
            (0..2000).for_each(|_| database.touch_row(C, dice));
            (0..other_changes).for_each(|_| database.change_row(C, dice));
        });
    }
}

fn restarts(pipeline: &Pipeline) -> (TableState, u32, String) {
    let report = pipeline.report(0).unwrap();
    let table = report.tables.iter().find(|table| table.id == C).unwrap();
    (table.state, table.restarts, table.restart_reason.clone())
}

#[tokio::test(start_paused = true)]
async fn row_with_many_incomplete_updates_is_fetched_once() {
    let mut pipeline = loading();
    pipeline.restart_source(LARGE_RECORDS);
    update_often(&mut pipeline, 0, &mut Dice(1));
    pipeline.settle();

    // Each row is scanned at most once, and fetched at most once.
    let read = pipeline.source.scanned_rows;
    assert!(read <= 2 * usize::from(ROWS), "{read}");
    assert_eq!(pipeline.contents().restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn long_journal_with_key_changes_and_restarts_ends_equal() {
    for seed in 0..4 {
        let dice = &mut Dice(seed);
        let mut pipeline = loading();
        pipeline.restart_source(LARGE_RECORDS);
        update_often(&mut pipeline, 3, dice);

        for _ in 0..3 * usize::from(ROWS) {
            pipeline.write(|database| database.change_row(C, dice));
            run_rounds(&mut pipeline, 1);
            if dice.one_in(10) {
                pipeline.restart_sink();
            }
        }
        pipeline.settle();
        assert_eq!(pipeline.contents().restarts, 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn load_reports_why_and_how_often_it_started_over_until_it_is_published() {
    let mut pipeline = loading();
    assert_eq!(restarts(&pipeline), (TableState::Loading, 0, String::new()));

    pipeline.write(|database| database.table(C).file += 1);
    run_rounds(&mut pipeline, 12);
    let (_, count, reason) = restarts(&pipeline);
    assert!(count == 1 && reason.contains("VACUUM FULL"), "{count} {reason}");

    pipeline.write(|database| database.prune(C, 1));
    run_rounds(&mut pipeline, 2);
    pipeline.restart_sink();
    run_rounds(&mut pipeline, 1);
    let (_, count, reason) = restarts(&pipeline);
    assert!(count == 2 && reason.contains("a partition"), "{count} {reason}");

    pipeline.settle();
    assert_eq!(restarts(&pipeline), (TableState::Live, 0, String::new()));
}

#[tokio::test(start_paused = true)]
async fn load_that_does_not_advance_degrades_the_sink_until_it_continues() {
    let mut pipeline = loading();
    pipeline.consume(ALL);
    pass(299);
    pipeline.consume(ALL);
    assert_eq!(pipeline.problems(), [""; 0]);

    pass(1);
    pipeline.consume(ALL);
    let problems = pipeline.problems();
    assert!(
        problems.len() == 1 && problems[0].starts_with("table \"c\" is waiting for rows"),
        "{problems:?}"
    );

    run_rounds(&mut pipeline, 2);
    assert_eq!(pipeline.problems(), [""; 0]);
}
