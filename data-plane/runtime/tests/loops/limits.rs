//! Tests of rate limits and the memory budget in the task loops. Rates are measured on Tokio's paused clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_runtime::limits::{Limits, MemoryBudget, RecordsAndBytes, Share, ThrottledBy};
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

pub(crate) fn limit(harness: &Harness, records: Option<u32>, bytes: Option<u32>) {
    let whole = |limit: u32| Share {
        limit: limit.into(),
        per_second: limit.into(),
    };
    let (records, bytes) = (records.map(whole), bytes.map(whole));
    let shares = [(harness.name().to_owned(), RecordsAndBytes { records, bytes })];
    harness.environment.limits.rates.set(&shares.into());
}

async fn advance(harness: &Harness, seconds: u64) {
    let end = Instant::now() + Duration::from_secs(seconds);
    harness
        .until("the time has passed", |_| Instant::now() >= end)
        .await;
}

/// Asserts that `count` grows by `expected`, within 5 %, in the next ten seconds.
async fn assert_ten_seconds(harness: &Harness, count: fn(&Harness) -> usize, expected: usize) {
    let before = count(harness);
    advance(harness, 10).await;
    let actual = count(harness) - before;
    assert!(
        actual.abs_diff(expected) * 20 <= expected,
        "{actual} instead of {expected}"
    );
}

fn produced(harness: &Harness) -> usize {
    harness.produced().len()
}

fn taken(harness: &Harness) -> usize {
    harness.script.with(|s| s.taken.len())
}

fn sources(names: [&'static str; 2]) -> [Harness; 2] {
    [Harness::new(names[0]), Harness::exactly_once(names[1])]
}

#[tokio::test(start_paused = true)]
async fn source_applies_rate_limit_changes_without_a_restart() {
    for mut harness in sources(["limited-source", "limited-eos"]) {
        harness.script.with(|s| s.numbers = 2000);
        limit(&harness, Some(100), None);
        harness.start_source(&[]);
        assert_ten_seconds(&harness, produced, 1000).await;
        assert_eq!(
            harness.diagnostics().throttled_by,
            Some(ThrottledBy::Records(100))
        );

        limit(&harness, Some(4), None);
        advance(&harness, 2).await;
        assert_ten_seconds(&harness, produced, 40).await;

        // The values have four digits by now.
        limit(&harness, None, Some(120));
        advance(&harness, 2).await;
        assert_ten_seconds(&harness, produced, 300).await;

        limit(&harness, None, None);
        advance(&harness, 1).await;
        assert_eq!(harness.produced(), Vec::from_iter(0..2000));
        assert_eq!(harness.script.with(|s| s.starts), 1);
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn throttled_source_can_commit_pause_and_stop_mid_batch() {
    for mut harness in sources(["paced-source", "paced-eos"]) {
        harness.script.with(|s| s.numbers = 10);
        limit(&harness, Some(1), None);
        harness.start_source(&[]);
        harness
            .until("an offset is stored", |h| h.stored().is_some())
            .await;
        harness.units.set_target(&harness.unit(), TargetState::Paused);
        harness
            .until("it is paused", |h| h.last_state() == Some(UnitState::Paused))
            .await;
        let sent = produced(&harness);
        assert!(sent < 5, "{sent}");
        advance(&harness, 5).await;
        assert_eq!((produced(&harness), harness.script.with(|s| s.polls)), (sent, 1));
        let notified = harness.script.with(|s| s.durable.clone());
        assert!(notified.is_empty(), "it might acknowledge the unsent records");
        harness.stop().await;

        harness.start_source(&[]);
        harness.until("all are stored", |h| h.stored() == Some(9)).await;
        assert_eq!(harness.produced(), Vec::from_iter(0..10));
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn records_without_an_offset_are_committed_together_then_throttled() {
    let mut harness = Harness::exactly_once("paced-eos-gap");
    harness
        .script
        .with(|s| (s.numbers, s.without_offset) = (10, vec![1, 2, 3, 4, 5]));
    limit(&harness, Some(1), None);
    harness.start_source(&[]);
    advance(&harness, 2).await;
    assert_eq!(harness.produced(), Vec::from_iter(0..7));
    advance(&harness, 3).await;
    harness.stop().await;
    assert_eq!(harness.produced(), Vec::from_iter(0..7));

    harness.start_source(&[]);
    harness.until("all are stored", |h| h.stored() == Some(9)).await;
    assert_eq!(harness.produced(), Vec::from_iter(0..10));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn throttled_source_sends_the_rest_of_its_batch_on_stop() {
    let mut harness = Harness::new("paced-stop");
    harness.script.with(|s| s.numbers = 10);
    limit(&harness, Some(1), None);
    harness.start_source(&[]);
    harness.until("a record is sent", |h| produced(h) == 1).await;
    harness.stop().await;
    assert_eq!(harness.produced(), Vec::from_iter(0..10));
}

#[tokio::test(start_paused = true)]
async fn sink_obeys_its_rate_limit_and_can_be_paused_while_throttled() {
    let mut harness = Harness::new("limited-sink");
    for n in 1000..4000 {
        harness.kafka.append("in", n.to_string());
    }
    limit(&harness, Some(100), None);
    harness.start_sink();
    assert_ten_seconds(&harness, taken, 1000).await;

    limit(&harness, Some(100), Some(200));
    advance(&harness, 2).await;
    assert_ten_seconds(&harness, taken, 500).await;

    limit(&harness, None, Some(1));
    advance(&harness, 1).await;
    let (asked, before) = (Instant::now(), taken(&harness));
    harness.units.set_target(&harness.unit(), TargetState::Paused);
    harness
        .until("it is paused", |h| h.last_state() == Some(UnitState::Paused))
        .await;
    assert!(asked.elapsed() < Duration::from_secs(1) && taken(&harness) == before);

    harness.units.set_target(&harness.unit(), TargetState::Running);
    limit(&harness, None, None);
    harness.until("it has all", |h| taken(h) == 3000).await;
    let expected: Vec<_> = (1000..4000).map(|n| n.to_string()).collect();
    assert_eq!(harness.taken(), expected.join(" "));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_keeps_unacknowledged_records_within_its_memory_share() {
    let mut harness = Harness::new("budgeted-source");
    harness.environment.limits = Arc::new(Limits {
        memory: MemoryBudget::new(Some(400_000)),
        ..Limits::default()
    });
    harness.kafka.hold_acks(true);
    harness.script.with(|s| s.numbers = 2000);
    harness.start_source(&[]);
    advance(&harness, 5).await;
    let meter = harness.environment.diagnostics.activities().remove(0).meter;
    assert!(
        (50_000..=100_000).contains(&meter.buffered_bytes()),
        "{}",
        meter.buffered_bytes()
    );
    assert!(meter.read.get() < 400, "{}", meter.read.get());

    harness.kafka.hold_acks(false);
    harness
        .until("all are stored", |h| h.stored() == Some(1999))
        .await;
    assert_eq!(harness.produced(), Vec::from_iter(0..2000));
    assert_eq!(meter.buffered_bytes(), 0);
    harness.stop().await;
}
