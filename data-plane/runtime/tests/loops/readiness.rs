//! Tests of when a task is ready, and of the offsets that the API reads for an exactly-once source.

use std::time::Duration;

use tokio::time::sleep;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_memory_kafka::CommitFault;
use towpath_runtime::offsets::current_offsets;
use towpath_types::UnitState;

use crate::harness::Harness;

const HOUR: Duration = Duration::from_secs(3600);

fn is_ready(harness: &Harness) -> bool {
    let tasks = harness
        .environment
        .diagnostics
        .check_readiness(harness.unit().connector_name());
    tasks.first().is_some_and(|task| task.pending.is_none())
}

/// Checks for half a minute, as `kcctl apply --wait` would.
async fn becomes_ready(harness: &Harness) -> bool {
    for _ in 0..300 {
        if is_ready(harness) {
            return true;
        }
        sleep(Duration::from_millis(100)).await;
    }
    false
}

async fn sink_with_a_record(name: &'static str) -> Harness {
    let mut harness = Harness::new(name);
    harness.environment.settings.offset_flush_interval = HOUR;
    harness.kafka.append("in", "a");
    harness.start_sink();
    harness.until("it is taken", |h| h.taken() == "a").await;
    harness
}

#[tokio::test(start_paused = true)]
async fn sink_without_lag_is_ready() {
    let mut harness = Harness::new("ready-idle-sink");
    harness.start_sink();
    assert!(becomes_ready(&harness).await);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_flushes_early_only_if_its_readiness_is_checked() {
    let mut harness = sink_with_a_record("ready-sink").await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(harness.kafka.committed("connect-ready-sink", "in"), None);

    assert!(becomes_ready(&harness).await);
    assert_eq!(harness.kafka.committed("connect-ready-sink", "in"), Some(1));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_that_holds_its_records_after_a_flush_is_ready() {
    let mut harness = sink_with_a_record("ready-holding").await;
    harness.script.with(|s| s.written_up_to = Some(0));
    assert!(becomes_ready(&harness).await);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_whose_first_flush_fails_is_not_ready() {
    let mut harness = sink_with_a_record("ready-unflushed").await;
    let error = ConnectorError::external("the index is closed");
    harness.script.with(|s| s.pre_commit_errors.push(error));
    assert!(!becomes_ready(&harness).await);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_is_ready_once_its_first_records_are_acknowledged() {
    let mut harness = Harness::new("ready-source");
    harness.kafka.hold_acks(true);
    harness.script.with(|s| s.numbers = 3);
    harness.start_source(&[]);
    assert!(!becomes_ready(&harness).await);

    harness.kafka.hold_acks(false);
    assert!(becomes_ready(&harness).await);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_without_records_is_ready_unless_its_polls_fail() {
    let mut harness = Harness::new("ready-idle-source");
    let errors = (0..100).map(|_| ConnectorError::retriable("the database is down"));
    harness.script.with(|s| s.poll_errors.extend(errors));
    harness.start_source(&[]);
    assert!(!becomes_ready(&harness).await);
    assert_eq!(harness.last_state(), Some(UnitState::Running));

    harness.script.with(|s| s.poll_errors.clear());
    assert!(becomes_ready(&harness).await);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_commits_its_first_records_before_the_interval_ends() {
    let mut harness = Harness::exactly_once("ready-interval");
    harness.environment.settings.offset_flush_interval = HOUR;
    harness.script.with(|s| s.numbers = 3);
    harness.start_source(&[("transaction.boundary", "interval")]);
    assert!(becomes_ready(&harness).await);
    assert!(!harness.produced().is_empty());
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn current_offsets_include_a_commit_that_was_never_copied() {
    let mut harness = Harness::exactly_once("current-killed");
    harness.script.with(|s| s.numbers = 10);
    harness.kafka.fail_next_commit(CommitFault::HangsAfterward);
    harness.start_source(&[]);
    harness.until("the commit", |h| h.produced().len() == 10).await;
    harness.crash().await;
    assert_eq!(harness.stored(), None);

    let kept = harness.store.inner.kept(harness.name());
    let found = current_offsets(&harness.environment, harness.name(), &ConfigMap::default(), kept).await;
    let numbers = found.unwrap().into_iter().map(|(_, offset)| offset.get_long("n"));
    assert_eq!(Vec::from_iter(numbers), [Some(9)]);
}
