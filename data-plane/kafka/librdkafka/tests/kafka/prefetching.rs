//! Tests which partitions a consumer fetches, and in how many requests. No test measures speed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_librdkafka::{BatchConsumer, BatchProducer, Message, ReadLimits, TopicPartition};

use crate::support::{
    BUFFER, DEADLINE, Latest, Record, consumer_config, deliver, join, kafka, number, producer_config, read,
    topic, unique,
};

/// Writes the records `0..records` to each partition, of 1 kB each and in batches of 16 kB.
async fn fill(bootstrap: &str, topic: &Arc<str>, partitions: i32, records: u64) {
    let mut config = producer_config(bootstrap);
    let producer = BatchProducer::new(config.set("batch.size", "16384"), BUFFER).unwrap();
    let mut lane = producer.lane().unwrap();
    for partition in 0..partitions {
        let record = |token| Record {
            partition: Some(partition),
            key: Some(vec![b'k'; 1000]),
            ..Record::numbered(topic, token)
        };
        deliver(&mut lane, &(0..records).map(record).collect::<Vec<_>>()).await;
    }
}

fn by_partition(messages: &[Message]) -> BTreeMap<i32, Vec<u64>> {
    let mut numbers = BTreeMap::<_, Vec<_>>::new();
    for message in messages {
        numbers
            .entry(message.partition)
            .or_default()
            .push(number(message));
    }
    numbers
}

/// Waits until more than five records are queued, so that the reader never overtakes the broker, however slow that is.
async fn wait_for_prefetch(consumer: &mut BatchConsumer) {
    let prefetched = async {
        loop {
            // Turns begin after a second of real time, so even a full queue must not be read faster than this.
            tokio::time::sleep(Duration::from_millis(20)).await;
            // An empty read updates `buffered_bytes`.
            consumer.read(ReadLimits::records(0), drop);
            if consumer.buffered_bytes() >= 10_000 {
                break;
            }
        }
    };
    tokio::time::timeout(DEADLINE, prefetched)
        .await
        .expect("the queue is refilled");
}

#[tokio::test]
async fn slow_reader_does_not_starve_any_partition() {
    const RECORDS: u64 = 4000;
    let bootstrap = kafka().await;
    let topic = topic(&bootstrap, "backlog", 6).await;
    fill(&bootstrap, &topic, 6, RECORDS).await;
    // One partition fills a response, and one response fills the queue.
    let mut config = consumer_config(&bootstrap, &unique("slow"));
    config
        .set("queued.min.messages", "40")
        .set("fetch.max.bytes", "64000");
    let mut consumer = BatchConsumer::new(config.set("message.max.bytes", "64000")).unwrap();
    join(&mut consumer, &[&topic]).await;

    let mut messages = Vec::new();
    while by_partition(&messages).len() < 6 {
        assert!(
            messages.len() < 3000,
            "only {:?} were read",
            by_partition(&messages).keys()
        );
        messages.extend(read(&mut consumer, 1, 5).await);
        wait_for_prefetch(&mut consumer).await;
    }

    let left = 6 * usize::try_from(RECORDS).unwrap() - messages.len();
    messages.extend(read(&mut consumer, left, 100).await);
    for numbers in by_partition(&messages).into_values() {
        assert!(numbers.into_iter().eq(0..RECORDS));
    }
}

#[tokio::test]
async fn fetch_size_grows_while_the_reader_waits_on_a_backlog() {
    const RECORDS: usize = 30_000;
    let bootstrap = kafka().await;
    let topic = topic(&bootstrap, "growing", 1).await;
    fill(&bootstrap, &topic, 1, RECORDS as u64).await;
    let mut config = consumer_config(&bootstrap, &unique("growing"));
    // The backoff after each response stands in for a distant broker's round trip.
    config
        .set("queued.min.messages", "1")
        .set("fetch.queue.backoff.ms", "300");
    config
        .set("max.partition.fetch.bytes", "4000000")
        .set("statistics.interval.ms", "50");
    let latest = Arc::new(Latest::default());
    let mut consumer = BatchConsumer::new(&config)
        .unwrap()
        .with_listener(Arc::clone(&latest) as _);
    consumer.adapt_fetch_size();
    join(&mut consumer, &[&topic]).await;

    let first = read(&mut consumer, 1, RECORDS).await.len();
    read(&mut consumer, RECORDS - first, 500).await;

    assert!(first < 600, "{first} records arrived at once");
    // At the initial size, the backlog would take more than 110 fetches.
    let fetches = latest.total("/req/Fetch");
    assert!((8..60).contains(&fetches), "{fetches} fetches");
}

#[tokio::test]
async fn prefetched_records_stay_within_the_memory_limit_and_are_freed_on_pause() {
    const RECORDS: u64 = 5000;
    const LIMIT: usize = 1 << 20;
    let bootstrap = kafka().await;
    let topic = topic(&bootstrap, "limited", 1).await;
    fill(&bootstrap, &topic, 1, RECORDS).await;
    let mut config = consumer_config(&bootstrap, &unique("limited"));
    let mut consumer = BatchConsumer::new(config.set("fetch.queue.backoff.ms", "5")).unwrap();
    consumer.adapt_fetch_size();
    consumer.limit_memory(LIMIT);
    join(&mut consumer, &[&topic]).await;

    let mut messages = Vec::new();
    // Each round trip to the broker gives the consumer time to prefetch.
    let partitions = [TopicPartition {
        topic: Arc::clone(&topic),
        partition: 0,
    }];
    while consumer.buffered_bytes() < LIMIT / 8 || messages.len() < 100 {
        messages.extend(read(&mut consumer, 1, 1).await);
        consumer
            .committed(&partitions, Duration::from_secs(30))
            .await
            .unwrap();
        assert!(
            consumer.buffered_bytes() <= LIMIT,
            "{}",
            consumer.buffered_bytes()
        );
    }

    consumer.pause(&partitions).unwrap();
    assert_eq!(consumer.read(ReadLimits::records(1), drop), 0);
    assert_eq!(consumer.buffered_bytes(), 0);
    consumer.resume(&partitions).unwrap();
    let left = usize::try_from(RECORDS).unwrap() - messages.len();
    messages.extend(read(&mut consumer, left, 500).await);
    assert!(messages.iter().map(number).eq(0..RECORDS));
}
