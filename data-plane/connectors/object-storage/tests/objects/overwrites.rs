//! Tests that a recreated topic's objects do not replace older ones.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Result, TopicPartition, TopicPartitionOffsets};

use crate::harness::{FIRST, Sink, schemaless};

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
    let partition = TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    let mut run = sink.start().await;
    run.context.set_consumer_group(Arc::new(TopicId(topic_id)));
    run.context.restore_target_note(&partition, note.take());
    run.task.open(std::slice::from_ref(&partition)).await.unwrap();
    run.put(&schemaless(&json!([{"id": topic_id}]))).await.unwrap();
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
