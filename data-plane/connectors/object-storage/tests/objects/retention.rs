//! Tests the upload of buffered records that Kafka has deleted, or will soon delete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::json;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Result, Topic, TopicPartition, TopicPartitionOffsets};

use crate::harness::{FIRST, Sink, schemaless};

#[derive(Debug, Default)]
struct Log {
    start: AtomicI64,
    retention: Option<Duration>,
}

#[async_trait]
impl ConsumerGroup for Log {
    async fn metadata(&self) -> Result<GroupMetadata> {
        Err(ConnectorError::bug("the sink has no Kafka transactions"))
    }

    async fn committed(&self, _partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Ok(TopicPartitionOffsets::new())
    }

    fn log_start_offset(&self, _partition: &TopicPartition) -> i64 {
        self.start.load(Ordering::Relaxed)
    }

    async fn retentions(&self, topics: &[Topic]) -> BTreeMap<Topic, Option<Duration>> {
        topics
            .iter()
            .map(|topic| (topic.clone(), self.retention))
            .collect()
    }
}

#[tokio::test]
async fn open_batch_is_uploaded_once_kafka_has_deleted_its_first_record() {
    for is_idle in [true, false] {
        let sink = Sink::s3("flush.size=100").await;
        let log = Arc::new(Log::default());
        let mut run = sink.start().await;
        run.context.set_consumer_group(log.clone());
        let rows = json!([{"id": 0}, {"id": 1}]);
        run.put(&schemaless(&rows)).await.unwrap();
        run.put(&[]).await.unwrap();
        assert_ne!(run.commit().await.unwrap(), run.delivered);

        log.start.store(1, Ordering::Relaxed);
        if is_idle {
            run.put(&[]).await.unwrap();
        } else {
            assert_eq!(run.commit().await.unwrap(), run.delivered);
        }
        assert_eq!(sink.rows(None).await, json!({format!("{FIRST}.json"): rows}));
    }
}

/// A topic whose records are due at once.
fn expiring() -> Arc<Log> {
    Arc::new(Log {
        retention: Some(Duration::ZERO),
        ..Log::default()
    })
}

#[tokio::test]
async fn batch_that_the_retention_has_closed_ends_at_the_same_record_in_every_replay() {
    let sink = Sink::s3("flush.size=3").await;
    let records = schemaless(&json!([0, 1, 2, 3, 4]));
    let expected = json!({format!("{FIRST}.json"): [0, 1], "t/partition=0/t+0+0000000002.json": [2, 3, 4]});
    let mut run = sink.start().await;
    run.context.set_consumer_group(expiring());
    for batch in [&records[..2], &[], &records[2..], &[]] {
        run.put(batch).await.unwrap();
    }
    assert_eq!(sink.rows(None).await, expected);

    for _ in 0..2 {
        let mut replay = sink.start().await;
        replay.context.set_consumer_group(Arc::new(Log::default()));
        replay.put(&records).await.unwrap();
        replay.flush().await.unwrap();
        assert_eq!(sink.rows(None).await, expected);
    }
}

#[tokio::test]
async fn explicitly_disabled_schedule_also_ignores_the_retention() {
    let sink = Sink::s3("flush.size=3 rotate.schedule.interval.ms=-1").await;
    let mut run = sink.start().await;
    run.context.set_consumer_group(expiring());

    run.put(&schemaless(&json!([0]))).await.unwrap();
    run.put(&[]).await.unwrap();

    assert_eq!(sink.rows(None).await, json!({}));
}
