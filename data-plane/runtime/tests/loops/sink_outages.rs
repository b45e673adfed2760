//! Tests of a sink task that loses its partitions in a Kafka outage, and gets them back.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use towpath_connect::ConnectorError;

use crate::harness::Harness;

/// Starts a sink that has taken `a` to `d`. The offset after `a` is committed, and no periodic commit is due.
async fn start(name: &'static str, extra: &[(&str, &str)], prepare: fn(&Harness)) -> Harness {
    let mut harness = Harness::new(name);
    harness.environment.settings.offset_flush_interval = Duration::from_hours(1);
    harness.kafka.set_topic_id("first/memory");
    harness.kafka.set_committed(&group(&harness), "in", 1);
    for value in ["a", "b", "c", "d"] {
        harness.kafka.append("in", value);
    }

    harness.script.with(|s| s.keeps_contexts = true);
    prepare(&harness);
    harness.start_sink_with(extra);
    harness
        .until("all are taken", |h| h.taken().ends_with("b c d"))
        .await;
    harness.script.with(|s| s.events.clear());
    harness
}

fn group(harness: &Harness) -> String {
    format!("connect-{}", harness.name())
}

async fn await_event(harness: &Harness, event: &str) {
    harness
        .until(event, |h| h.events().iter().any(|seen| seen == event))
        .await;
}

fn request_commit(harness: &Harness) {
    let context = harness.script.with(|s| s.sink_context.clone());
    context.unwrap().request_commit();
}

/// Stops the coordinator, until the task has flushed and then lost its partition.
async fn lose_partition(harness: &Harness, generations: i32) {
    harness.kafka.stop_coordinator(true);
    await_event(harness, "pre_commit").await;
    harness.kafka.expire_sessions(generations);
    await_event(harness, "close 1").await;
    harness.script.with(|s| s.taken.clear());
}

/// Ends the outage, and returns what the sink takes up to the new record `z`.
async fn recover(mut harness: Harness) -> String {
    harness.kafka.append("in", "z");
    harness.kafka.stop_coordinator(false);
    harness
        .until("the new record", |h| h.taken().ends_with('z'))
        .await;
    harness.stop().await;
    harness.taken()
}

#[tokio::test(start_paused = true)]
async fn sink_continues_after_its_written_records() {
    let native = start("outage-native", &[], |_| {}).await;
    let java = start("outage-java", &[], |h| {
        h.script.with(|s| s.has_kafka_connect_calls = true);
    })
    .await;

    for harness in [native, java] {
        lose_partition(&harness, 2).await;
        assert_eq!(harness.events(), ["pre_commit", "close 1"]);
        assert_eq!(recover(harness).await, "z");
    }
}

#[tokio::test(start_paused = true)]
async fn sink_continues_after_a_second_outage() {
    let harness = start("outage-twice", &[], |_| {}).await;
    lose_partition(&harness, 2).await;
    harness.kafka.append("in", "e");
    harness.kafka.stop_coordinator(false);
    harness.until("the next record", |h| h.taken() == "e").await;
    harness.script.with(|s| s.events.clear());

    lose_partition(&harness, 2).await;
    assert_eq!(recover(harness).await, "z");
}

#[tokio::test(start_paused = true)]
async fn records_that_the_sink_only_buffered_are_delivered_again() {
    let harness = start("outage-buffered", &[], |h| {
        h.script.with(|s| s.written_up_to = Some(2));
    })
    .await;
    lose_partition(&harness, 2).await;
    assert_eq!(recover(harness).await, "c d z");
}

#[tokio::test(start_paused = true)]
async fn later_pre_commit_can_withdraw_an_offset() {
    let harness = start("outage-withdrawn", &[], |h| {
        h.script.with(|s| s.written_up_to = Some(3));
    })
    .await;
    harness.kafka.stop_coordinator(true);
    await_event(&harness, "pre_commit").await;
    harness.script.with(|s| {
        s.written_up_to = Some(1);
        s.events.clear();
    });
    request_commit(&harness);

    lose_partition(&harness, 2).await;
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn short_outage_causes_no_flush() {
    let harness = start("outage-short", &[], |_| {}).await;
    for _ in 0..3 {
        harness.kafka.stop_coordinator(true);
        sleep(Duration::from_secs(25)).await;
        harness.kafka.stop_coordinator(false);
    }

    assert_eq!(harness.events(), [""; 0]);
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn outage_causes_one_flush_even_while_records_flow() {
    let harness = start("outage-flowing", &[], |_| {}).await;
    harness.kafka.stop_coordinator(true);
    for _ in 0..60 {
        harness.kafka.append("in", "e");
        sleep(Duration::from_secs(1)).await;
    }

    let flushes = harness.events().into_iter().filter(|event| event == "pre_commit");
    assert_eq!(flushes.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn failed_flush_keeps_what_an_earlier_one_confirmed() {
    let harness = start("outage-second-flush", &[], |_| {}).await;
    harness.kafka.stop_coordinator(true);
    await_event(&harness, "pre_commit").await;
    harness.kafka.append("in", "e");
    await_event(&harness, "put e").await;

    let error = ConnectorError::retriable("flush failed");
    harness.script.with(|s| s.pre_commit_errors.push(error));
    request_commit(&harness);
    harness
        .until("the rewind", |h| h.taken().ends_with("b c d e e"))
        .await;

    lose_partition(&harness, 2).await;
    assert_eq!(recover(harness).await, "e z");
}

#[tokio::test(start_paused = true)]
async fn put_that_outlasts_the_session_is_not_followed_by_a_flush() {
    // The consumer may know of the loss before the session timeout, or only after it.
    for (name, seconds, is_known) in [("outage-put-lost", 35, true), ("outage-put-expired", 50, false)] {
        let harness = start(name, &[], |_| {}).await;
        harness
            .script
            .with(|s| s.put_duration = Duration::from_secs(seconds));
        harness.kafka.stop_coordinator(true);
        harness.kafka.append("in", "e");
        sleep(Duration::from_secs(10)).await;

        if !is_known {
            sleep(Duration::from_secs(seconds)).await;
        }
        harness.kafka.expire_sessions(2);
        await_event(&harness, "close 1").await;

        assert_eq!(harness.events(), ["put e", "close 1"], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_partition_is_not_flushed() {
    let harness = start("outage-sudden", &[], |_| {}).await;
    harness.script.with(|s| s.taken.clear());

    harness.kafka.expire_sessions(2);
    await_event(&harness, "open 1").await;

    assert_eq!(harness.events()[..2], ["close 1", "open 1"]);
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn failed_flush_confirms_nothing() {
    let harness = start("outage-failed-flush", &[], |h| {
        let errors = (0..100).map(|_| ConnectorError::retriable("flush failed"));
        h.script.with(|s| s.pre_commit_errors = errors.collect());
    })
    .await;
    lose_partition(&harness, 2).await;
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn record_with_an_unacknowledged_dead_letter_is_delivered_again() {
    let tolerant = [
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "dead"),
    ];
    let harness = start("outage-dead-letter", &tolerant, |h| {
        h.script.with(|s| s.refused_late = vec!["c".to_owned()]);
    })
    .await;
    harness.kafka.hold_acks(true);
    lose_partition(&harness, 2).await;
    harness.kafka.hold_acks(false);
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn offsets_of_the_sink_take_precedence() {
    let harness = start("outage-own-offsets", &[], |h| {
        h.script.with(|s| s.seek_to = Some(1));
    })
    .await;
    lose_partition(&harness, 2).await;
    harness.script.with(|s| s.seek_to = Some(2));
    assert_eq!(recover(harness).await, "c d z");
}

#[tokio::test(start_paused = true)]
async fn changed_group_offset_takes_precedence() {
    for (name, offset, expected) in [("outage-reset", 0, "a b c d z"), ("outage-advanced", 2, "c d z")] {
        let harness = start(name, &[], |_| {}).await;
        lose_partition(&harness, 2).await;
        harness.kafka.set_committed(&group(&harness), "in", offset);
        assert_eq!(recover(harness).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn new_records_in_a_truncated_log_are_not_skipped() {
    let harness = start("outage-truncated", &[], |_| {}).await;
    lose_partition(&harness, 2).await;
    harness.kafka.truncate("in", 2);
    for value in ["w", "x", "y"] {
        harness.kafka.append("in", value);
    }
    assert_eq!(recover(harness).await, "b w x y z");
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_is_not_resumed() {
    let harness = start("outage-recreated", &[], |_| {}).await;
    lose_partition(&harness, 2).await;
    harness.kafka.set_topic_id("second/memory");
    assert_eq!(recover(harness).await, "b c d z");
}

#[tokio::test(start_paused = true)]
async fn member_of_a_larger_group_continues_only_if_it_missed_no_generation() {
    for (name, setting, generations, expected) in [
        ("outage-same", ("tasks.max", "2"), 0, "z"),
        ("outage-next", ("tasks.max", "2"), 1, "z"),
        ("outage-missed", ("tasks.max", "2"), 2, "b c d z"),
        (
            "outage-shared",
            ("consumer.override.group.id", "shared"),
            2,
            "b c d z",
        ),
    ] {
        let harness = start(name, &[setting], |_| {}).await;
        lose_partition(&harness, generations).await;
        assert_eq!(recover(harness).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn task_that_may_have_been_replaced_repeats_its_records() {
    let replaced = start("outage-replaced", &[], |_| {}).await;
    lose_partition(&replaced, 0).await;
    replaced.store.refuse_commits();
    assert_eq!(recover(replaced).await, "b c d z");

    let unconfirmed = start("outage-unconfirmed", &[], |_| {}).await;
    lose_partition(&unconfirmed, 0).await;
    unconfirmed.store.is_down.store(true, Ordering::SeqCst);
    assert_eq!(recover(unconfirmed).await, "b c d z");
}
