//! Tests for the poll size and the start offset of a sink's consumer.

use bytes::Bytes;
use towpath_kafka_api::{BatchLimit, KafkaClients};

use crate::support::{
    assigned, clients, deliver, event, kafka, numbered, numbers, owner, read, topic, topics, unique, write,
};

#[tokio::test]
async fn batch_size_is_capped_at_max_poll_bytes() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "large-records", 1).await;
    let mut records = numbered(&topic, 0..60);
    for record in &mut records {
        record.value = Some(Bytes::from(vec![b'x'; 900_000]));
    }
    let overrides = [("compression.type", "lz4")];
    let clients = clients(&kafka, &[]);
    let mut producer = clients.producer(&owner("large", &overrides)).await.unwrap();
    deliver(producer.as_mut(), &records).await;

    let overrides = [("max.poll.bytes", "4000000")];
    let connector = unique("large-records");
    let (owner, subscription) = (owner(&connector, &overrides), topics(&[&topic]));
    let mut consumer = clients.consumer(&owner, &subscription).await.unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;
    let mut count = 0;
    while count < records.len() {
        let (_, batch) = event(consumer.as_mut()).await;
        assert!(batch.len() <= 5, "{} records of 900 kB came at once", batch.len());
        count += batch.len();
    }
    consumer.close().await;
}

#[tokio::test]
async fn auto_offset_reset_by_duration_starts_at_the_configured_age() {
    let kafka = kafka().await;
    let (topic, old) = (topic(&kafka, "ago", 1).await, topic(&kafka, "long-ago", 1).await);
    let now = towpath_clock::now_ms();
    for (topic, hours) in [(&topic, [3, 2, 0]), (&old, [9, 8, 7])] {
        let mut records = numbered(topic, 0..3);
        for (record, hours) in records.iter_mut().zip(hours) {
            record.timestamp = Some(now - hours * 3_600_000);
        }
        write(&kafka, &records).await;
    }
    let overrides = [("auto.offset.reset", "by_duration:PT2H30M")];
    let connector = unique("ago");
    let clients = clients(&kafka, &[]);
    let (owner, subscription) = (owner(&connector, &overrides), topics(&[&topic, &old]));
    let mut consumer = clients.consumer(&owner, &subscription).await.unwrap();
    assigned(consumer.as_mut(), &[&topic, &old]).await;
    assert_eq!(numbers(&read(consumer.as_mut(), 2).await), [1, 2]);
    write(&kafka, &numbered(&old, 3..4)).await;
    assert_eq!(numbers(&read(consumer.as_mut(), 1).await), [3]);
    consumer.close().await;
}

#[tokio::test]
async fn prefetched_records_stay_within_the_memory_share_and_are_freed_on_pause() {
    const SHARE: usize = 1 << 20;
    let kafka = kafka().await;
    let (topic, clients) = (topic(&kafka, "limited", 1).await, clients(&kafka, &[]));
    let mut records = numbered(&topic, 0..5000);
    for record in &mut records {
        record.value = Some(Bytes::from(format!("{:01000}", record.token)));
    }
    let mut producer = clients
        .producer(&owner("limited", &[("batch.size", "16384")]))
        .await
        .unwrap();
    deliver(producer.as_mut(), &records).await;
    let (owner, subscription) = (owner(&topic, &[]), topics(&[&topic]));
    let mut consumer = clients
        .consumer_within(&owner, &subscription, SHARE)
        .await
        .unwrap();
    consumer.limit_batches(BatchLimit {
        records: 1,
        bytes: SHARE,
    });
    let (partitions, group) = (
        assigned(consumer.as_mut(), &[&topic]).await,
        consumer.group().unwrap(),
    );

    for _ in 0..100 {
        read(consumer.as_mut(), 1).await;
        // Each round trip to the broker gives the consumer time to prefetch.
        group.committed(&partitions).await.unwrap();
        let buffered = consumer.buffered_bytes();
        assert!((1..=SHARE / 4).contains(&buffered), "{buffered}");
    }

    consumer.pause(&partitions).unwrap();
    consumer
        .next(std::time::Duration::ZERO, &mut Vec::new())
        .await
        .unwrap();
    assert_eq!(consumer.buffered_bytes(), 0);
    consumer.resume(&partitions).unwrap();
    consumer.limit_batches(BatchLimit::UNLIMITED);
    assert!(
        numbers(&read(consumer.as_mut(), 4900).await)
            .into_iter()
            .eq(100..5000)
    );
    consumer.close().await;
}
