//! Tests the built-in broker as `towpath dev` uses it.

use std::time::Duration;

use towpath_librdkafka::MockBroker;

use crate::support::{DEADLINE, consumer, deliver, join, numbered, numbers, producer, read, unique};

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
    let asked = producer.topic_config(&topic, Duration::from_secs(600));
    let limit = tokio::time::timeout(DEADLINE, asked).await;
    assert_eq!(limit.expect("nobody waits for a broker that it has not"), None);
}
