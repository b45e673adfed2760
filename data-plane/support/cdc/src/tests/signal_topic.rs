//! Tests the `kafka` signal channel with a topic in memory.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use serde_json::json;
use tokio::time::{Instant, timeout};
use towpath_connect::topic_log::{
    InboxBatch, InboxRecord, TopicInbox, TopicLog, TopicLogSettings, TopicLogs,
};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, OffsetReader, Result, SourceTaskContext};
use towpath_testkit::cdc::DEADLINE;

use super::{Fixture, offset, settings, try_settings, warnings};
use crate::CommonState;
use crate::requests::Requests;

const KAFKA: &str =
    "signal.enabled.channels=kafka signal.kafka.bootstrap.servers=b:1 signal.poll.interval.ms=1";

#[derive(Default)]
struct Content {
    records: Vec<(&'static str, String)>,
    committed: Option<i64>,
    is_down: bool,
}

#[derive(Clone, Default)]
struct Kafka(Arc<Mutex<Content>>);

#[async_trait]
impl TopicLogs for Kafka {
    async fn open(&self, _settings: &TopicLogSettings) -> Result<Box<dyn TopicLog>> {
        Err(ConnectorError::bug("signals need no log"))
    }

    async fn open_inbox(&self, _topic: &str, _consumer: &ConfigMap) -> Result<Box<dyn TopicInbox>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl TopicInbox for Kafka {
    async fn read(&mut self, position: Option<i64>) -> Result<Option<InboxBatch>> {
        let content = self.0.lock().unwrap();
        if content.is_down {
            return Err(ConnectorError::retriable("the broker is down"));
        }
        let start = position.or(content.committed).unwrap_or(0);
        let unread = (0..).zip(&content.records).filter(|(offset, _)| *offset >= start);
        let records = unread.map(|(offset, (key, value))| InboxRecord {
            offset,
            key: Some((*key).into()),
            value: Some(value.clone().into()),
        });
        Ok(Some(InboxBatch {
            records: records.collect(),
            next: content.records.len().try_into().unwrap(),
            has_more: false,
        }))
    }

    async fn commit(&mut self, position: i64) -> Result<()> {
        self.0.lock().unwrap().committed = Some(position);
        Ok(())
    }
}

#[async_trait]
impl OffsetReader for Kafka {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![None])
    }
}

impl Kafka {
    fn write(&self, key: &'static str, id: &str, padding: usize) {
        let signal = json!({"id": id, "type": "log", "data": {"message": "x".repeat(padding)}});
        self.0.lock().unwrap().records.push((key, signal.to_string()));
    }

    async fn start(&self, stored: Option<&OffsetMap>) -> CommonState {
        let mut state = Fixture::new(KAFKA).state;
        state.requests = Requests::restore(&mut state.emitter, stored).unwrap();
        let context = SourceTaskContext::new("cdc", 0, Arc::new(self.clone()));
        let context = context.with_topic_logs(Arc::new(self.clone()));
        state
            .open_signal_topic(&settings(KAFKA), &context, stored)
            .await
            .unwrap();
        state
    }
}

async fn poll_until(state: &mut CommonState, is_reached: impl Fn(&CommonState) -> bool) {
    let signals = settings(KAFKA).signals;
    let deadline = Instant::now() + DEADLINE;
    while !is_reached(state) {
        assert!(Instant::now() < deadline, "{state:?}");
        timeout(DEADLINE, state.poll_signals(&signals)).await.unwrap();
        tokio::task::yield_now().await;
    }
}

/// Waits for signals, carries them out, and returns their ids.
async fn carry_out(state: &mut CommonState) -> Vec<String> {
    poll_until(state, |state| !state.requests.signals.is_empty()).await;
    let ids = state
        .requests
        .signals
        .iter()
        .map(|signal| signal.id.clone())
        .collect();
    state.requests.carry_out(&[], "", &mut state.notifier);
    ids
}

#[tokio::test]
async fn signal_topic_neither_loses_nor_repeats_a_signal_after_a_crash() {
    let kafka = Kafka::default();
    kafka.write("db", "seen by Debezium", 0);
    kafka.0.lock().unwrap().committed = Some(1);
    kafka.write("other", "for another connector", 0);
    kafka.0.lock().unwrap().records.push(("db", "{".to_owned()));
    kafka.write("db", "too large", 64 << 10);
    kafka.write("db", "a", 0);
    let mut state = kafka.start(None).await;
    assert!(
        state.requests.has_pending_reads(),
        "a run must wait for the first read"
    );
    poll_until(&mut state, |state| !state.requests.signals.is_empty()).await;
    let accepted = state.offset(OffsetMap::new());
    state.commit_signals(&accepted);
    state.close_signal_topic().await;
    assert_eq!(
        kafka.0.lock().unwrap().committed,
        Some(1),
        "Debezium would discard the pending signal"
    );

    kafka.write("db", "b", 0);
    // Another connector in the same group has read further.
    kafka.0.lock().unwrap().committed = Some(9);
    let mut state = kafka.start(Some(&accepted)).await;
    assert_eq!(carry_out(&mut state).await, ["a"]);
    assert_eq!(carry_out(&mut state).await, ["b"]);
    state.commit_signals(&state.offset(OffsetMap::new()));
    state.close_signal_topic().await;
    assert_eq!(kafka.0.lock().unwrap().committed, Some(6));
}

#[tokio::test]
async fn signal_topic_ignores_the_position_in_another_topic_and_limits_a_delivery() {
    let kafka = Kafka::default();
    for id in ["a", "b", "c"] {
        kafka.write("db", id, 40 << 10);
    }
    let stored = offset(&json!({"towpath_signal_position": r#"{"topic":"old","offset":2}"#}));
    let mut state = kafka.start(Some(&stored)).await;
    assert_eq!(carry_out(&mut state).await, ["a", "b"]);
    assert_eq!(carry_out(&mut state).await, ["c"]);
}

#[tokio::test]
async fn signal_topic_is_a_finding_while_it_is_unavailable() {
    let kafka = Kafka::default();
    kafka.0.lock().unwrap().is_down = true;
    kafka.write("db", "a", 0);
    let mut state = kafka.start(None).await;
    poll_until(&mut state, |state| !state.requests.has_pending_reads()).await;
    assert!(state.findings()[0].message.contains("the broker is down"));
    kafka.0.lock().unwrap().is_down = false;
    assert_eq!(carry_out(&mut state).await, ["a"]);
    assert_eq!(state.findings(), []);
}

#[test]
fn signal_topic_settings_have_debeziums_defaults() {
    let topic = settings(&format!("{KAFKA} signal.consumer.bootstrap.servers=c:2"))
        .signals
        .topic
        .unwrap();
    assert_eq!(topic.topic, "db-signal");
    assert_eq!(topic.consumer.get("group.id"), Some("kafka-signal"));
    assert_eq!(topic.consumer.get("bootstrap.servers"), Some("c:2"));
    let error = try_settings("signal.enabled.channels=source,kafka").unwrap_err();
    assert_eq!(error.key, "signal.kafka.bootstrap.servers");
    assert_eq!(warnings("signal.kafka.topic=t"), ["warning signal.kafka.topic"]);
    assert_eq!(
        warnings("signal.enabled.channels=source,in-process"),
        ["warning signal.enabled.channels"]
    );
}

#[test]
fn signal_topic_skips_old_signals_before_debezium_3_0_5() {
    for (entries, expected) in [
        ("", None),
        ("debezium.version=3.0", None),
        ("debezium.version=3.0.5.Final", None),
        ("debezium.version=3.0.4.Final", Some("latest")),
        ("debezium.version=2.7", Some("latest")),
        (
            "debezium.version=2.7 signal.kafka.consumer.offset.commit.enabled=true",
            None,
        ),
        (
            "debezium.version=2.7 signal.consumer.auto.offset.reset=earliest",
            Some("earliest"),
        ),
    ] {
        let topic = settings(&format!("{KAFKA} {entries}")).signals.topic.unwrap();
        assert_eq!(topic.consumer.get("auto.offset.reset"), expected, "{entries}");
    }
}
