//! Tests for topics whose size limit is below librdkafka's batch size.

use std::ops::Range;

use bytes::Bytes;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use towpath_connect::Topic;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientError, KafkaClients, OutgoingRecord};

use crate::support::{
    clients, create_with, deliver, deliveries, kafka, numbered, owner, read_all, send, unique,
};

const RECORDS: u64 = 20_000;

/// Returns 100-byte records whose values are zero-padded numbers.
fn small(topic: &Topic, tokens: Range<u64>) -> Vec<OutgoingRecord> {
    let mut records = numbered(topic, tokens);
    for record in &mut records {
        record.value = Some(Bytes::from(format!("{:0>100}", record.token)));
    }
    records
}

async fn topic_with_limit(kafka: &str, name: &str, bytes: &str) -> Topic {
    let topic = unique(name);
    create_with(kafka, &topic, 1, &[("max.message.bytes", bytes)]).await;
    topic
}

#[tokio::test]
async fn records_arrive_in_order_in_a_topic_with_small_max_message_bytes() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    for limit in ["100000", "10000"] {
        let (usual, limited) = (unique("usual"), topic_with_limit(&kafka, "limited", limit).await);
        let mut producer = clients.producer(&owner("limited", &[])).await.unwrap();
        // The task switches to smaller batches while these records are in flight.
        send(producer.as_mut(), &small(&usual, 0..RECORDS)).await;
        send(producer.as_mut(), &small(&limited, RECORDS..2 * RECORDS)).await;
        send(producer.as_mut(), &small(&usual, 2 * RECORDS..3 * RECORDS)).await;
        for delivery in deliveries(producer.as_mut(), 60_000).await {
            delivery.result.unwrap();
        }
        assert!(
            read_all(&kafka, &limited, 20_000)
                .await
                .into_iter()
                .eq(RECORDS..2 * RECORDS)
        );
        let others = (0..RECORDS).chain(2 * RECORDS..3 * RECORDS);
        assert!(
            read_all(&kafka, &usual, 40_000).await.into_iter().eq(others),
            "{limit}"
        );
    }
}

#[tokio::test]
async fn only_the_record_above_max_message_bytes_is_rejected() {
    let kafka = kafka().await;
    let topic = topic_with_limit(&kafka, "one-too-large", "10000").await;
    let clients = clients(&kafka, &[]);
    let mut producer = clients.producer(&owner("one-too-large", &[])).await.unwrap();
    let mut records = small(&topic, 0..1000);
    records[500].value = Some(Bytes::from(vec![b'x'; 10_000]));
    send(producer.as_mut(), &records).await;
    for delivery in deliveries(producer.as_mut(), 1000).await {
        match (delivery.token, delivery.result.map(drop)) {
            (500, Err(ClientError::Refused(text))) => assert!(text.contains("max.message.bytes"), "{text}"),
            (500, other) => panic!("unexpected {other:?}"),
            (_, result) => result.unwrap(),
        }
    }
}

/// Writes `records` in one transaction, retrying with a new producer after a failure as the runtime does. Returns the
/// number of attempts.
async fn in_a_transaction(clients: &RdKafkaClients, id: &str, records: &[OutgoingRecord]) -> u32 {
    for attempt in 1.. {
        assert!(attempt < 10, "it does not begin anew for ever");
        let owner = owner("c", &[]);
        let mut producer = clients.transactional_producer(&owner, id).await.unwrap();
        producer.begin().await.unwrap();
        let mut rest = records;
        let mut outcome = Ok(());
        while outcome.is_ok() && !rest.is_empty() {
            match producer.send(rest).await {
                Ok(taken) => rest = &rest[taken..],
                Err(error) => outcome = Err(error),
            }
        }
        if outcome.is_ok() {
            let delivered = deliveries(producer.as_mut(), records.len()).await;
            outcome = delivered
                .into_iter()
                .try_for_each(|delivery| delivery.result.map(drop));
        }
        match outcome {
            Ok(()) => {
                producer.commit().await.unwrap();
                return attempt;
            }
            Err(ClientError::RestartTask(_)) => {}
            Err(other) => panic!("unexpected {other:?}"),
        }
    }
    unreachable!("the loop ends by itself")
}

#[tokio::test]
async fn transaction_restarts_once_for_a_topic_with_small_max_message_bytes() {
    let kafka = kafka().await;
    let topic = topic_with_limit(&kafka, "limited-transaction", "10000").await;
    let (clients, id) = (clients(&kafka, &[]), unique("id"));
    let records = small(&topic, 0..RECORDS);
    assert_eq!(in_a_transaction(&clients, &id, &records).await, 2);
    assert!(read_all(&kafka, &topic, 20_000).await.into_iter().eq(0..RECORDS));
    assert_eq!(
        in_a_transaction(&clients, &id, &records).await,
        1,
        "it is remembered"
    );
}

async fn limit(kafka: &str, topic: &Topic, bytes: &str) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", kafka);
    let admin: AdminClient<DefaultClientContext> = config.create().unwrap();
    let change = AlterConfig::new(ResourceSpecifier::Topic(topic)).set("max.message.bytes", bytes);
    let changed = admin
        .alter_configs([&change], &AdminOptions::new())
        .await
        .unwrap();
    assert!(changed.iter().all(Result::is_ok), "{changed:?}");
}

#[tokio::test]
async fn lowered_max_message_bytes_restarts_the_task_and_records_are_delivered() {
    let kafka = kafka().await;
    let topic = topic_with_limit(&kafka, "lowered", "1000000").await;
    let clients = clients(&kafka, &[]);
    let mut first = clients.producer(&owner("lowered", &[])).await.unwrap();
    deliver(first.as_mut(), &small(&topic, 0..10)).await;
    limit(&kafka, &topic, "10000").await;
    let records = small(&topic, 10..RECORDS);
    send(first.as_mut(), &records).await;
    let refused = deliveries(first.as_mut(), records.len()).await;
    let mut refused = refused.into_iter().filter_map(|delivery| delivery.result.err());
    assert!(
        refused.all(|error| matches!(error, ClientError::RestartTask(_))),
        "the task starts over"
    );
    drop(first);
    let mut second = clients.producer(&owner("lowered", &[])).await.unwrap();
    deliver(second.as_mut(), &records).await;
}
