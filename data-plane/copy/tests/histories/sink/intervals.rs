//! A target with a commit interval gets few, whole writes.

use std::time::Duration;

use towpath_copy::sink::{Action, FaultKind};
use towpath_copy_conformance::model::{ALL, Pipeline, pass};

use super::{A, SMALL_RECORDS, Scripted, live};

const INTERVAL: Duration = Duration::from_secs(1);

fn take_writes(pipeline: &Pipeline) -> usize {
    let actions = pipeline.take_calls().into_iter().flatten();
    actions
        .filter(|action| matches!(action, Action::Write(_)))
        .count()
}

/// Returns a pipeline that has committed one more row of each table, and is collecting three.
fn collecting() -> Pipeline {
    let mut pipeline = live();
    pipeline.server().commit_interval = INTERVAL;
    for key in 2..6 {
        pipeline.insert_into_both(key);
        pipeline.run();
    }
    assert_eq!(pipeline.row_counts(), [2, 2]);
    pipeline
}

#[tokio::test(start_paused = true)]
async fn changes_wait_for_the_interval_and_commit_without_another_record() {
    let mut pipeline = collecting();
    assert_eq!(pipeline.sink.committable_offset(), pipeline.contents().offset);
    pass(1);
    pipeline.consume(0);
    assert_eq!(pipeline.row_counts(), [5, 5]);
    assert_eq!(take_writes(&pipeline), 2);
}

#[tokio::test(start_paused = true)]
async fn collected_changes_survive_a_fault() {
    let mut pipeline = collecting();
    pipeline.block("a", FaultKind::Rejected, 1);
    pipeline.run_for(5);
    assert_eq!(pipeline.row_counts(), [5, 5]);
    assert_eq!(pipeline.contents().reloads, 0);
}

#[tokio::test(start_paused = true)]
async fn transaction_in_several_deliveries_is_one_write() {
    let mut pipeline = live();
    pipeline.restart_source(SMALL_RECORDS);
    pipeline.settle();
    pipeline.server().commit_interval = INTERVAL;
    pipeline.write(|database| (2..40).for_each(|key| database.insert(A, key)));
    pipeline.produce(ALL);
    while pipeline.sink.offset < pipeline.topic.records.len() {
        pass(2);
        pipeline.consume(1);
    }
    assert_eq!(pipeline.row_counts(), [39, 1]);
    assert_eq!(take_writes(&pipeline), 1);
}
