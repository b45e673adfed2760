//! Tests of `SourceTask::take_offset`, which commits an offset without a record, and of when `commit` is called.

use std::time::Duration;

use tokio::time::sleep;
use towpath_config::worker_config::ExactlyOnceSource;
use towpath_connect::TransactionEnd;

use crate::harness::Harness;

const BOUNDARIES: [(&str, [(&str, &str); 2]); 3] = [
    ("poll", [("transaction.boundary", "poll"), (INTERVAL, "100")]),
    (
        "interval",
        [("transaction.boundary", "interval"), (INTERVAL, "100")],
    ),
    (
        "connector",
        [("transaction.boundary", "connector"), (INTERVAL, "100")],
    ),
];
const INTERVAL: &str = "transaction.boundary.interval.ms";

/// Returns the numbers in the offsets topic, in the order in which they were written.
fn written(harness: &Harness) -> Vec<i64> {
    let number = |value: bytes::Bytes| {
        let digits: String = value
            .iter()
            .map(|byte| char::from(*byte))
            .filter(char::is_ascii_digit)
            .collect();
        digits.parse().unwrap()
    };
    harness
        .kafka
        .values("offsets")
        .into_iter()
        .flatten()
        .map(number)
        .collect()
}

fn durable(harness: &Harness) -> Vec<i64> {
    harness.script.with(|s| s.durable.clone())
}

fn at_least_once(name: &'static str) -> Harness {
    let mut harness = Harness::new(name);
    harness.support(ExactlyOnceSource::Disabled);
    harness
}

fn exactly_once(test: &str, boundary: &str) -> Harness {
    Harness::exactly_once(format!("{test}-{boundary}").leak())
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_committed_only_after_all_earlier_records() {
    let mut harness = Harness::new("alone-waits");
    harness.kafka.hold_acks(true);
    harness
        .script
        .with(|s| (s.numbers, s.passed_over) = (25, Some(100)));
    harness.start_source(&[]);
    sleep(Duration::from_secs(5)).await;
    assert_eq!((harness.stored(), durable(&harness)), (None, vec![]));
    harness.kafka.hold_acks(false);
    harness
        .until("the task is notified", |h| durable(h).last() == Some(&124))
        .await;
    assert_eq!((harness.stored(), harness.produced().len()), (Some(124), 25));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_task_commits_its_offset() {
    let mut harnesses = vec![(at_least_once("alone-stops"), BOUNDARIES[0].1)];
    harnesses.extend(BOUNDARIES.map(|(name, config)| (exactly_once("alone-stops", name), config)));
    for (mut harness, config) in harnesses {
        harness.environment.settings.offset_flush_interval = Duration::from_secs(3600);
        harness.script.with(|s| s.passed_over = Some(8));
        harness.start_source(&config);
        harness
            .until("it polls", |h| h.script.with(|s| s.polls) > 10)
            .await;
        assert!(written(&harness).is_empty(), "{}", harness.name());
        harness.stop().await;
        let found = (written(&harness), harness.stored(), durable(&harness));
        assert_eq!(found, (vec![7], Some(7), vec![7]), "{}", harness.name());
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_task_commits_one_transaction_per_flush_interval() {
    for (name, config) in BOUNDARIES {
        let mut harness = exactly_once("alone-idle", name);
        harness.script.with(|s| s.passed_over = Some(8));
        harness.start_source(&config);
        sleep(Duration::from_millis(5900)).await;
        assert!(harness.script.with(|s| s.polls) > 100);
        assert_eq!(
            (written(&harness), durable(&harness)),
            (vec![7; 5], vec![7; 5]),
            "{name}"
        );
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn offset_is_committed_in_the_same_transaction_as_its_batch() {
    for (name, config) in BOUNDARIES {
        let mut harness = exactly_once("alone-same", name);
        harness.script.with(|s| {
            (s.numbers, s.passed_over) = (10, Some(100));
            s.ends_after = vec![(9, TransactionEnd::Commit)];
        });
        harness.start_source(&config);
        harness
            .until("the records are committed", |h| h.produced().len() == 10)
            .await;
        assert_eq!(
            (written(&harness), durable(&harness)),
            (vec![109], vec![109]),
            "{name}"
        );
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn offset_without_a_record_does_not_end_a_connector_defined_transaction() {
    let mut harness = Harness::exactly_once("alone-open");
    harness
        .script
        .with(|s| (s.numbers, s.passed_over) = (10, Some(100)));
    harness.start_source(&[("transaction.boundary", "connector")]);
    sleep(Duration::from_secs(5)).await;
    harness.stop().await;
    assert_eq!(
        (harness.produced(), written(&harness), durable(&harness)),
        (vec![], vec![], vec![])
    );
}

#[tokio::test(start_paused = true)]
async fn offset_is_not_committed_if_a_stop_interrupts_its_batch() {
    for mut harness in [at_least_once("alone-cut"), Harness::exactly_once("alone-cut-eos")] {
        harness.kafka.hold_sends(true);
        harness
            .script
            .with(|s| (s.numbers, s.passed_over) = (10, Some(100)));
        harness.start_source(&[]);
        harness
            .until("it has polled", |h| h.script.with(|s| s.polls) == 1)
            .await;
        harness.stop().await;
        assert_eq!(
            (harness.stored(), durable(&harness)),
            (None, vec![]),
            "{}",
            harness.name()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn task_is_notified_of_a_commit_only_after_the_offsets_topic_write() {
    let mut harness = at_least_once("alone-topic");
    harness.kafka.hold_sends(true);
    harness.script.with(|s| s.passed_over = Some(8));
    harness.start_source(&[]);
    harness
        .until("the control plane has it", |h| h.stored() == Some(7))
        .await;
    // No further offset is returned, so the commit itself must be retried.
    harness.script.with(|s| s.passed_over = None);
    sleep(Duration::from_secs(30)).await;
    assert_eq!((written(&harness), durable(&harness)), (vec![], vec![]));
    harness.kafka.hold_sends(false);
    harness.until("the task is notified", |h| durable(h) == [7]).await;
    assert_eq!(written(&harness).last(), Some(&7));

    harness.kafka.hold_sends(true);
    harness.script.with(|s| (s.polls, s.passed_over) = (0, Some(9)));
    harness
        .until("it has polled", |h| h.script.with(|s| s.polls) > 1)
        .await;
    harness.stop().await;
    assert_eq!((harness.stored(), durable(&harness)), (Some(8), vec![7]));
}

#[tokio::test(start_paused = true)]
async fn rejected_offsets_topic_write_does_not_block_the_source() {
    let mut harness = at_least_once("alone-rejected");
    harness.kafka.refuse_value(r#"{"n":7}"#);
    harness.script.with(|s| s.passed_over = Some(8));
    harness.start_source(&[]);
    harness
        .until("the task is notified", |h| durable(h).contains(&7))
        .await;
    assert!(written(&harness).is_empty());
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_record_without_an_offset_does_not_delete_the_stored_one() {
    let mut harness = Harness::exactly_once("alone-null");
    harness
        .script
        .with(|s| (s.numbers, s.without_offset) = (12, vec![9, 10, 11]));
    harness.start_source(&[]);
    harness.until("all are there", |h| h.produced().len() == 12).await;
    harness.stop().await;
    assert_eq!(harness.kafka.values("offsets"), [Some(r#"{"n":8}"#.into())]);
}

#[tokio::test(start_paused = true)]
async fn records_aborted_by_a_stop_are_not_reported_as_written() {
    let mut harness = Harness::exactly_once("alone-aborted");
    harness
        .script
        .with(|s| (s.numbers, s.passed_over, s.follows) = (5, Some(0), true));
    harness.start_source(&[("transaction.boundary", "interval"), (INTERVAL, "20000")]);
    harness
        .until("a batch is sent", |h| h.script.with(|s| s.polls) > 1)
        .await;
    harness.kafka.hold_sends(true);
    harness.script.with(|s| s.numbers = 10);
    sleep(Duration::from_secs(30)).await;
    harness.stop().await;
    assert_eq!(harness.script.with(|s| s.ended.clone()), []);
    assert!(written(&harness).is_empty());
}
