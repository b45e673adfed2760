//! Tests of task counters and timings.

use std::sync::Arc;
use std::time::Duration;

use towpath_runtime::diagnostics::UnitActivity;
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

fn activity(harness: &Harness) -> UnitActivity {
    let mut all = harness.environment.diagnostics.activities();
    assert_eq!(all.len(), 1);
    all.remove(0)
}

#[tokio::test(start_paused = true)]
async fn source_metrics_count_polled_and_acknowledged_records() {
    let mut harness = Harness::new("measured-source");
    harness.kafka.hold_acks(true);
    harness.script.with(|s| s.numbers = 300);
    harness.start_source(&[]);
    harness
        .until("all are on their way", |h| {
            activity(h).meter.stats().active_now == 300
        })
        .await;
    let meter = Arc::clone(&activity(&harness).meter);
    assert_eq!((meter.read.get(), meter.delivered.get()), (300, 0));
    harness.kafka.hold_acks(false);
    harness
        .until("the offset is stored", |h| h.stored() == Some(299))
        .await;
    let now = activity(&harness);
    let measured = meter.stats();
    assert_eq!((meter.delivered.get(), measured.active_now), (300, 0));
    assert!((measured.read.sum - 300.0).abs() < 0.5, "{measured:?}");
    assert!(meter.commits.get() >= 1);
    assert_eq!(now.state, UnitState::Running);
    assert_eq!(now.plugin.unwrap().class, "test.NumberSourceConnector");
    assert!(now.running_ratio > 0.9, "{}", now.running_ratio);
    harness.stop().await;
    assert!(harness.environment.diagnostics.activities().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_source_that_delivers_exactly_once_counts_its_transactions() {
    let mut harness = Harness::exactly_once("measured-once");
    harness.script.with(|s| s.numbers = 40);
    harness.start_source(&[]);
    harness
        .until("all are committed", |h| {
            activity(h).meter.stats().transactions.sum > 39.5
        })
        .await;
    let meter = activity(&harness).meter;
    assert_eq!((meter.read.get(), meter.delivered.get()), (40, 40));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn paused_sink_reports_its_lag() {
    let mut harness = Harness::new("measured-sink");
    harness.kafka.append("in", "0");
    harness.start_sink();
    let lag_of = |h: &Harness| activity(h).meter.stats().lag;
    harness
        .until("it has all", |h| h.taken() == "0" && lag_of(h) == Some(0))
        .await;
    harness.units.set_target(&harness.unit(), TargetState::Paused);
    harness
        .until("it is paused", |h| activity(h).state == UnitState::Paused)
        .await;
    for n in 1..6 {
        harness.kafka.append("in", n.to_string());
    }
    harness.until("five records wait", |h| lag_of(h) == Some(5)).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_lag_includes_the_records_that_await_a_retry() {
    let mut harness = Harness::new("waiting-lag");
    let errors = (0..6).map(|_| towpath_connect::ConnectorError::retriable("connection refused"));
    harness.script.with(|s| s.put_errors.extend(errors));
    harness.kafka.append("in", "0");
    harness.start_sink();
    let read_and_lag = |h: &Harness| (activity(h).meter.read.get(), activity(h).meter.stats().lag);
    harness
        .until("the record waits", |h| {
            activity(h).meter.repeats.get() > 2 && read_and_lag(h) == (1, Some(1))
        })
        .await;
    harness
        .until("it is delivered", |h| read_and_lag(h) == (1, Some(0)))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn slow_put_shows_in_the_lag_the_rates_and_the_time_shares() {
    let mut harness = Harness::new("slow-put");
    harness.kafka.append("in", "0");
    harness.start_sink();
    harness.until("it has all", |h| h.taken() == "0").await;
    let meter = activity(&harness).meter;
    assert!(meter.delivery_rate() > 0.0);
    harness
        .until("it waits for records", |_| meter.steps.shares().read > 0.9)
        .await;

    harness.script.with(|s| s.put_duration = Duration::from_secs(20));
    harness.kafka.append("in", "1");
    harness
        .until("the put has begun", |_| meter.read.get() == 2)
        .await;
    for n in 2..6 {
        harness.kafka.append("in", n.to_string());
    }
    harness
        .until("it only writes", |_| meter.steps.shares().write > 0.99)
        .await;
    assert_eq!((harness.taken(), meter.stats().lag), ("0".to_owned(), Some(5)));
    assert!(meter.delivery_rate() == 0.0 && meter.stats().delivered.rate() > 0.0);

    harness.script.with(|s| s.put_duration = Duration::ZERO);
    harness
        .until("it has caught up", |_| meter.stats().lag == Some(0))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_progress_is_reported_until_the_task_fails() {
    for mut harness in [Harness::new("progress"), Harness::exactly_once("progress-eos")] {
        harness.start_source(&[("restart.policy", "none")]);
        harness
            .until("it polls", |h| h.script.with(|s| s.polls) > 3)
            .await;
        let lag = harness.diagnostics().progress.unwrap().lag_bytes;
        assert_eq!(lag, Some(harness.script.with(|s| s.polls)));
        let error = towpath_connect::ConnectorError::external("the slot is gone");
        harness.script.with(|s| s.poll_errors.push(error));
        harness
            .until("it has failed", |h| {
                h.last_state() == Some(towpath_types::UnitState::Failed)
            })
            .await;
        assert_eq!(harness.diagnostics().progress, None);
        harness.stop().await;
    }
}
