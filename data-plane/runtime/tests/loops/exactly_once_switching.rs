//! Tests of sources that switch between at-least-once and exactly-once. Each run resumes from the latest offset in
//! either store.

use towpath_config::worker_config::ExactlyOnceSource::{Disabled, Enabled, Preparing};
use towpath_connect::OffsetMap;
use towpath_kafka_api::ClientError;
use towpath_memory_kafka::CommitFault;
use towpath_runtime::unit::FenceOrder;
use towpath_types::{Epoch, UnitState};

use crate::harness::Harness;

fn numbers(n: i64) -> Vec<i64> {
    (0..n).collect()
}

/// Runs the source until it has produced `count` numbers, then stops it cleanly.
async fn run_to(harness: &mut Harness, count: i64) {
    harness.script.with(|s| s.numbers = count);
    harness.start_source(&[]);
    harness
        .until("the numbers are there", |h| {
            h.produced().last() == Some(&(count - 1)) && h.stored() == Some(count - 1)
        })
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn toggling_exactly_once_repeatedly_causes_no_loss_or_duplicates() {
    let mut harness = Harness::exactly_once("switch-often");
    let mut count = 0;
    for support in [
        Disabled, Preparing, Enabled, Disabled, Enabled, Enabled, Preparing, Enabled, Disabled,
    ] {
        harness.support(support);
        count += 15;
        run_to(&mut harness, count).await;
    }
    assert_eq!(harness.produced(), numbers(count));
}

#[tokio::test(start_paused = true)]
async fn at_least_once_run_resumes_from_exactly_once_offsets_stored_only_in_kafka() {
    let mut harness = Harness::exactly_once("switch-killed");
    harness.script.with(|s| s.numbers = 10);
    harness.kafka.fail_next_commit(CommitFault::HangsAfterward);
    harness.start_source(&[]);
    harness
        .until("the transaction is committed", |h| h.produced().len() == 10)
        .await;
    harness.crash().await;
    assert_eq!(harness.stored(), None, "the control plane has no copy");
    harness.support(Disabled);
    run_to(&mut harness, 25).await;
    assert_eq!(harness.produced(), numbers(25));
    // The first run's offsets must not take precedence over those of the run that just ended.
    harness.support(Enabled);
    run_to(&mut harness, 40).await;
    assert_eq!(harness.produced(), numbers(40));
}

#[tokio::test(start_paused = true)]
async fn first_exactly_once_commit_survives_a_crash_before_offsets_are_copied() {
    let mut harness = Harness::exactly_once("switch-first");
    harness.support(Disabled);
    run_to(&mut harness, 5).await;
    harness.support(Enabled);
    harness.script.with(|s| s.numbers = 15);
    harness.kafka.fail_next_commit(CommitFault::HangsAfterward);
    harness.start_source(&[]);
    harness
        .until("the transaction is committed", |h| h.produced().len() == 15)
        .await;
    harness.crash().await;
    assert_eq!(harness.stored(), Some(4), "no copy was sent");
    run_to(&mut harness, 20).await;
    assert_eq!(harness.produced(), numbers(20));
}

#[tokio::test(start_paused = true)]
async fn at_least_once_run_fences_earlier_transactional_producers() {
    let mut harness = Harness::exactly_once("switch-open");
    run_to(&mut harness, 5).await;
    let take_overs = |h: &Harness| [0, 1, 2].map(|n| h.kafka.take_overs(&format!("g-switch-open-{n}")));
    assert_eq!(take_overs(&harness), [1, 0, 0]);
    harness.support(Disabled);
    harness.fence = Some(FenceOrder {
        task_set: Epoch(9),
        below: 2,
    });
    run_to(&mut harness, 10).await;
    assert_eq!(take_overs(&harness), [3, 1, 0]);
    assert_eq!(harness.produced(), numbers(10));
}

/// Writes an offset as Kafka Connect would.
fn java_writes(harness: &Harness, n: i64) {
    let key = format!(r#"["{}",{{"source":"numbers"}}]"#, harness.name());
    let value = format!(r#"{{"n":{n}}}"#);
    harness.kafka.append_keyed("offsets", key, Some(value.into()));
}

#[tokio::test(start_paused = true)]
async fn at_least_once_source_keeps_offsets_when_migrating_to_and_from_kafka_connect() {
    let mut harness = Harness::exactly_once("switch-java");
    harness.support(Disabled);
    java_writes(&harness, 3);
    run_to(&mut harness, 10).await;
    assert_eq!(harness.produced(), [4, 5, 6, 7, 8, 9]);
    let left = harness.kafka.values("offsets");
    assert_eq!(
        left.last().unwrap().as_deref(),
        Some(br#"{"n":9}"#.as_slice()),
        "Kafka Connect would go on here"
    );
    java_writes(&harness, 19);
    run_to(&mut harness, 25).await;
    assert_eq!(harness.produced()[6..], [20, 21, 22, 23, 24]);
    assert_eq!(
        harness.kafka.take_overs("g-switch-java-0"),
        0,
        "no right to transactions is needed"
    );
}

#[tokio::test(start_paused = true)]
async fn legacy_control_plane_offsets_are_used_and_copied_to_the_offsets_topic() {
    let mut harness = Harness::exactly_once("switch-older");
    harness.support(Disabled);
    java_writes(&harness, 3);
    let offset = |n: i64| Some(OffsetMap::new().with("n", n));
    let partition = OffsetMap::new().with("source", "numbers");
    harness.store.inner.put("switch-older", &partition, offset(7));
    run_to(&mut harness, 10).await;
    assert_eq!(harness.produced(), [8, 9]);
    let written = harness.kafka.values("offsets");
    assert_eq!(written[1].as_deref(), Some(br#"{"n":7}"#.as_slice()));
}

#[tokio::test(start_paused = true)]
async fn control_plane_offset_is_used_when_kafka_rejects_the_offset_write() {
    let mut harness = Harness::exactly_once("switch-refused");
    harness.support(Disabled);
    run_to(&mut harness, 5).await;
    harness.kafka.refuse_value(r#"{"n":9}"#);
    run_to(&mut harness, 10).await;
    run_to(&mut harness, 12).await;
    assert_eq!(harness.produced(), numbers(12));
}

#[tokio::test(start_paused = true)]
async fn unreadable_offsets_topic_fails_a_source_only_without_fallback_offsets() {
    let mut harness = Harness::exactly_once("switch-denied");
    harness.support(Disabled);
    java_writes(&harness, 3);
    harness.kafka.deny_compacted_reads(true);
    harness.script.with(|s| s.numbers = 6);
    harness.start_source(&[]);
    harness
        .until("it has failed", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    let trace = harness.trace();
    assert!(
        trace.contains("the offsets topic \"offsets\" cannot be read"),
        "{trace}"
    );
    harness.stop().await;
    assert!(harness.produced().is_empty());

    harness.kafka.deny_compacted_reads(false);
    run_to(&mut harness, 6).await;
    harness.kafka.deny_compacted_reads(true);
    run_to(&mut harness, 8).await;
    assert_eq!(harness.produced(), [4, 5, 6, 7]);
}

#[tokio::test(start_paused = true)]
async fn non_compacted_offsets_topic_is_usable_by_an_at_least_once_source() {
    let mut harness = Harness::exactly_once("switch-policy");
    harness.support(Disabled);
    java_writes(&harness, 3);
    harness
        .kafka
        .fail_ensure_topic(ClientError::Config("it is not compacted".to_owned()));
    run_to(&mut harness, 6).await;
    assert_eq!(harness.produced(), [4, 5]);
    let written = harness.kafka.values("offsets");
    assert_eq!(written.last().unwrap().as_deref(), Some(br#"{"n":5}"#.as_slice()));
}

#[tokio::test(start_paused = true)]
async fn at_least_once_source_runs_if_the_offsets_topic_cannot_be_created() {
    let mut harness = Harness::exactly_once("switch-missing");
    harness.support(Disabled);
    harness
        .kafka
        .fail_ensure_topic(ClientError::Fatal("too few brokers".to_owned()));
    run_to(&mut harness, 3).await;
    assert_eq!(harness.produced(), numbers(3));
    assert!(harness.kafka.values("offsets").is_empty());
}
