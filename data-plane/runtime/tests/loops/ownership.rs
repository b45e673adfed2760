//! Tests of connectors and tasks that are also active outside this cluster.

use std::time::Duration;

use tokio::time::sleep;
use towpath_kafka_api::{ClientError, ForeignMember, GroupMember, KafkaConnectState};
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

/// Passes at once, because the clock is paused.
const TEN_MINUTES: Duration = Duration::from_secs(600);

fn add_foreign_member(harness: &Harness) {
    let member = GroupMember {
        id: "billing-1".to_owned(),
        client_id: "billing".to_owned(),
        host: "10.0.0.1".to_owned(),
    };
    let group = "connect-a".to_owned();
    harness
        .kafka
        .set_foreign_member(Some(Ok(ForeignMember { group, member })));
}

fn run_in_kafka_connect(harness: &Harness) {
    harness
        .kafka
        .set_kafka_connect_state(Ok(KafkaConnectState::Active {
            group_id: "g".to_owned(),
            host: "10.0.0.2".to_owned(),
        }));
}

/// Returns the message and the fix of the finding `conflict`.
fn conflict(harness: &Harness) -> Option<String> {
    let units = harness.environment.diagnostics.findings().into_iter();
    let found = units
        .flat_map(|unit| unit.findings)
        .find(|finding| finding.code == "conflict")?;
    Some(format!("{}; {}", found.message, found.fix))
}

async fn until_conflict(harness: &Harness) -> String {
    harness
        .until("the conflict is reported", |h| conflict(h).is_some())
        .await;
    assert_eq!(harness.last_state(), Some(UnitState::Restarting));
    conflict(harness).unwrap()
}

async fn until_state(harness: &Harness, state: UnitState) {
    harness
        .until("the state is reached", |h| h.last_state() == Some(state))
        .await;
}

#[tokio::test(start_paused = true)]
async fn sink_leaves_a_live_consumer_its_records_until_the_advised_restart() {
    let mut harness = Harness::new("ownership-sink");
    harness.kafka.append("in", "a");
    add_foreign_member(&harness);
    harness.start_sink();
    assert!(until_conflict(&harness).await.contains("\"billing\" at 10.0.0.1"));

    sleep(TEN_MINUTES).await;
    harness.kafka.set_foreign_member(None);
    sleep(TEN_MINUTES).await;
    let advice = "may only be restarting, so the task does not join and take their records; if they have stopped for \
                  good, run `kcctl restart connector ownership-sink --tasks all`";
    assert!(until_conflict(&harness).await.ends_with(advice));
    assert_eq!(harness.events(), [""; 0]);

    harness.stop().await;
    harness.start_sink();
    harness.until("the record is written", |h| h.taken() == "a").await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn shared_ownership_ignores_rivals() {
    let mut harness = Harness::new("ownership-shared");
    add_foreign_member(&harness);
    run_in_kafka_connect(&harness);
    harness.start_sink_with(&[("ownership.policy", "shared")]);

    sleep(TEN_MINUTES).await;
    harness.kafka.append("in", "a");
    harness.until("the record is written", |h| h.taken() == "a").await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn running_sink_ignores_a_consumer_that_joins_later() {
    let mut harness = Harness::new("ownership-later");
    harness.start_sink();
    until_state(&harness, UnitState::Running).await;
    add_foreign_member(&harness);

    sleep(TEN_MINUTES).await;
    assert_eq!(harness.last_state(), Some(UnitState::Running));
    harness.stop().await;
}

/// Starts a sink whose checks fail, and lets it run for a few seconds with a record to consume.
async fn start_unchecked_sink(name: &'static str) -> Harness {
    let mut harness = Harness::new(name);
    let kafka = harness.kafka.clone();
    kafka.append("in", "a");
    kafka.set_foreign_member(Some(Err(ClientError::Retriable("a broker is down".to_owned()))));
    kafka.set_kafka_connect_state(Err(ClientError::Fatal("no ACL".to_owned())));
    harness.start_sink();
    until_state(&harness, UnitState::Running).await;
    sleep(Duration::from_secs(10)).await;
    harness
}

#[tokio::test(start_paused = true)]
async fn sink_that_started_unchecked_takes_no_record_from_a_rival() {
    let mut harness = start_unchecked_sink("ownership-unchecked").await;
    add_foreign_member(&harness);
    until_conflict(&harness).await;
    assert_eq!(harness.taken(), "");
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_that_started_unchecked_consumes_once_its_group_is_checked() {
    let mut harness = start_unchecked_sink("ownership-checked").await;
    harness.kafka.set_foreign_member(None);
    sleep(Duration::from_secs(6)).await;
    assert_eq!(harness.taken(), "a");
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_whose_group_cannot_be_checked_consumes_and_keeps_checking() {
    let mut harness = start_unchecked_sink("ownership-uncheckable").await;
    sleep(TEN_MINUTES).await;
    assert_eq!(harness.taken(), "a");

    add_foreign_member(&harness);
    until_conflict(&harness).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_runs_only_while_it_is_inactive_in_kafka_connect() {
    for mut harness in [
        Harness::new("ownership-source"),
        Harness::exactly_once("ownership-eos"),
    ] {
        harness.script.with(|s| s.numbers = 3);
        run_in_kafka_connect(&harness);
        harness.start_source(&[]);
        assert!(
            until_conflict(&harness)
                .await
                .contains("stop it in Kafka Connect")
        );
        assert_eq!(harness.script.with(|s| s.starts), 0);

        harness
            .kafka
            .set_kafka_connect_state(Ok(KafkaConnectState::Inactive));
        harness
            .until("the records are sent", |h| h.produced().len() == 3)
            .await;
        assert!(!harness.has_trace() && conflict(&harness).is_none());

        run_in_kafka_connect(&harness);
        until_conflict(&harness).await;
        harness.script.with(|s| s.numbers = 6);
        sleep(TEN_MINUTES).await;
        assert_eq!(harness.produced().len(), 3);
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_connector_can_be_stopped_and_is_checked_again_when_it_is_resumed() {
    let mut harness = Harness::new("ownership-connector");
    run_in_kafka_connect(&harness);
    harness.start_connector();

    for _ in 0..2 {
        until_conflict(&harness).await;
        harness
            .units
            .set_target(&harness.connector(), TargetState::Stopped);
        until_state(&harness, UnitState::Stopped).await;
        assert!(!harness.has_trace() && conflict(&harness).is_none());
        harness
            .units
            .set_target(&harness.connector(), TargetState::Running);
    }
    assert_eq!(harness.script.with(|s| s.starts), 0);
    harness.stop().await;
}
