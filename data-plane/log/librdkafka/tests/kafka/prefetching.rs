//! Tests which partitions a consumer fetches. No test measures speed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_librdkafka::{BatchConsumer, BatchProducer, Message, ReadLimits};

use crate::support::{
    BUFFER, DEADLINE, Record, consumer_config, deliver, join, kafka, number, producer_config, read, topic,
    unique,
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
