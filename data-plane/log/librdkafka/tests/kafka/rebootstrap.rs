//! Tests clients whose cluster temporarily lists no brokers, as the only broker of a KRaft cluster does while it stops.
//! Real Kafka does this for only a few milliseconds, and librdkafka's mock cluster never does.

use std::time::Duration;

use tokio::net::TcpListener;
use towpath_librdkafka::{BatchConsumer, BatchProducer};

use crate::fake_broker::{FakeBroker, TOPIC};
use crate::support::{BUFFER, consumer_config, producer_config};

/// The timeout for a request that should succeed.
const ANSWER: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_rebootstraps_after_metadata_lists_no_brokers() {
    let broker = FakeBroker::start().await;
    let mut config = producer_config(&broker.address());
    config.set("enable.idempotence", "false");
    let producer = BatchProducer::new(&config, BUFFER).unwrap();
    let partitions = || producer.partition_count(TOPIC, ANSWER);
    assert_eq!(partitions().await, Ok(Some(1)));
    broker.advertise(0);
    assert!(partitions().await.is_ok(), "it is still answered");
    broker.advertise(broker.port);
    assert_eq!(partitions().await, Ok(Some(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_rebootstraps_when_the_advertised_broker_is_unreachable() {
    let broker = FakeBroker::start().await;
    let mut config = producer_config(&broker.address());
    config.set("enable.idempotence", "false");
    let producer = BatchProducer::new(&config, BUFFER).unwrap();
    let nobody = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dead = nobody.local_addr().unwrap().port();
    drop(nobody);
    broker.advertise(dead);
    let partitions = || producer.partition_count(TOPIC, ANSWER);
    assert_eq!(partitions().await, Ok(Some(1)));
    broker.advertise(broker.port);
    assert_eq!(partitions().await, Ok(Some(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_rebootstraps_after_metadata_lists_no_brokers() {
    let broker = FakeBroker::start().await;
    let consumer = BatchConsumer::new(&consumer_config(&broker.address(), "fenced")).unwrap();
    let is_there = || consumer.has_topic(TOPIC, ANSWER);
    assert!(is_there().await.unwrap());
    broker.advertise(0);
    assert!(is_there().await.unwrap(), "it is still answered");
    broker.advertise(broker.port);
    assert!(is_there().await.unwrap());
}
