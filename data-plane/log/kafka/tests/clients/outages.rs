//! Tests for unreachable clusters.

use std::time::Duration;

use towpath_kafka::MockBroker;
use towpath_kafka_api::{ConnectionFailure, ConsumerEvent, GroupConsumer, KafkaClients};

use crate::support::{DEADLINE, assigned, clients, numbered, owner, topics, unique};

/// Polls until the presence of a connection error matches `has_trouble`.
async fn polled_until(consumer: &mut dyn GroupConsumer, has_trouble: bool) -> Option<ConnectionFailure> {
    let told = async {
        while consumer.connection_failure().is_some() != has_trouble {
            let next = consumer.next(Duration::from_millis(100), &mut Vec::new()).await;
            assert!(matches!(next, Ok(ConsumerEvent::Idle)), "{next:?}");
        }
        consumer.connection_failure()
    };
    tokio::time::timeout(DEADLINE, told).await.expect("it is told")
}

#[tokio::test]
async fn consumer_reports_a_connection_failure_until_the_broker_recovers() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("away");
    broker.create_topic(&topic, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let subscription = topics(&[&topic]);
    let mut consumer = clients
        .consumer(&owner("away", &[]), &subscription)
        .await
        .unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;
    assert!(consumer.connection_failure().is_none());

    broker.cluster().broker_down(1).unwrap();
    let trouble = polled_until(consumer.as_mut(), true).await.unwrap();
    assert!(!trouble.needs_user_action, "{trouble:?}");
    broker.cluster().broker_up(1).unwrap();
    polled_until(consumer.as_mut(), false).await;
}

#[tokio::test]
async fn producer_reports_a_connection_failure_while_a_record_waits() {
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = nobody.local_addr().unwrap().to_string();
    drop(nobody);
    let clients = clients(&address, &[]);
    let mut producer = clients.producer(&owner("away", &[])).await.unwrap();
    assert!(producer.connection_failure().is_none(), "nothing waits");
    let records = numbered(&unique("away"), 0..1);
    let told = async {
        while producer.connection_failure().is_none() {
            let sent = tokio::time::timeout(Duration::from_secs(6), producer.send(&records)).await;
            assert!(sent.is_err(), "it waits");
        }
        producer.connection_failure().expect("it was there a moment ago")
    };
    let trouble = tokio::time::timeout(DEADLINE, told).await.expect("it is told");
    assert!(trouble.reason.contains("Connection refused"), "{trouble:?}");
    assert!(!trouble.needs_user_action);
}
