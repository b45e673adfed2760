//! Tests the report of a recreated topic whose objects replace older ones.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Finding, Result, TopicPartition, TopicPartitionOffsets};

use crate::harness::{Sink, schemaless};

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
async fn store(sink: &Sink, topic_id: &'static str, note: &mut Option<String>) -> Option<Finding> {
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
    run.task.findings().pop()
}

#[tokio::test]
async fn recreated_topic_is_reported_until_its_objects_go_elsewhere() {
    let (sink, mut note) = (Sink::s3("").await, None);
    for topic_id in ["a/east", "a/east", "b/west"] {
        assert_eq!(store(&sink, topic_id, &mut note).await, None, "{topic_id}");
    }
    assert!(store(&sink, "c/west", &mut note).await.is_some());
    let key = store(&sink, "c/west", &mut note).await.unwrap().key.unwrap();

    let moved = format!("{key}={}/new", sink.config.get(&key).unwrap());
    let sink = sink.with(&moved);
    assert_eq!(store(&sink, "c/west", &mut note).await, None);
    assert_eq!(sink.rows(None).await.as_object().unwrap().len(), 2);
}
