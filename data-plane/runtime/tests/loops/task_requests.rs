//! Tests of a verification's requests to tasks: commits before the interval has elapsed, and repairs.

use std::time::Duration;

use tokio::time::sleep;
use towpath_connect::Result;
use towpath_connect::verify::Repair;
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

const HOUR: Duration = Duration::from_secs(3600);

/// Requests commits for one second, as the control plane does during a wait.
async fn request_commits(harness: &Harness) {
    let unit = harness.unit();
    for _ in 0..5 {
        harness.environment.requests.request_commit(unit.connector_name());
        sleep(Duration::from_millis(250)).await;
    }
}

async fn repair(harness: &Harness, table: &str) -> Result<()> {
    let repair = Repair {
        table: table.to_owned(),
        keys: Vec::new(),
        deletes: false,
    };
    let unit = harness.unit();
    harness
        .environment
        .requests
        .repair(unit.connector_name(), repair)
        .await
}

#[tokio::test(start_paused = true)]
async fn requested_commit_stores_source_offsets_with_and_without_records() {
    for (mut harness, boundary, numbers) in [
        (Harness::new("asked-records"), "poll", 8),
        (Harness::new("asked-alone"), "poll", 0),
        (Harness::exactly_once("asked-poll"), "poll", 8),
        (Harness::exactly_once("asked-interval"), "interval", 8),
        (Harness::exactly_once("asked-poll-alone"), "poll", 0),
        (Harness::exactly_once("asked-connector-alone"), "connector", 0),
    ] {
        harness.environment.settings.offset_flush_interval = HOUR;
        let passed_over = (numbers == 0).then_some(8);
        harness
            .script
            .with(|s| (s.numbers, s.passed_over) = (numbers, passed_over));
        harness.start_source(&[("transaction.boundary", boundary)]);
        harness
            .until("it polls", |h| h.script.with(|s| s.polls) > 10)
            .await;
        assert_eq!(harness.stored(), None, "{}", harness.name());
        request_commits(&harness).await;
        assert_eq!(harness.stored(), Some(7), "{}", harness.name());
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn commit_that_a_source_task_requests_waits_for_its_records() {
    let mut harness = Harness::new("asked-by-task");
    harness.environment.settings.offset_flush_interval = HOUR;
    harness.script.with(|s| (s.numbers, s.keeps_contexts) = (8, true));
    harness.kafka.hold_acks(true);
    harness.start_source(&[]);
    harness
        .until("it polls", |h| h.script.with(|s| s.polls) > 2)
        .await;
    harness
        .script
        .with(|s| s.source_context.take())
        .unwrap()
        .request_commit();
    harness
        .until("it polls again", |h| h.script.with(|s| s.polls) > 10)
        .await;
    harness.kafka.hold_acks(false);
    harness.until("the commit", |h| h.stored() == Some(7)).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requested_commit_leaves_a_connectors_transaction_open() {
    let mut harness = Harness::exactly_once("asked-open");
    harness.script.with(|s| s.numbers = 8);
    harness.start_source(&[("transaction.boundary", "connector")]);
    harness
        .until("it polls", |h| h.script.with(|s| s.polls) > 10)
        .await;
    request_commits(&harness).await;
    assert_eq!((harness.stored(), harness.produced()), (None, vec![]));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requested_commit_stores_sink_offsets() {
    let mut harness = Harness::new("asked-sink");
    harness.environment.settings.offset_flush_interval = HOUR;
    harness.kafka.append("in", "a");
    harness.start_sink();
    harness.until("it is taken", |h| h.taken() == "a").await;
    assert_eq!(harness.kafka.committed("connect-asked-sink", "in"), None);
    request_commits(&harness).await;
    assert_eq!(harness.kafka.committed("connect-asked-sink", "in"), Some(1));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn repair_reaches_only_a_running_task() {
    for mut harness in [Harness::new("repairs"), Harness::exactly_once("repairs-eos")] {
        let error = repair(&harness, "early").await.unwrap_err();
        assert!(error.message().contains("not running"), "{error}");

        harness.start_source(&[]);
        harness
            .until("it runs", |h| h.last_state() == Some(UnitState::Running))
            .await;
        let error = repair(&harness, "").await.unwrap_err();
        assert_eq!(error.message(), "no such table");
        repair(&harness, "orders").await.unwrap();

        harness.units.set_target(&harness.unit(), TargetState::Paused);
        harness
            .until("it pauses", |h| h.last_state() == Some(UnitState::Paused))
            .await;
        let error = repair(&harness, "late").await.unwrap_err();
        assert!(error.message().contains("paused"), "{error}");
        assert_eq!(harness.events(), ["repair orders"]);
        harness.stop().await;
    }
}
