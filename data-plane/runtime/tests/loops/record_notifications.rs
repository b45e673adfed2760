//! Tests of source tasks that have a `RecordFollower`, and of tasks whose plugin host process dies.

use towpath_connect::ConnectorError;
use towpath_connect::error::Interruption;
use towpath_connect::source::RecordEnd;
use towpath_types::UnitState;

use crate::harness::Harness;

/// The source emits 25 numbers, one of which the converter cannot serialize.
async fn every_record_ends_once(mut harness: Harness) {
    harness.script.with(|s| {
        s.follows = true;
        s.numbers = 25;
        s.unwritable = vec!["7"];
    });
    harness.start_source(&[
        ("value.converter", "test.ScriptedConverter"),
        ("value.converter.script", harness.name()),
        ("errors.tolerance", "all"),
    ]);
    harness
        .until("all have ended", |h| h.script.with(|s| s.ended.len()) == 25)
        .await;
    harness.stop().await;
    let mut ended = harness.script.with(|s| s.ended.clone());
    ended.sort_by_key(|(record, _)| *record);
    let expected: Vec<_> = (0..25)
        .map(|record| match record {
            7 => (record, RecordEnd::LeftOut),
            _ => (record, RecordEnd::Written),
        })
        .collect();
    assert_eq!(ended, expected);
}

#[tokio::test(start_paused = true)]
async fn source_is_notified_once_per_record() {
    every_record_ends_once(Harness::new("following")).await;
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_is_notified_once_per_record() {
    every_record_ends_once(Harness::exactly_once("following-eos")).await;
}

#[tokio::test(start_paused = true)]
async fn task_restarts_after_its_plugin_process_dies() {
    let mut harness = Harness::new("following-gone");
    harness.script.with(|s| {
        s.numbers = 5;
        let gone = ConnectorError::external("the process has ended");
        s.poll_errors = vec![gone.with_source(Interruption("killed by signal 9".to_owned()))];
    });
    harness.start_source(&[]);
    harness
        .until("all are there", |h| h.produced() == [0, 1, 2, 3, 4])
        .await;
    let reports = harness.seen.reports.lock().unwrap().clone();
    let states: Vec<_> = reports.into_iter().map(|report| report.state).collect();
    let expected = [UnitState::Running, UnitState::Restarting, UnitState::Running];
    assert_eq!(states, expected);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_is_notified_of_records_committed_on_stop() {
    let mut harness = Harness::exactly_once("following-stop");
    harness.script.with(|s| {
        s.follows = true;
        s.numbers = 5;
    });
    harness.start_source(&[
        ("transaction.boundary", "interval"),
        ("transaction.boundary.interval.ms", "50000"),
    ]);
    let are_read = |h: &Harness| {
        let units = h.environment.diagnostics.activities();
        units.iter().any(|unit| unit.meter.read.get() == 5)
    };
    harness.until("all are read", are_read).await;
    assert_eq!(harness.script.with(|s| s.ended.len()), 0);
    harness.stop().await;
    assert_eq!(harness.script.with(|s| s.ended.len()), 5);
}

#[tokio::test(start_paused = true)]
async fn pause_commits_the_last_records_of_a_task_with_a_follower() {
    let mut harness = Harness::new("followed-pause");
    harness.environment.settings.offset_flush_interval = std::time::Duration::from_secs(3600);
    harness.script.with(|s| (s.follows, s.numbers) = (true, 5));
    harness.start_source(&[]);
    harness.until("all is written", |h| h.produced().len() == 5).await;

    harness
        .units
        .set_target(&harness.unit(), towpath_types::TargetState::Paused);
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(harness.script.with(|s| s.durable.clone()), [4]);
    harness.stop().await;
}
