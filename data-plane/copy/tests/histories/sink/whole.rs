//! Whether readers see whole transactions while a table is resynced, indexed, locked or frozen.

use towpath_connect::SinkTask as _;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{Action, Atomicity, FaultKind};
use towpath_copy_conformance::model::consumer::Topic;
use towpath_copy_conformance::model::database::{Database, Event};
use towpath_copy_conformance::model::jobs::Pace;
use towpath_copy_conformance::model::{ALL, Pipeline, pass};

use super::holds::C;
use super::{A, B, LARGE_RECORDS, Scripted as _, live};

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

/// Like [`with_jobs`], with an empty table `c`.
fn with_three_tables(is_lockstep: bool) -> Pipeline {
    let mut pipeline = with_jobs(is_lockstep);
    pipeline.write(|database| {
        database.create("c", &[0]);
    });
    pipeline.settle();
    pipeline
}

/// Inserts a row into each of these tables in one transaction, and returns the row counts that readers then see.
fn insert_into(pipeline: &mut Pipeline, ids: &[u64]) -> Vec<usize> {
    pipeline.write(|database| {
        for id in ids {
            let key = database.tables[id].rows.len() + 1;
            database.insert(*id, key.try_into().unwrap());
        }
    });
    pipeline.run_for(1);
    pipeline.row_counts()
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
async fn declined_job_holds_whole_transactions() {
    for change in &SLOW_CHANGES[..2] {
        let mut pipeline = with_jobs(false);
        pipeline.server().pace().declines = true;

        pipeline.write(change);
        let seen = insert_rows(&mut pipeline, 80);

        assert!(is_whole(&seen));
        assert_eq!(seen.last().unwrap(), &[81, 81]);
        pipeline.settle();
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
    assert_eq!(behind_since(&pipeline), [last_commit; 2]);
    assert!(pipeline.report(0).unwrap().commit_time > last_commit);

    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(behind_since(&pipeline), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn tables_wait_for_a_locked_table_only_if_they_share_a_transaction() {
    let mut pipeline = with_three_tables(false);
    pipeline.block("a", FaultKind::Locked, ALL);

    assert_eq!(insert_into(&mut pipeline, &[A]), [1, 1, 0]);
    assert_eq!(insert_into(&mut pipeline, &[B]), [1, 2, 0]);
    assert_eq!(insert_into(&mut pipeline, &[B, A]), [1, 2, 0]);
    assert_eq!(insert_into(&mut pipeline, &[C]), [1, 2, 1]);
    assert_eq!(
        pipeline.problems(),
        [
            "table \"a\" is parked: it is blocked: unblock it",
            "table \"b\" is waiting for table \"a\", so that readers see whole transactions"
        ]
    );
    assert_eq!(
        pipeline.report(0).unwrap().tables[1].reason,
        "waiting for table \"a\", so that readers see whole transactions"
    );

    pipeline.restart_sink();
    assert_eq!(insert_into(&mut pipeline, &[C, B]), [1, 2, 1]);

    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn locked_tables_catch_up_separately_until_they_share_a_transaction() {
    for (shared, expected) in [(&[B, C][..], [2, 1, 0]), (&[A, C], [1, 1, 0])] {
        let mut pipeline = with_three_tables(false);
        pipeline.block("a", FaultKind::Locked, ALL);
        pipeline.block("c", FaultKind::Locked, ALL);
        for ids in [&[A][..], &[C], shared] {
            insert_into(&mut pipeline, ids);
        }

        pipeline.server().failures.remove(0);
        pipeline.run_for(60);
        assert_eq!(pipeline.row_counts(), expected);

        pipeline.server().failures.clear();
        pipeline.settle();
    }
}

#[tokio::test(start_paused = true)]
async fn large_transaction_that_reaches_a_locked_table_last_is_rolled_back() {
    let mut pipeline = with_three_tables(false);
    pipeline.restart_source(100);
    pipeline.block("a", FaultKind::Locked, ALL);
    insert_into(&mut pipeline, &[A]);

    let ids = [vec![B; 30], vec![A]].concat();
    assert_eq!(insert_into(&mut pipeline, &ids), [1, 1, 0]);
    assert_eq!(insert_into(&mut pipeline, &[C]), [1, 1, 1]);

    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn deferred_commit_holds_a_table_from_its_start_and_no_unrelated_table() {
    let mut pipeline = with_three_tables(false);
    pipeline.block("a", FaultKind::Locked, ALL);
    insert_into(&mut pipeline, &[A]);

    let until = pipeline.database.end() + 3;
    for (key, ids) in [(7, &[B][..]), (8, &[C]), (9, &[A, B])] {
        pipeline.write(|database| ids.iter().for_each(|id| database.insert(*id, key)));
        let position = pipeline.database.end();
        let writer = &mut pipeline.source.writer;
        writer.begin(position, position).unwrap();
        for event in &pipeline.database.at(position).0 {
            if let Event::Change(layout, change) = event {
                writer.change(layout, change.clone()).unwrap();
            }
        }
        writer.defer_commit(until);
        writer.commit(position, 0);
    }
    pipeline.run_for(1);
    assert_eq!(pipeline.row_counts(), [1, 1, 1]);

    pipeline.server().failures.clear();
    pipeline.settle();
}

#[tokio::test(start_paused = true)]
async fn long_journals_are_drained_in_slices_that_end_at_one_commit() {
    let mut pipeline = with_three_tables(false);
    pipeline.restart_source(4096);
    pipeline.block("a", FaultKind::Locked, ALL);
    insert_into(&mut pipeline, &[A]);

    // The pipeline checks each commit. The journal of `b` grows much faster than that of `a`.
    for round in 0..40 {
        pipeline.write(|database| {
            if round % 7 == 0 {
                database.insert(A, 10 + round);
            }
            for value in (1..=250).cycle().take(1000) {
                let mut row = database.tables[&B].rows[0];
                row[2] = value;
                database.modify(B, 0, Some(row), None);
            }
            database.insert(B, 10 + round);
        });
    }
    pipeline.run();

    pipeline.server().failures.clear();
    pipeline.take_calls();
    pipeline.settle();
    let is_trim = |action: &Action| matches!(action, Action::Trim(Some(_)));
    let calls = pipeline.take_calls();
    assert!(calls.iter().filter(|call| call.iter().any(is_trim)).count() > 1);
}

#[tokio::test(start_paused = true)]
async fn table_waits_for_a_withheld_table_until_that_is_excluded() {
    let mut pipeline = with_three_tables(false);
    pipeline.write(|database| database.alter(A).withheld = Some(Problem::new("unreadable", "")));

    assert_eq!(insert_into(&mut pipeline, &[B, A]), [1, 1, 0]);
    assert_eq!(insert_into(&mut pipeline, &[C]), [1, 1, 1]);

    pipeline.write(|database| database.toggle_filter(A));
    pipeline.settle();
    assert_eq!(pipeline.row_counts(), [1, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn new_table_appears_only_with_the_rest_of_its_transactions() {
    let mut pipeline = with_jobs(false);
    pipeline.block("a", FaultKind::Locked, ALL);
    insert_into(&mut pipeline, &[A]);

    pipeline.write(|database| {
        database.create("c", &[0]);
        database.insert(C, 1);
        database.insert(A, 9);
    });
    pipeline.run_for(60);
    assert_eq!(pipeline.row_counts(), [1, 1]);

    pipeline.server().failures.clear();
    pipeline.settle();
}

#[tokio::test(start_paused = true)]
async fn tables_in_lockstep_wait_without_a_shared_transaction() {
    let mut pipeline = with_three_tables(true);
    pipeline.block("a", FaultKind::Locked, ALL);

    for id in [A, B, C] {
        assert_eq!(insert_into(&mut pipeline, &[id]), [1, 1, 0]);
    }

    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn tables_wait_for_a_frozen_table_and_are_not_reloaded() {
    for is_lockstep in [false, true] {
        let mut pipeline = with_jobs(is_lockstep);

        pipeline.write(|database| {
            database.insert(B, 2);
            database.rewrite(A);
            database.insert(A, 2);
        });
        let seen = insert_rows(&mut pipeline, 80);

        assert!(is_whole(&seen));
        assert_eq!(seen.last().unwrap(), &[82, 82]);
        assert_eq!(pipeline.contents().reloads, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn adoption_waits_for_a_parked_table() {
    let mut pipeline = live();
    pipeline.insert_into_both(2);

    let stream = pipeline.contents().stored().reset_stream(&[]).unwrap();
    pipeline.server().edit().stream = stream;
    pipeline.topic = Topic {
        id: 1,
        ..Topic::default()
    };
    pipeline.lose_slot();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.restart_sink();
    pipeline.block("a", FaultKind::Rejected, ALL);
    pipeline.run_for(60);

    assert_eq!(pipeline.row_counts(), [1, 1]);
    assert_eq!(
        pipeline.problems(),
        [
            "table \"a\" is parked: it is blocked: unblock it",
            "table \"b\" is waiting for table \"a\", so that readers see whole transactions"
        ]
    );

    pipeline.server().failures.clear();
    pipeline.settle();
}

#[tokio::test(start_paused = true)]
async fn reloads_that_exceed_the_lock_limit_appear_together_or_not_at_all() {
    let causes: [fn(&mut Pipeline); 2] = [
        |pipeline| {
            pipeline.insert_into_both(2);
            pipeline.lose_slot();
            pipeline.restart_source(LARGE_RECORDS);
        },
        |pipeline| {
            pipeline.write(|database| [A, B].into_iter().for_each(|id| database.alter(id).key.clear()));
        },
    ];
    for cause in causes {
        let mut pipeline = live();
        pipeline.server().max_locks = Some(30);
        pipeline.restart_sink();
        pipeline.block("b", FaultKind::Rejected, ALL);

        cause(&mut pipeline);
        pipeline.run_for(60);
        assert_eq!(pipeline.contents().reloads, 0);

        pipeline.server().failures.clear();
        pipeline.settle();
        assert_eq!(pipeline.contents().reloads, 2);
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
    for _ in 0..20 {
        insert_into(&mut pipeline, &[B]);
    }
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
