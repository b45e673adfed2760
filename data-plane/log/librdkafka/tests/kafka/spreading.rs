//! Tests a producer whose requests queue at brokers with replicated topics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use towpath_librdkafka::{BatchProducer, Delivery, Lane};

use crate::support::{DEADLINE, Record, collect_deliveries, describe, numbered, producer, send_all, unique};

const PARTITIONS: i32 = 48;

struct Stream {
    lane: Lane,
    topic: Arc<str>,
    sent: u64,
    reports: Vec<Delivery>,
}

impl Stream {
    async fn open(producer: &BatchProducer, cluster: &MockCluster<'_, DefaultProducerContext>) -> Self {
        let (lane, topic) = (producer.lane().unwrap(), unique("busy"));
        cluster.create_topic(&topic, PARTITIONS, 3).unwrap();
        describe(&lane, &topic).await;
        Self {
            lane,
            topic,
            sent: 0,
            reports: Vec::new(),
        }
    }

    /// Sends one record to each partition.
    async fn send(&mut self) {
        let mut records: Vec<Record> = numbered(&self.topic, self.sent..self.sent + PARTITIONS as u64);
        for (partition, record) in (0..).zip(&mut records) {
            record.partition = Some(partition);
        }
        self.sent += PARTITIONS as u64;
        send_all(&mut self.lane, &records, &mut self.reports).await;
    }

    async fn send_until(&mut self, is_done: impl Fn() -> bool) {
        let (began, mut pace) = (Instant::now(), tokio::time::interval(Duration::from_millis(20)));
        while !is_done() {
            assert!(began.elapsed() < DEADLINE);
            pace.tick().await;
            self.send().await;
        }
    }

    /// Waits for all reports, without a flush, and checks that each partition has its records once and in order.
    async fn check(&mut self) {
        collect_deliveries(
            &mut self.lane,
            usize::try_from(self.sent).unwrap(),
            &mut self.reports,
        )
        .await;
        let mut next = HashMap::new();
        for report in &self.reports {
            let position = report.result.unwrap();
            let expected: &mut i64 = next.entry(position.partition).or_default();
            let number = i64::try_from(report.token).unwrap() / i64::from(PARTITIONS);
            assert_eq!((position.offset, number), (*expected, *expected));
            *expected += 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_producer_keeps_each_partitions_order_while_clients_are_added_and_removed() {
    let cluster = MockCluster::new(3).unwrap();
    let producer = producer(&cluster.bootstrap_servers());
    let mut stream = Stream::open(&producer, &cluster).await;
    let mut stopped = Stream::open(&producer, &cluster).await;
    // The producer learns the network's delay from these, so it takes the later delay for time spent at the brokers.
    stream.send().await;
    stream.check().await;
    cluster
        .broker_round_trip_time(-1, Duration::from_millis(60))
        .unwrap();

    stream.send_until(|| producer.client_count() == 8).await;
    stream.check().await;
    stream.send().await;
    stream.check().await;

    stream.send().await;
    stopped.send().await;
    drop(stopped);
    stream.send_until(|| producer.client_count() == 1).await;
    stream.send().await;
    stream.check().await;
}
