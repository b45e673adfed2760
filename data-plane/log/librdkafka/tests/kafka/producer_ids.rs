//! Tests when an idempotent producer requests its producer id. It sends nothing until it has one.

use std::time::Duration;

use towpath_librdkafka::BatchProducer;
use towpath_testkit::wait_until;

use crate::fake_broker::{API_VERSIONS, FakeBroker, INIT_PRODUCER_ID, METADATA, TOPIC};
use crate::support::{BUFFER, DEADLINE, producer_config};

/// Describes a topic on a broker that serves the bootstrap connection at once and later connections slowly.
async fn described(idempotence: &str) -> (FakeBroker, BatchProducer) {
    let broker = FakeBroker::slow(Duration::from_millis(100)).await;
    let mut config = producer_config(&broker.address());
    config.set("enable.idempotence", idempotence);
    let producer = BatchProducer::new(&config, BUFFER).unwrap();
    assert_eq!(producer.partition_count(TOPIC, DEADLINE).await, Ok(Some(1)));
    (broker, producer)
}

/// A metadata response on the broker's own connection is what makes librdkafka ask without its 500 ms backoff.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_asks_for_its_id_as_soon_as_a_broker_is_connected() {
    let (broker, _producer) = described("true").await;
    let heard = broker.heard();
    let on_second_connection = heard.split(|key| *key == API_VERSIONS).nth(2);
    assert!(
        on_second_connection.is_some_and(|keys| keys.contains(&METADATA)),
        "{heard:?}"
    );
    let has_asked = || async { broker.heard().contains(&INIT_PRODUCER_ID) };
    wait_until("the request for an id", DEADLINE, has_asked)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_idempotent_producer_does_not_request_a_producer_id() {
    let (broker, producer) = described("false").await;
    assert_eq!(producer.partition_count(TOPIC, DEADLINE).await, Ok(Some(1)));
    let heard = broker.heard();
    assert!(!heard.contains(&INIT_PRODUCER_ID), "{heard:?}");
}
