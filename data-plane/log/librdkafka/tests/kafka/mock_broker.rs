//! Tests the built-in broker as `towpath dev` uses it.

use std::time::Duration;

use towpath_librdkafka::{BatchProducer, MockBroker};
use towpath_testkit::wait_until_eq;

use crate::support::{
    BUFFER, DEADLINE, consumer, deliver, join, numbered, numbers, producer, producer_config, read, unique,
};

#[tokio::test]
async fn mock_broker_delivers_records_in_order() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("dev");
    broker.create_topic(&topic, 1).unwrap();
    let producer = producer(&broker.bootstrap_servers());
    deliver(&mut producer.lane().unwrap(), &numbered(&topic, 0..5000)).await;
    let mut reader = consumer(&broker.bootstrap_servers(), "dev");
    join(&mut reader, &[&topic]).await;
    assert!(
        numbers(&read(&mut reader, 5000, 500).await)
            .into_iter()
            .eq(0..5000)
    );
}

#[tokio::test]
async fn creating_an_existing_topic_is_an_error() {
    let broker = MockBroker::start().unwrap();
    broker.create_topic("a", 3).unwrap();
    let error = broker.create_topic("a", 3).unwrap_err().to_string();
    assert_eq!(error, "could not create topic \"a\" on the built-in broker");
    let producer = producer(&broker.bootstrap_servers());
    assert_eq!(producer.partition_count("a", DEADLINE).await, Ok(Some(3)));
}

#[tokio::test]
async fn topic_config_returns_none_immediately_on_the_mock_broker() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("unlimited");
    broker.create_topic(&topic, 1).unwrap();
    let producer = producer(&broker.bootstrap_servers());
    assert_eq!(producer.partition_count(&topic, DEADLINE).await, Ok(Some(1)));
    let topics = [topic];
    let asked = producer.topic_configs(&topics, Duration::from_secs(600));
    let configs = tokio::time::timeout(DEADLINE, asked).await;
    assert!(
        configs
            .expect("the request went to a broker that exists")
            .is_empty()
    );
}

#[tokio::test]
async fn idle_producer_forgets_a_connection_error_when_it_reconnects() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("idle");
    broker.create_topic(&topic, 1).unwrap();
    let mut config = producer_config(&broker.bootstrap_servers());
    config.set("topic.metadata.refresh.interval.ms", "200");
    let producer = BatchProducer::new(&config, BUFFER).unwrap();
    deliver(&mut producer.lane().unwrap(), &numbered(&topic, 0..1)).await;
    let has_error = || async { producer.connection_error().is_some() };
    broker.cluster().broker_down(1).unwrap();
    wait_until_eq("an error", DEADLINE, true, has_error)
        .await
        .unwrap();
    broker.cluster().broker_up(1).unwrap();
    wait_until_eq("an error", DEADLINE, false, has_error)
        .await
        .unwrap();
}
