//! Whether readers see whole transactions while a table is resynced, indexed, locked or frozen.

use towpath_connect::SinkTask as _;
use towpath_copy::sink::{Action, Atomicity, FaultKind};
use towpath_copy_conformance::model::database::Database;
use towpath_copy_conformance::model::jobs::Pace;
use towpath_copy_conformance::model::{ALL, Pipeline, pass};

use super::{A, Scripted as _, live};

/// A live copy in which every table is large.
fn with_jobs(is_lockstep: bool) -> Pipeline {
    let mut pipeline = live();
    pipeline.settings.job_min_rows = Some(1);
    pipeline.settings.is_lockstep = is_lockstep;
    pipeline.server().jobs = Some(Pace::new(0));
    pipeline.restart_sink();
    pipeline.run();
    pipeline
}

/// Inserts `count` rows into both tables, and returns the row counts that readers see after each transaction.
fn insert_rows(pipeline: &mut Pipeline, count: usize) -> Vec<Vec<usize>> {
    let mut seen = Vec::new();
    for _ in 0..count {
        let key = pipeline.database.tables[&A].rows.len() + 1;
        pipeline.insert_into_both(key.try_into().unwrap());
        pass(1);
        pipeline.produce(ALL);
        pipeline.consume(ALL);
        seen.push(pipeline.row_counts());
    }
    seen
}

fn is_whole(seen: &[Vec<usize>]) -> bool {
    seen.iter().all(|counts| counts[0] == counts[1])
}

fn behind_since(pipeline: &Pipeline) -> Vec<i64> {
    let tables = pipeline.report(0).unwrap().tables;
    tables.iter().map(|table| table.behind_since).collect()
}

const SLOW_CHANGES: [fn(&mut Database); 3] = [
    |database| database.alter(A).refresh += 1,
    |database| database.toggle_index(A),
    |database| {
        database.alter(A).columns[1].name.push('x');
        database.toggle_index(A);
    },
];

#[tokio::test(start_paused = true)]
async fn table_takes_changes_during_its_resync_and_its_index_build() {
    for change in SLOW_CHANGES {
        let mut pipeline = with_jobs(false);
        pipeline.server().pace().is_stalled = true;

        // The change follows a write in the same transaction, as it does in a busy source.
        pipeline.write(|database| {
            database.insert(A, 2);
            database.insert(A + 1, 2);
            change(database);
        });
        let mut seen = Vec::new();
        for is_stalled in [true, false, true, false] {
            pipeline.server().pace().is_stalled = is_stalled;
            seen.extend(insert_rows(&mut pipeline, 20));
        }

        assert_eq!(seen, Vec::from_iter((3..83).map(|count| vec![count; 2])));
        assert!(pipeline.server().pace().steps > 0, "a job has run");
        pipeline.settle();
    }
}

#[tokio::test(start_paused = true)]
async fn declined_job_holds_its_table_unless_the_tables_are_in_lockstep() {
    for is_lockstep in [false, true] {
        for change in &SLOW_CHANGES[..2] {
            let mut pipeline = with_jobs(is_lockstep);
            pipeline.server().pace().declines = true;

            pipeline.write(change);
            let seen = insert_rows(&mut pipeline, 80);

            assert_eq!(is_whole(&seen), is_lockstep);
            assert_eq!(seen.last().unwrap(), &[81, 81]);
            pipeline.settle();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn report_says_since_when_a_parked_table_is_behind() {
    let mut pipeline = with_jobs(false);
    insert_rows(&mut pipeline, 1);
    let last_commit = pipeline.report(0).unwrap().commit_time;
    assert_ne!(last_commit, 0);

    pipeline.block("a", FaultKind::Locked, ALL);
    insert_rows(&mut pipeline, 5);
    pipeline.restart_sink();
    insert_rows(&mut pipeline, 5);
    assert_eq!(behind_since(&pipeline), [last_commit, 0]);
    assert!(pipeline.report(0).unwrap().commit_time > last_commit);

    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(behind_since(&pipeline), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn tables_in_lockstep_wait_for_a_locked_table() {
    let mut pipeline = with_jobs(true);
    pipeline.block("a", FaultKind::Locked, ALL);

    assert_eq!(insert_rows(&mut pipeline, 10), [[1, 1]; 10]);
    assert_eq!(
        pipeline.problems(),
        [
            "table \"a\" is parked: it is blocked: unblock it",
            "table \"b\" is waiting until all tables can take changes, because `copy.lockstep` is true"
        ]
    );

    pipeline.server().failures.clear();
    assert!(is_whole(&insert_rows(&mut pipeline, 20)));
    assert_eq!(pipeline.row_counts(), [31, 31]);
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn tables_in_lockstep_wait_for_a_frozen_table_and_are_not_reloaded() {
    for is_lockstep in [false, true] {
        let mut pipeline = with_jobs(is_lockstep);

        pipeline.write(|database| {
            database.insert(A + 1, 2);
            database.rewrite(A);
            database.insert(A, 2);
        });
        let seen = insert_rows(&mut pipeline, 80);

        assert_eq!(is_whole(&seen), is_lockstep);
        assert_eq!(seen.last().unwrap(), &[82, 82]);
        assert_eq!(pipeline.contents().reloads, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn lockstep_without_transactions_is_reported() {
    let mut pipeline = live();
    pipeline.settings.is_lockstep = true;
    pipeline.server().atomicity = Atomicity::None;
    pipeline.restart_sink();

    let findings = pipeline.sink.task.findings();
    assert!(
        findings[0].message.starts_with("`copy.lockstep` has no effect"),
        "{findings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn parked_table_is_altered_by_a_job_while_the_others_continue() {
    let mut pipeline = with_jobs(false);
    pipeline.block("a", FaultKind::Locked, 2);
    pipeline.server().pace().is_stalled = true;

    pipeline.write(|database| database.add_column(A));
    insert_rows(&mut pipeline, 20);
    assert_eq!(pipeline.server().pace().steps, 1, "one job has started");
    assert_eq!(pipeline.row_counts(), [1, 21]);

    pipeline.server().pace().is_stalled = false;
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_second_collision_causes_a_reload() {
    for (collisions, reloads) in [(1, 0), (2, 1)] {
        let mut pipeline = live();
        pipeline.block("a", FaultKind::Collision, collisions);

        pipeline.write(|database| (2..5).for_each(|key| database.insert(A, key)));
        pipeline.settle();

        let sizes = pipeline
            .take_calls()
            .into_iter()
            .flatten()
            .filter_map(|action| match action {
                Action::Write(sets) => Some(Vec::from_iter(sets.iter().map(|set| set.inserts.len()))),
                _ => None,
            });
        assert_eq!(Vec::from_iter(sizes.take(2)), [vec![3], vec![1, 1, 1]]);
        assert_eq!(pipeline.contents().reloads, reloads);
    }
}
