//! What the sink promises beyond ending equal: what it reports, what it keeps, and what it avoids doing.

mod cascades;
mod conditions;
mod holds;
mod intervals;
mod loads;
mod stored;
mod streaming;
mod whole;

use std::mem::discriminant;

use towpath_connect::copy::TableState;
use towpath_connect::{ConfigMap, Severity, SinkTask as _};
use towpath_copy::messages::{Index, Problem};
use towpath_copy::sink::{Action, FaultKind, Role, Settings};
use towpath_copy_conformance::model::database::{Database, name};
use towpath_copy_conformance::model::target::{Failure, Outage};
use towpath_copy_conformance::model::{ALL, Pipeline, pass};

const A: u64 = 1;
const B: u64 = 2;
const SMALL_RECORDS: usize = 80;
const LARGE_RECORDS: usize = 1 << 20;

/// A live copy of the tables `a` and `b`, with one row each.
fn live() -> Pipeline {
    let mut database = Database::new();
    for table in ["a", "b"] {
        let id = database.create(table, &[0]);
        database.insert(id, 1);
    }
    database.commit();
    let settings = Settings {
        source: "my shop".to_owned(),
        ..Settings::default()
    };
    let mut pipeline = Pipeline::new(database, settings, LARGE_RECORDS);
    pipeline.settle();
    pipeline.server().calls = Some(Vec::new());
    pipeline
}

/// The steps and observations that these tests share.
trait Scripted {
    fn write(&mut self, transaction: impl FnOnce(&mut Database));
    fn insert_into_both(&mut self, key: u8);
    /// Like [`Scripted::insert_into_both`], with a transaction for each table.
    fn insert_into_each(&mut self, key: u8);
    fn block(&self, table: &str, kind: FaultKind, count: usize);
    fn run_for(&mut self, seconds: u64);
    fn row_counts(&self) -> Vec<usize>;
    fn problems(&self) -> Vec<String>;
    fn take_calls(&self) -> Vec<Vec<Action>>;
}

impl Scripted for Pipeline {
    fn write(&mut self, transaction: impl FnOnce(&mut Database)) {
        transaction(&mut self.database);
        self.database.commit();
    }

    fn insert_into_both(&mut self, key: u8) {
        self.write(|database| [A, B].into_iter().for_each(|id| database.insert(id, key)));
    }

    fn insert_into_each(&mut self, key: u8) {
        for id in [A, B] {
            self.write(|database| database.insert(id, key));
        }
    }

    fn block(&self, table: &str, kind: FaultKind, count: usize) {
        self.server().failures.push(Failure {
            name: name(table),
            role: Role::Visible,
            kind,
            count,
        });
    }

    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            pass(1);
            self.run();
        }
    }

    fn row_counts(&self) -> Vec<usize> {
        self.contents()
            .visible
            .values()
            .map(|table| table.rows.len())
            .collect()
    }

    fn problems(&self) -> Vec<String> {
        let findings = self.sink.task.findings().into_iter();
        findings
            .filter(|finding| finding.severity > Severity::Notice)
            .map(|finding| finding.to_string())
            .collect()
    }

    fn take_calls(&self) -> Vec<Vec<Action>> {
        self.server().calls.replace(Vec::new()).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_of_many_tables_is_one_call_that_stores_no_table_state() {
    let mut pipeline = live();
    for key in 2..12 {
        pipeline.insert_into_both(key);
        pipeline.produce(ALL);
    }
    pipeline.consume(ALL);
    let calls = pipeline.take_calls();
    let [
        Action::Begin { .. },
        Action::Write(sets),
        Action::Commit(checkpoint),
    ] = &calls[0][..]
    else {
        panic!("{calls:?}")
    };
    assert_eq!((calls.len(), sets.len(), checkpoint.tables.len()), (1, 2, 0));
    assert_eq!(pipeline.row_counts(), [11, 11]);
}

#[tokio::test(start_paused = true)]
async fn committed_rows_are_counted_but_not_heartbeats_or_rollbacks() {
    let mut pipeline = live();
    pipeline.run_for(5);
    assert_eq!(*pipeline.reports.1.lock().unwrap(), 2);
    pipeline.block("b", FaultKind::Replay, 1);
    pipeline.insert_into_both(2);
    pipeline.run_for(5);
    assert_eq!(pipeline.row_counts(), [2, 2]);
    assert_eq!(*pipeline.reports.1.lock().unwrap(), 4);
}

#[tokio::test(start_paused = true)]
async fn interleaved_small_loads_share_one_call_and_one_publication() {
    let mut pipeline = live();
    pipeline.write(|database| {
        for (table, rows) in [("c", 1), ("d", 5), ("e", 3)] {
            let id = database.create(table, &[0]);
            (1..=rows).for_each(|key| database.insert(id, key));
        }
    });
    pipeline.produce(ALL);
    pipeline.consume(ALL);
    pipeline.take_calls();
    for key in 2..8 {
        pipeline.insert_into_both(key);
        pipeline.source.catch_up(&pipeline.database);
        pipeline.produce(2);
    }
    pipeline.consume(ALL);
    let run_lengths = |actions: &Vec<Action>| {
        let runs = actions.chunk_by(|one, next| discriminant(one) == discriminant(next));
        Vec::from_iter(runs.map(<[Action]>::len))
    };
    let calls = pipeline.take_calls();
    // Between `Begin` and `Commit`: loads, index builds and one write, and then publications.
    assert_eq!(
        Vec::from_iter(calls.iter().map(run_lengths)),
        [vec![1, 3, 3, 1, 1], vec![1, 3, 1]],
        "{calls:?}"
    );
    assert_eq!(pipeline.row_counts(), [7, 7, 1, 5, 3]);
}

#[tokio::test(start_paused = true)]
async fn backlog_is_divided_by_its_locks_and_more_finely_after_an_error() {
    let error = Some((Outage::BeforeCommit, 0));
    for (indexes, max_locks, outage, calls) in [
        (6_500, None, None, 2),
        (500, None, None, 1),
        (500, Some(400), None, 2),
        (500, None, error, 3),
    ] {
        let mut pipeline = live();
        pipeline.server().max_locks = max_locks;
        pipeline.restart_sink();
        pipeline.write(|database| database.alter(A).indexes = vec![Index::default(); indexes]);
        pipeline.settle();
        pipeline.take_calls();
        for (id, key) in [(A, 2), (A, 3), (B, 2), (B, 3)] {
            pipeline.write(|database| database.insert(id, key));
            pipeline.produce(ALL);
        }
        pipeline.server().outage = outage;
        pipeline.run();
        assert_eq!(pipeline.take_calls().len(), calls);
        assert_eq!(pipeline.row_counts(), [3, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn locked_table_is_not_reloaded_stops_no_unrelated_table_and_resumes_soon() {
    let mut pipeline = live();
    let loads = pipeline.contents().loads;
    pipeline.block("a", FaultKind::Locked, ALL);
    for key in 2..5 {
        pipeline.insert_into_each(key);
        pipeline.run_for(30);
    }
    assert_eq!(pipeline.row_counts(), [1, 4]);
    assert_eq!(
        pipeline.problems(),
        ["table \"a\" is parked: it is blocked: unblock it"]
    );
    assert_eq!(pipeline.report(0).unwrap().tables[0].state, TableState::Parked);

    pipeline.server().failures.clear();
    pipeline.run_for(8);
    assert_eq!(pipeline.row_counts(), [4, 4]);
    assert_eq!(pipeline.problems(), [""; 0]);
    assert_eq!(pipeline.contents().loads, loads);
    assert_eq!(pipeline.server().lock_waits, 2);
}

#[tokio::test(start_paused = true)]
async fn brief_locks_and_replays_cause_no_reload() {
    let mut pipeline = live();
    for key in 2..5 {
        pipeline.block("a", FaultKind::Replay, 5);
        pipeline.block("a", FaultKind::Locked, 3);
        pipeline.insert_into_both(key);
        pipeline.settle();
    }
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn tables_wait_for_a_parked_one_after_a_lost_slot_until_it_is_excluded() {
    let mut pipeline = live();
    pipeline.block("a", FaultKind::Rejected, ALL);
    pipeline.insert_into_both(2);
    pipeline.lose_slot();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.produce(ALL);
    pipeline.consume(ALL);
    assert!(
        pipeline.problems()[0]
            .starts_with("tables \"a\", \"b\" are being reloaded: the source could not continue")
    );
    pipeline.run_for(10);
    assert_eq!(pipeline.row_counts(), [1, 1]);
    assert!(pipeline.problems()[1].starts_with("table \"b\" is waiting for table \"a\""));

    pipeline.write(|database| database.toggle_filter(A));
    pipeline.run_for(10);
    assert_eq!(pipeline.row_counts(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn failing_loads_back_off_and_show_the_sources_problem() {
    let mut pipeline = live();
    pipeline.write(|database| database.rewrite(A));
    let mut attempts = 0;
    for _ in 0..100 {
        pipeline.produce(1);
        attempts += usize::from(pipeline.source.writer.has_loads());
        pipeline
            .source
            .fail_load(Some(Problem::new("a row is too large", "delete it")));
        pipeline.consume(ALL);
        pass(1);
    }
    assert!((5..10).contains(&attempts), "{attempts}");
    assert_eq!(
        pipeline.problems(),
        ["table \"a\" is parked: a row is too large: delete it"]
    );
    pipeline.run_for(30);
    assert_eq!(pipeline.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn replaced_table_keeps_its_views_unless_dropped_tables_are_kept() {
    for keeps_dropped in [false, true] {
        let mut pipeline = live();
        pipeline.settings.keeps_dropped = keeps_dropped;
        pipeline.restart_sink();
        let old = pipeline.contents().visible[&name("a")].clone();
        pipeline.write(|database| {
            database.insert(B, 2);
            database.drop_table(A);
            database.rename(B, "a");
        });
        pipeline.settle();
        let contents = pipeline.contents();
        assert_eq!(pipeline.row_counts(), [2]);
        assert_eq!(
            contents.visible[&name("a")].identity == old.identity,
            !keeps_dropped
        );
        assert_eq!(contents.set_aside, keeps_dropped.then_some(old).as_slice());
    }
}

#[tokio::test(start_paused = true)]
async fn table_that_leaves_the_filter_stays_but_one_dropped_meanwhile_goes() {
    let mut pipeline = live();
    pipeline.write(|database| {
        database.toggle_filter(A);
        database.insert(A, 2);
        database.drop_table(B);
    });
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.settle();
    assert_eq!(Vec::from_iter(pipeline.contents().visible.keys()), [&name("a")]);
    assert_eq!((pipeline.row_counts(), pipeline.problems().len()), (vec![1], 0));

    pipeline.write(|database| database.toggle_filter(A));
    pipeline.settle();
    assert_eq!(pipeline.row_counts(), [2]);
}

#[tokio::test(start_paused = true)]
async fn another_database_changes_nothing_until_a_resync() {
    let mut pipeline = live();
    let before = pipeline.contents();
    pipeline.replace_database();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.run_for(10);
    pipeline.restart_sink();
    assert_eq!(pipeline.contents().visible, before.visible);
    assert!(pipeline.problems()[0].contains("`kcctl resync 'my shop'`"));
    assert!(!pipeline.report(0).unwrap().has_catalog);

    pipeline.start.resync = 1;
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.settle();
    assert_eq!((pipeline.contents().reloads, pipeline.problems().len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn damaged_records_fail_the_task_until_the_printed_setting_skips_them() {
    let mut pipeline = live();
    for key in 2..6 {
        pipeline.insert_into_both(key);
        pipeline.produce(ALL);
    }
    let end = pipeline.topic.records.len();
    for offset in [end - 3, end - 2] {
        pipeline.topic.records[offset].truncate(20);
        let error = pipeline.sink.put(&pipeline.topic, ALL).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("offset {offset} was not applied: the record is damaged")),
            "{error}"
        );
        assert_eq!(pipeline.row_counts(), [2, 2]);

        let (key, value) = error.split('`').nth(1).unwrap().split_once('=').unwrap();
        let mut config = ConfigMap::new();
        config.insert(key, value);
        pipeline.settings = Settings::from_config(&config).unwrap();
        pipeline.restart_sink();
    }
    pipeline.consume(ALL);
    assert!(pipeline.problems()[0].contains("a part of the change stream is missing"));
    pipeline.settle();
    assert_eq!(pipeline.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn unfinished_transaction_commits_no_offset_and_releases_its_locks() {
    let mut pipeline = live();
    pipeline.restart_source(SMALL_RECORDS);
    pipeline.settle();
    let stored = pipeline.contents().offset;
    pipeline.write(|database| (2..40).for_each(|key| database.insert(A, key)));
    pipeline.produce(20);
    pipeline.consume(ALL);
    assert!(matches!(
        pipeline.take_calls().concat().last(),
        Some(Action::Write(_))
    ));
    assert_eq!(pipeline.sink.committable_offset(), stored);

    pass(60);
    pipeline.consume(ALL);
    assert_eq!(pipeline.take_calls(), [[Action::Rollback]]);
    pipeline.settle();
    assert_eq!(pipeline.sink.committable_offset(), pipeline.contents().offset);
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn failed_write_is_reported_until_its_repetition_commits() {
    let mut pipeline = live();
    pipeline.restart_source(SMALL_RECORDS);
    pipeline.settle();
    pipeline.write(|database| (2..40).for_each(|key| database.insert(A, key)));
    pipeline.produce(ALL);
    pipeline.server().outage = Some((Outage::BeforeCommit, 0));
    pipeline.consume(ALL);
    pipeline.consume(4);
    assert_eq!(
        pipeline.problems(),
        ["the sink is repeating a write that failed: the connection was lost"]
    );
    pipeline.consume(ALL);
    assert_eq!(pipeline.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn many_tables_are_created_published_and_dropped_in_bounded_transactions() {
    let mut pipeline = live();
    pipeline.write(|database| {
        for number in 0..300 {
            database.create(&number.to_string(), &[0]);
        }
    });
    pipeline.settle();
    pipeline.lose_slot();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.settle();
    pipeline.write(|database| (1..300).for_each(|id| database.drop_table(id)));
    pipeline.settle();
    assert_eq!(pipeline.row_counts().len(), 3);
    let mut calls = pipeline.take_calls();
    // Idle commits have only two actions.
    calls.retain(|actions| actions.len() > 2);
    assert!(calls.len() < 40, "{}", calls.len());
    // Only the reloads after the lost slot must share a transaction.
    let large = calls.iter().filter(|actions| actions.len() >= 260);
    assert_eq!(Vec::from_iter(large.map(|actions| count_reloads(actions))), [302]);
}

#[tokio::test(start_paused = true)]
async fn upkeep_fits_a_small_lock_table() {
    let mut pipeline = live();
    pipeline.server().max_locks = Some(200);
    pipeline.restart_sink();
    pipeline.write(|database| {
        for number in 0..40 {
            database.create(&number.to_string(), &[0]);
        }
    });
    pipeline.settle();
    pipeline.lose_slot();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.settle();
    assert_eq!(pipeline.contents().reloads, 42);
    let is_upkeep = |action: &&Action| matches!(action, Action::Create(_) | Action::Publish(_));
    for actions in pipeline.take_calls() {
        let fits = count_reloads(&actions) == 0 && actions.iter().filter(is_upkeep).count() <= 10;
        assert!(fits || count_reloads(&actions) == 42, "{actions:?}");
    }
}

fn count_reloads(actions: &[Action]) -> usize {
    let is_reload =
        |action: &&Action| matches!(action, Action::Publish(publication) if publication.visible.is_some());
    actions.iter().filter(is_reload).count()
}

#[tokio::test(start_paused = true)]
async fn run_with_an_older_catalog_loses_no_changes_and_reloads_only_what_differs() {
    let mut pipeline = live();
    pipeline.write(|database| database.toggle_filter(A));
    let mut stale = pipeline.restart_source(LARGE_RECORDS);
    pipeline.write(|database| {
        database.insert(A, 2);
        database.toggle_filter(A);
        database.add_column(A);
    });
    pipeline.topic.records.extend(stale.poll(&pipeline.database, 2));
    pipeline.settle();
    assert_eq!(
        (pipeline.row_counts(), pipeline.contents().reloads),
        (vec![2, 1], 1)
    );
}

#[tokio::test(start_paused = true)]
async fn unpublished_load_is_discarded_when_changes_are_lost() {
    let mut pipeline = live();
    pipeline.block("a", FaultKind::Rejected, ALL);
    pipeline.insert_into_both(2);
    pipeline.run_for(20);
    assert_eq!(pipeline.contents().staging.values().next().unwrap().rows.len(), 2);

    pipeline.insert_into_both(3);
    pipeline.lose_slot();
    pipeline.restart_source(LARGE_RECORDS);
    pipeline.server().failures.clear();
    pipeline.settle();
    assert_eq!(pipeline.row_counts(), [3, 3]);
}

#[tokio::test(start_paused = true)]
async fn long_list_of_tables_is_reported_after_a_pause_together_with_its_sequence() {
    let mut pipeline = live();
    pipeline.write(|database| {
        for number in 0..100 {
            database.create(&number.to_string(), &[0]);
        }
    });
    pipeline.run();
    let before = pipeline.report(0).unwrap();
    pipeline.write(|database| database.drop_table(A));
    pipeline.run();
    assert_eq!(pipeline.report(0).unwrap(), before);

    pass(1);
    pipeline.consume(ALL);
    let after = pipeline.report(0).unwrap();
    assert_eq!((after.sequence, after.tables.len()), (before.sequence + 1, 101));
}

#[tokio::test(start_paused = true)]
async fn divergence_is_recalled_after_its_reload_unless_the_source_explains_it() {
    let mut pipeline = live();
    pipeline.block("a", FaultKind::Diverged, 1);
    pipeline.insert_into_both(2);
    pipeline.settle();
    assert_eq!(
        pipeline.sink.task.findings()[0].message,
        "table \"a\" was reloaded: it is blocked"
    );

    pipeline.write(|database| database.alter(A).refresh += 1);
    pipeline.settle();
    assert_eq!(pipeline.sink.task.findings(), []);
}

#[tokio::test(start_paused = true)]
async fn replay_of_another_lineage_changes_nothing_until_a_resync() {
    let mut pipeline = live();
    // The positions after the stored offset have the given lineage.
    let replay = |pipeline: &mut Pipeline, lineage| {
        pipeline.restart_source(LARGE_RECORDS);
        pipeline.source.writer.set_lineage(7);
        pipeline.source.writer.seal();
        pipeline.source.writer.set_lineage(lineage);
        pipeline.run_for(2);
    };
    for key in [2, 3] {
        pipeline.insert_into_both(key);
        replay(&mut pipeline, 8);
    }
    pipeline.insert_into_both(4);
    for _ in 0..2 {
        replay(&mut pipeline, 9);
        pipeline.restart_sink();
        assert_eq!(pipeline.row_counts(), [3, 3]);
        assert!(pipeline.problems()[0].contains("then run `kcctl resync 'my shop'`"));
        pipeline.start.position = pipeline.source.offset;
    }
    pipeline.start.resync = 1;
    replay(&mut pipeline, 9);
    pipeline.settle();
    assert_eq!((pipeline.contents().reloads, pipeline.problems().len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn creating_tables_is_reported_as_an_activity() {
    let pipeline = live();
    let reports = (0..usize::MAX).map_while(|age| pipeline.report(age));
    let activities = Vec::from_iter(reports.filter_map(|report| report.activity));
    assert!(
        activities.iter().any(|text| text.starts_with("creating table")),
        "{activities:?}"
    );
}
