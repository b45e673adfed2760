//! Tests that a recreated topic's objects do not replace older ones.

use std::sync::Arc;

use async_trait::async_trait;
use reqwest::Method;
use serde_json::{Value as Json, json};
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Result, SinkRecord, TopicPartition, TopicPartitionOffsets};
use towpath_testkit::objects::Store;

use crate::harness::{FIRST, Sink, record, schemaless};
use crate::relay::{Action, Relay};

#[derive(Debug)]
struct TopicId(&'static str);

#[async_trait]
impl ConsumerGroup for TopicId {
    async fn metadata(&self) -> Result<GroupMetadata> {
        Err(ConnectorError::bug("the sink has no Kafka transactions"))
    }

    async fn committed(&self, _partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Ok(TopicPartitionOffsets::new())
    }

    fn topic_id(&self, _topic: &str) -> Option<String> {
        Some(self.0.to_owned())
    }
}

/// Stores offset 0 with a new task, which gets the `note` of its predecessor.
async fn store(sink: &Sink, topic_id: &'static str, note: &mut Option<String>) {
    store_records(sink, topic_id, note, &schemaless(&json!([{"id": topic_id}]))).await;
}

async fn store_records(
    sink: &Sink,
    topic_id: &'static str,
    note: &mut Option<String>,
    records: &[SinkRecord],
) {
    let partition = TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    let mut run = sink.start().await;
    run.context.set_consumer_group(Arc::new(TopicId(topic_id)));
    run.context.restore_target_note(&partition, note.take());
    run.task.open(std::slice::from_ref(&partition)).await.unwrap();
    run.put(records).await.unwrap();
    run.flush().await.unwrap();
    *note = run.context.target_note(&partition);
}

#[tokio::test]
async fn each_recreation_of_a_topic_gets_its_own_object_names() {
    let sink = Sink::s3("").await;
    let mut note = None;
    for topic_id in ["a/east", "a/east", "b/east", "b/east", "c/east", "d/west"] {
        store(&sink, topic_id, &mut note).await;
    }

    let expected = json!({
        format!("{FIRST}.json"): ["a/east"],
        format!("{FIRST}-beast.json"): ["b/east"],
        format!("{FIRST}-ceast.json"): ["c/east"],
        format!("{FIRST}-dwest.json"): ["d/west"],
    });
    assert_eq!(sink.rows(Some("id")).await, expected);
}

#[tokio::test]
async fn names_with_a_date_are_protected_too() {
    let sink = Sink::s3("partitioner.class=DailyPartitioner timezone=UTC").await;
    let mut note = None;
    for topic_id in ["a/east", "b/east"] {
        store(&sink, topic_id, &mut note).await;
    }

    assert_eq!(sink.rows(None).await.as_object().unwrap().len(), 2);
}

#[tokio::test]
async fn objects_show_a_recreation_to_a_connector_without_notes() {
    // MinIO drops the metadata of a GCS client.
    for store_kind in [Store::S3, Store::Azure] {
        let sink = Sink::new(store_kind, "").await;
        for topic_id in ["a/east", "a/east", "b/east", "b/east"] {
            store(&sink, topic_id, &mut None).await;
        }

        let expected = json!({
            format!("{FIRST}.json"): ["a/east"],
            format!("{FIRST}-beast.json"): ["b/east"],
        });
        assert_eq!(sink.rows(Some("id")).await, expected);
    }
}

#[tokio::test]
async fn suffix_survives_the_loss_of_notes_if_the_old_objects_have_no_topic_id() {
    let sink = Sink::s3("").await;
    sink.deliver(&schemaless(&json!([{"id": "old"}]))).await;
    let mut note = None;
    store_records(
        &sink,
        "a/east",
        &mut note,
        &[record(&Json::Null, &json!({"id": "a"}), 1)],
    )
    .await;
    store(&sink, "b/east", &mut note).await;
    let before = sink.rows(Some("id")).await;

    store(&sink, "b/east", &mut None).await;

    assert_eq!(before[format!("{FIRST}.json")], json!(["old"]));
    assert_eq!(sink.rows(Some("id")).await, before);
}

#[tokio::test]
async fn later_object_of_another_topic_is_kept_with_or_without_conditional_writes() {
    for has_conditions in [true, false] {
        let mut sink = Sink::s3("").await;
        let relay = Relay::before(&mut sink);
        relay.follow(move |request| {
            let is_conditional =
                request.method == Method::PUT && request.headers.contains_key("if-none-match");
            if is_conditional && !has_conditions {
                Action::Refuse(501, "NotImplemented")
            } else {
                Action::Forward
            }
        });
        store_records(
            &sink,
            "a/east",
            &mut None,
            &[record(&Json::Null, &json!("old"), 1)],
        )
        .await;

        for _ in 0..2 {
            store_records(
                &sink,
                "b/east",
                &mut None,
                &schemaless(&json!(["first", "second"])),
            )
            .await;
        }

        let expected = json!({
            format!("{FIRST}.json"): ["first"],
            "t/partition=0/t+0+0000000001.json": ["old"],
            "t/partition=0/t+0+0000000001_1.json": ["second"],
        });
        assert_eq!(sink.rows(None).await, expected);
    }
}
