//! Tests for Kafka's built-in partitioners.

use std::collections::BTreeSet;

use bytes::Bytes;
use towpath_connect::ConfigMap;
use towpath_kafka_api::{KafkaClients, NewTopic, OutgoingRecord, RecordProducer};

use crate::support::{clients, deliveries, kafka, keyed, owner, send, topic, unique};

const ROUND_ROBIN: (&str, &str) = (
    "partitioner.class",
    "org.apache.kafka.clients.producer.RoundRobinPartitioner",
);

/// Sends the records and returns the partition of each, in token order.
async fn partitions(producer: &mut dyn RecordProducer, records: &[OutgoingRecord]) -> Vec<i32> {
    send(producer, records).await;
    let mut all = deliveries(producer, records.len()).await;
    all.sort_by_key(|delivery| delivery.token);
    all.into_iter()
        .map(|delivery| delivery.result.unwrap().partition)
        .collect()
}

#[tokio::test]
async fn round_robin_gives_each_record_the_next_partition_with_or_without_a_key() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "round-robin", 7).await;
    let mut producer = clients(&kafka, &[])
        .producer(&owner("c", &[ROUND_ROBIN]))
        .await
        .unwrap();
    let mut records = keyed(&topic, 0..28);
    records[3..12].iter_mut().for_each(|record| record.key = None);
    records[20].headers = vec![("h".into(), None)].into();
    let expected: Vec<i32> = (0..28).map(|n| n % 7).collect();
    assert_eq!(partitions(producer.as_mut(), &records).await, expected);
}

#[tokio::test]
async fn uniform_sticky_ignores_keys() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "uniform", 7).await;
    let class = (
        "partitioner.class",
        "org.apache.kafka.clients.producer.UniformStickyPartitioner",
    );
    let mut producer = clients(&kafka, &[])
        .producer(&owner("c", &[class]))
        .await
        .unwrap();
    let mut records = keyed(&topic, 0..24);
    for record in &mut records {
        record.key = Some(Bytes::from(record.token.to_string()));
    }
    let used = BTreeSet::from_iter(partitions(producer.as_mut(), &records).await);
    assert_eq!(used.len(), 1, "they fit into one batch");
}

#[tokio::test]
async fn transactional_offset_records_are_partitioned_by_key_despite_round_robin() {
    let kafka = kafka().await;
    let (clients, offsets) = (clients(&kafka, &[]), unique("offsets"));
    let new = NewTopic {
        name: offsets.to_string(),
        partitions: 5,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    clients.ensure_topic(&owner("c", &[]), &new).await.unwrap();
    let (owner, id) = (owner("c", &[ROUND_ROBIN]), unique("id"));
    let mut producer = clients.transactional_producer(&owner, &id).await.unwrap();
    producer.begin().await.unwrap();
    let used = BTreeSet::from_iter(partitions(producer.as_mut(), &keyed(&offsets, 0..10)).await);
    producer.commit().await.unwrap();
    assert_eq!(used.len(), 1);
}
