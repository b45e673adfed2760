//! Tests on three brokers.

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use towpath_connect::Topic;
use towpath_kafka_api::{ClientError, GroupConsumer, KafkaClients};
use towpath_testkit::{Service, Services, wait_until};

use crate::support::{
    DEADLINE, assigned, clients, consumer, delete, deliver, deliveries, numbered, owner, read_all, send,
    stall_that_says, topics, unique,
};

/// Creates a topic of one partition with replicas on these brokers.
async fn create_on(kafka: &str, topic: &Topic, brokers: &[i32], min_in_sync: &str) {
    let admin: AdminClient<DefaultClientContext> = ClientConfig::new()
        .set("bootstrap.servers", kafka)
        .create()
        .unwrap();
    let replicas = [brokers];
    let new = NewTopic::new(topic, 1, TopicReplication::Variable(&replicas))
        .set("min.insync.replicas", min_in_sync);
    let results = admin.create_topics([&new], &AdminOptions::new()).await.unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// Returns a consumer of a partition that only broker 1 has.
async fn consumer_on_broker_1(kafka: &str) -> Box<dyn GroupConsumer> {
    let topic = unique("single");
    create_on(kafka, &topic, &[1], "1").await;
    let mut reader = consumer(kafka, &topic, &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    reader
}

/// One test, because the cluster takes longer to start than its scenarios take.
#[tokio::test(flavor = "multi_thread")]
async fn clients_explain_a_shortfall_cancel_a_stopped_tasks_records_and_follow_a_recreated_topic() {
    let services = Services::private(&Service::KAFKA_CLUSTER).await.unwrap();
    let kafka = services.kafka_cluster_bootstrap();
    let (short, moved) = (unique("short"), unique("moved"));
    create_on(&kafka, &short, &[2, 1], "2").await;
    create_on(&kafka, &moved, &[1, 2], "1").await;
    let mut reader = consumer_on_broker_1(&kafka).await;
    let clients = clients(&kafka, &[]);
    let mut stopped = clients.producer(&owner("stopped", &[])).await.unwrap();
    let mut running = clients.producer(&owner("running", &[])).await.unwrap();
    assert_eq!(clients.producer_count(), 1);
    deliver(stopped.as_mut(), &numbered(&short, 0..1)).await;
    deliver(running.as_mut(), &numbered(&short, 1..2)).await;
    deliver(running.as_mut(), &numbered(&moved, 2..3)).await;
    let mut exact = clients
        .transactional_producer(&owner("exact", &[]), "exact")
        .await
        .unwrap();
    exact.begin().await.unwrap();
    deliver(exact.as_mut(), &numbered(&moved, 3..4)).await;
    exact.commit().await.unwrap();

    // This leaves `short` with too few replicas, and raises the leader epoch of `moved`.
    services.stop(Service::Kafka1).await.unwrap();
    stall_that_says(reader.as_mut(), "has no leader").await;
    reader.close().await;
    send(stopped.as_mut(), &numbered(&short, 1000..1003)).await;
    send(running.as_mut(), &numbered(&short, 2..50)).await;
    let stall = || std::future::ready(running.stall().ok_or("none yet"));
    let expected = format!(
        "partition 0 of topic \"{short}\" has 1 of 2 replicas in sync, and `min.insync.replicas` is 2"
    );
    let stall = wait_until("the reason", DEADLINE, stall).await.unwrap();
    assert!(stall.contains(&expected), "{stall}");
    drop(stopped);
    send(running.as_mut(), &numbered(&short, 50..100)).await;
    services.start(Service::Kafka1).await.unwrap();
    for delivery in deliveries(running.as_mut(), 98).await {
        delivery.result.unwrap();
    }
    deliver(running.as_mut(), &numbered(&short, 100..101)).await;
    assert_eq!(running.stall(), None);
    assert_eq!(read_all(&kafka, &short, 101).await, Vec::from_iter(0..101));

    exact.begin().await.unwrap();
    deliver(exact.as_mut(), &numbered(&moved, 199..200)).await;
    exact.commit().await.unwrap();
    deliver(running.as_mut(), &numbered(&moved, 200..201)).await;
    delete(&kafka, &moved).await;
    create_on(&kafka, &moved, &[3], "1").await;
    deliver(running.as_mut(), &numbered(&moved, 300..310)).await;
    assert_eq!(read_all(&kafka, &moved, 10).await, Vec::from_iter(300..310));

    exact.begin().await.unwrap();
    let error = match exact.send(&numbered(&moved, 400..401)).await {
        Ok(_) => deliveries(exact.as_mut(), 1).await.remove(0).result.unwrap_err(),
        Err(error) => error,
    };
    assert!(matches!(error, ClientError::RestartTask(_)), "{error:?}");
}
