//! Tests of what a sink task passes to the runtime through its context: errant records, and records for its own topics.

use std::time::Duration;

use towpath_connect::ConnectorError;
use towpath_types::UnitState;

use crate::harness::Harness;

const DEAD_LETTERS: [(&str, &str); 2] = [
    ("errors.tolerance", "all"),
    ("errors.deadletterqueue.topic.name", "dead"),
];

/// Starts a sink on the records `a`, `b` and `c`.
fn start(harness: &mut Harness, settings: &[(&str, &str)]) {
    for value in ["a", "b", "c"] {
        harness.kafka.append("in", value);
    }
    harness.start_sink_with(settings);
}

/// Waits until the task has failed, and asserts that it has not committed record `b`.
async fn fails_before_b(harness: &Harness) {
    harness
        .until("it has failed", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    let committed = harness
        .kafka
        .committed(&format!("connect-{}", harness.name()), "in");
    assert!(committed.is_none_or(|next| next <= 1), "{committed:?}");
}

fn lost_dead_letters(harness: &Harness) -> u64 {
    let task = harness.environment.diagnostics.activities().remove(0);
    task.meter.lost_dead_letters.get()
}

#[tokio::test(start_paused = true)]
async fn failed_side_output_write_is_not_counted_as_a_lost_dead_letter() {
    for (name, settings) in [("own-topic", &[][..]), ("own-topic-and-dlq", &DEAD_LETTERS[..])] {
        let mut harness = Harness::new(name);
        harness.script.with(|s| s.echoes_to = Some("responses"));
        harness.kafka.refuse_value("b");
        start(&mut harness, settings);
        fails_before_b(&harness).await;
        let trace = harness.trace();
        assert!(
            trace.contains("a record for topic \"responses\" could not be written")
                && !trace.contains("dead letter"),
            "{trace}"
        );
        assert_eq!(lost_dead_letters(&harness), 0);
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn sink_status_shows_why_kafka_accepts_no_dead_letter_until_it_does() {
    let mut harness = Harness::new("dead-stalled");
    harness.script.with(|s| s.refused = vec!["b".to_owned()]);
    harness.kafka.stall(Some("too few replicas"));
    start(&mut harness, &DEAD_LETTERS);
    let is_shown = |h: &Harness| h.trace().contains("too few replicas");
    harness.until("the reason is shown", is_shown).await;
    harness.kafka.stall(None);
    harness.until("the task has recovered", |h| !h.has_trace()).await;
    harness.stop().await;
    assert_eq!(harness.kafka.values("dead").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn dead_letter_rejected_by_kafka_is_counted_as_lost_once() {
    let mut harness = Harness::new("dead-counted-once");
    harness.script.with(|s| s.refused = vec!["b".to_owned()]);
    harness.kafka.refuse_value("b");
    // Delay the dead letter's failure until after `put`, so that the final commit also sees it.
    harness.kafka.hold_acks(true);
    start(&mut harness, &DEAD_LETTERS);
    harness.until("the batch is put", |h| h.taken() == "a c").await;
    harness.kafka.hold_acks(false);
    fails_before_b(&harness).await;
    let trace = harness.trace();
    assert!(trace.contains("dead letters go to \"dead\""), "{trace}");
    assert_eq!(lost_dead_letters(&harness), 1);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_final_commit_stops_at_a_record_that_failed_after_put_returned() {
    let unrecorded = [("errors.tolerance", "all")];
    for (name, settings) in [
        ("late-untolerated", &[][..]),
        ("late-unrecorded", &unrecorded[..]),
    ] {
        let mut harness = Harness::new(name);
        harness.script.with(|s| s.refused_late = vec!["b".to_owned()]);
        start(&mut harness, settings);
        fails_before_b(&harness).await;
        assert_eq!(harness.kafka.committed(&format!("connect-{name}"), "in"), Some(1));
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_that_fails_during_a_revocation_fails_the_task() {
    let mut harness = Harness::new("late-revoked");
    harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
    harness.script.with(|s| s.refused_late = vec!["b".to_owned()]);
    start(&mut harness, &[]);
    harness.until("the batch is put", |h| h.taken() == "a b c").await;
    harness.kafka.rebalance();
    fails_before_b(&harness).await;
    assert_eq!(harness.kafka.committed("connect-late-revoked", "in"), Some(1));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn record_failure_during_shutdown_limits_the_final_commit() {
    let mut harness = Harness::new("late-stopped");
    harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
    harness.script.with(|s| s.refused_late = vec!["b".to_owned()]);
    start(&mut harness, &[]);
    harness.until("the batch is put", |h| h.taken() == "a b c").await;
    harness.stop().await;
    assert_eq!(harness.kafka.committed("connect-late-stopped", "in"), Some(1));
}

/// Starts a sink on the topics `in` and `other`. Its first `pre_commit` reports `b` as errant and fails. A second call
/// would claim that every record is written, like a sink that has dropped its buffer.
async fn start_with_failing_flush(harness: &mut Harness) {
    harness.script.with(|s| {
        s.refused_late = vec!["b".to_owned()];
        s.pre_commit_errors = vec![ConnectorError::data("the flush ended early")];
    });
    harness.kafka.append("other", "x");
    start(harness, &[("topics", "in,other")]);
    harness.until("all are put", |h| h.taken() == "a b c x").await;
}

#[tokio::test(start_paused = true)]
async fn failed_pre_commit_with_an_errant_record_commits_no_offsets() {
    let mut harness = Harness::new("late-unflushed");
    start_with_failing_flush(&mut harness).await;
    fails_before_b(&harness).await;
    for topic in ["other", "in"] {
        assert_eq!(harness.kafka.committed("connect-late-unflushed", topic), None);
    }
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_pre_commit_with_an_errant_record_commits_no_retained_partition() {
    let mut harness = Harness::new("late-retained");
    harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
    start_with_failing_flush(&mut harness).await;
    harness.kafka.revoke_topic("in");
    fails_before_b(&harness).await;
    for topic in ["other", "in"] {
        assert_eq!(harness.kafka.committed("connect-late-retained", topic), None);
    }
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn retained_partitions_are_redelivered_after_pre_commit_fails_in_a_revocation() {
    let mut harness = Harness::new("retained-rewound");
    harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
    let failure = ConnectorError::retriable("the buffer was lost");
    harness.script.with(|s| s.pre_commit_errors = vec![failure]);
    harness.kafka.append("other", "x");
    start(&mut harness, &[("topics", "in,other")]);
    harness.until("all are put", |h| h.taken() == "a b c x").await;
    harness.kafka.revoke_topic("in");
    harness
        .until("x is put again", |h| h.taken().matches('x').count() == 2)
        .await;
    harness.stop().await;
}
