//! Tests for the producers of exactly-once source tasks and for their offsets topic.

use std::time::Duration;

use bytes::Bytes;
use rdkafka_sys::RDKafkaApiKey;
use rdkafka_sys::types::RDKafkaRespErr;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;
use towpath_connect::{ConfigMap, Topic};
use towpath_kafka::{MockBroker, RdKafkaClients};
use towpath_kafka_api::{
    ClientError, KafkaClients, NewTopic, OutgoingRecord, RecordProducer, TransactionalProducer,
};

use crate::support::{DEADLINE, clients, deliver, deliveries, kafka, numbered, owner, send, topic, unique};

fn record(topic: &Topic, key: &str, value: Option<&str>) -> OutgoingRecord {
    OutgoingRecord {
        key: Some(Bytes::from(key.to_owned())),
        value: value.map(|value| Bytes::from(value.to_owned())),
        ..numbered(topic, 0..1).remove(0)
    }
}

async fn committed(clients: &RdKafkaClients, topic: &Topic) -> Vec<(String, String)> {
    let reader = owner("reader", &[]);
    let read = clients.read_compacted(&reader, topic, &|key| key != b"other");
    let found = tokio::time::timeout(DEADLINE, read)
        .await
        .expect("it can be read");
    let text = |bytes: &Bytes| std::str::from_utf8(bytes).unwrap().to_owned();
    let mut found: Vec<_> = found
        .unwrap()
        .iter()
        .filter_map(|(key, record)| Some((text(key), text(&record.as_ref()?.value))))
        .collect();
    found.sort();
    found
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    expected.iter().map(pair).collect()
}

/// A mock broker with one topic, for injecting errors.
struct Misbehaving {
    broker: MockBroker,
    topic: Topic,
    clients: RdKafkaClients,
}

impl Misbehaving {
    fn new(name: &str) -> Self {
        let (broker, topic) = (MockBroker::start().unwrap(), unique(name));
        broker.create_topic(&topic, 1).unwrap();
        let clients = clients(&broker.bootstrap_servers(), &[]);
        Self {
            broker,
            topic,
            clients,
        }
    }
}

/// Opens a transactional producer, which fences earlier ones with this id.
async fn open(clients: &RdKafkaClients, id: &str) -> Box<dyn TransactionalProducer> {
    let owner = owner("c", &[]);
    clients.transactional_producer(&owner, id).await.unwrap()
}

async fn offsets_topic(clients: &RdKafkaClients, name: &str) -> Topic {
    let name = unique(name);
    let topic = NewTopic {
        name: name.to_string(),
        partitions: 3,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    clients.ensure_topic(&owner("maker", &[]), &topic).await.unwrap();
    name
}

async fn in_transaction(producer: &mut dyn TransactionalProducer, records: &[OutgoingRecord]) {
    producer.begin().await.unwrap();
    deliver_in(producer, records).await;
    producer.commit().await.unwrap();
}

async fn deliver_in(producer: &mut dyn TransactionalProducer, records: &[OutgoingRecord]) {
    let producer: &mut dyn RecordProducer = producer;
    deliver(producer, records).await;
}

#[tokio::test]
async fn committed_records_are_visible_and_aborted_records_are_not() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    let topic = offsets_topic(&clients, "committed").await;
    let id = unique("committed");
    let mut producer = clients
        .transactional_producer(&owner("c", &[]), &id)
        .await
        .unwrap();
    let producer = producer.as_mut();
    assert_eq!(committed(&clients, &topic).await, pairs(&[]));
    let first = [
        record(&topic, "a", Some("1")),
        record(&topic, "b", Some("1")),
        record(&topic, "other", Some("1")),
    ];
    in_transaction(producer, &first).await;
    producer.begin().await.unwrap();
    deliver_in(producer, &[record(&topic, "a", Some("aborted"))]).await;
    producer.abort().await.unwrap();
    in_transaction(
        producer,
        &[record(&topic, "a", Some("2")), record(&topic, "b", None)],
    )
    .await;
    assert_eq!(committed(&clients, &topic).await, pairs(&[("a", "2")]));
}

#[tokio::test]
async fn abort_completes_and_discards_in_flight_records() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[("producer.linger.ms", "600000")]);
    let topic = topic(&kafka, "abort", 1).await;
    let mut producer = clients
        .transactional_producer(&owner("c", &[]), &unique("abort"))
        .await
        .unwrap();
    for _ in 0..3 {
        producer.begin().await.unwrap();
        let records = numbered(&topic, 0..5000);
        send(producer.as_mut(), &records).await;
        tokio::time::timeout(DEADLINE, producer.abort())
            .await
            .expect("the abort ends")
            .unwrap();
    }
    assert_eq!(committed(&clients, &topic).await, pairs(&[]));
}

#[tokio::test]
async fn new_producer_fences_the_zombie_and_aborts_its_open_transaction() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    let topic = offsets_topic(&clients, "fenced").await;
    let id = unique("fenced");
    let mut zombie = open(&clients, &id).await;
    in_transaction(zombie.as_mut(), &[record(&topic, "a", Some("1"))]).await;
    zombie.begin().await.unwrap();
    deliver_in(zombie.as_mut(), &[record(&topic, "a", Some("zombie"))]).await;
    let mut successor = open(&clients, &id).await;
    assert_eq!(committed(&clients, &topic).await, pairs(&[("a", "1")]));
    let refused = tokio::time::timeout(DEADLINE, zombie.commit()).await.unwrap();
    assert!(matches!(refused, Err(ClientError::RestartTask(_))), "{refused:?}");
    let refused = zombie.begin().await;
    assert!(matches!(refused, Err(ClientError::RestartTask(_))), "{refused:?}");
    in_transaction(successor.as_mut(), &[record(&topic, "a", Some("2"))]).await;
    assert_eq!(committed(&clients, &topic).await, pairs(&[("a", "2")]));
}

#[tokio::test]
async fn timed_out_transaction_is_reported_as_expired_not_fenced() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    let topic = offsets_topic(&clients, "expired").await;
    // The timeout also limits the delivery, which must succeed.
    let short = owner("c", &[("transaction.timeout.ms", "10000")]);
    let mut producer = clients
        .transactional_producer(&short, &unique("expired"))
        .await
        .unwrap();
    producer.begin().await.unwrap();
    deliver_in(producer.as_mut(), &[record(&topic, "a", Some("late"))]).await;
    // The read waits until Kafka's periodic check aborts the expired transaction.
    assert_eq!(committed(&clients, &topic).await, pairs(&[]));
    let refused = tokio::time::timeout(DEADLINE, producer.commit()).await.unwrap();
    assert!(
        matches!(refused, Err(ClientError::TransactionExpired(_))),
        "{refused:?}"
    );
}

#[tokio::test]
async fn an_offsets_topic_that_may_not_be_created_is_reported_as_missing() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[(towpath_kafka_api::INTERNAL_TOPIC_CREATION, "false")]);
    let topic = NewTopic {
        name: unique("absent").to_string(),
        partitions: 1,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    let refused = clients.ensure_topic(&owner("maker", &[]), &topic).await;
    assert!(
        matches!(refused, Err(ClientError::MissingTopic(_))),
        "{refused:?}"
    );
}

#[tokio::test]
async fn an_offsets_topic_that_is_not_compacted_is_refused() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    let existing = NewTopic {
        name: topic(&kafka, "deleting", 1).await.to_string(),
        partitions: 1,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    let refused = clients.ensure_topic(&owner("maker", &[]), &existing).await;
    let Err(ClientError::Config(text)) = refused else {
        panic!("unexpected {refused:?}")
    };
    assert!(
        text.contains("found the topic currently has 'cleanup.policy=delete'"),
        "{text}"
    );
}

/// Kafka expires a transactional id that is unused for a long time. The producer finds out on its next send.
#[tokio::test]
async fn expired_transactional_id_restarts_the_task() {
    let Misbehaving {
        broker,
        topic,
        clients,
    } = Misbehaving::new("forgotten");
    let id = unique("forgotten");
    let mut producer = open(&clients, &id).await;
    in_transaction(producer.as_mut(), &numbered(&topic, 0..10)).await;
    let forgotten = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING];
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::AddPartitionsToTxn, &forgotten);
    producer.begin().await.unwrap();
    send(producer.as_mut(), &numbered(&topic, 10..20)).await;
    for delivery in deliveries(producer.as_mut(), 10).await {
        let Err(ClientError::RestartTask(text)) = delivery.result else {
            panic!("unexpected {delivery:?}")
        };
        assert_eq!(
            text,
            format!("Kafka no longer knows the transactional id \"{id}\"")
        );
    }
    drop(producer);
    in_transaction(open(&clients, &id).await.as_mut(), &numbered(&topic, 10..20)).await;
}

/// Brokers can lose the start of a transaction after an unclean leader election or a coordinator move.
#[tokio::test]
async fn out_of_order_sequence_in_a_transaction_restarts_the_task() {
    let Misbehaving {
        broker,
        topic,
        clients,
    } = Misbehaving::new("part");
    let id = unique("part");
    let mut producer = open(&clients, &id).await;
    producer.begin().await.unwrap();
    deliver_in(producer.as_mut(), &numbered(&topic, 0..10)).await;
    let lost = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER];
    broker.cluster().request_errors(RDKafkaApiKey::Produce, &lost);
    send(producer.as_mut(), &numbered(&topic, 10..20)).await;
    for delivery in deliveries(producer.as_mut(), 10).await {
        assert!(
            matches!(delivery.result, Err(ClientError::RestartTask(_))),
            "{delivery:?}"
        );
    }
    let refused = producer.commit().await;
    assert!(matches!(refused, Err(ClientError::RestartTask(_))), "{refused:?}");
    drop(producer);
    in_transaction(open(&clients, &id).await.as_mut(), &numbered(&topic, 0..20)).await;
}

/// The reader never sees EOF on a partition that is written continuously.
#[tokio::test]
async fn offsets_topic_read_finishes_despite_continuous_writes() {
    let kafka = kafka().await;
    let clients = clients(&kafka, &[]);
    let topic = topic(&kafka, "busy", 1).await;
    let mut producer = clients
        .transactional_producer(&owner("c", &[]), &unique("busy"))
        .await
        .unwrap();
    in_transaction(producer.as_mut(), &[record(&topic, "a", Some("1"))]).await;
    let writing = async {
        loop {
            in_transaction(producer.as_mut(), &[record(&topic, "other", Some("x"))]).await;
        }
    };
    let reading = async {
        for _ in 0..5 {
            assert_eq!(committed(&clients, &topic).await, pairs(&[("a", "1")]));
        }
    };
    tokio::select! {
        () = reading => {}
        () = writing => panic!("it is written all the time"),
    }
}

#[tokio::test]
async fn topic_authorization_failure_in_a_transaction_is_reported_as_fatal() {
    let Misbehaving {
        broker,
        topic,
        clients,
    } = Misbehaving::new("not-allowed");
    let mut producer = open(&clients, &unique("not-allowed")).await;
    let refused = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED];
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::AddPartitionsToTxn, &refused);
    producer.begin().await.unwrap();
    send(producer.as_mut(), &numbered(&topic, 0..10)).await;
    for delivery in deliveries(producer.as_mut(), 10).await {
        let Err(ClientError::Fatal(text)) = delivery.result else {
            panic!("unexpected {delivery:?}")
        };
        assert!(text.contains("TopicAuthorizationFailed"), "{text}");
    }
}

/// One round trip per topic would take longer than the deadline, and than the transaction may last.
#[tokio::test]
async fn transaction_prepares_many_topics_together() {
    let mock = Misbehaving::new("many");
    let topics = Vec::from_iter((0..400).map(|_| unique("many")));
    for topic in &topics {
        mock.broker.create_topic(topic, 1).unwrap();
    }
    let records = Vec::from_iter(topics.iter().flat_map(|topic| numbered(topic, 0..2)));
    let mut producer = open(&mock.clients, "many").await;
    let round_trip = DEADLINE / u32::try_from(topics.len()).unwrap();
    mock.broker
        .cluster()
        .broker_round_trip_time(1, round_trip)
        .unwrap();
    let written = async {
        producer.prepare(&records).await.unwrap();
        producer.begin().await.unwrap();
        deliver(producer.as_mut(), &records).await;
        producer.commit().await.unwrap();
    };
    tokio::time::timeout(DEADLINE, written).await.unwrap();
}

#[tokio::test]
async fn abandoned_takeover_does_not_fence_the_next_producer() {
    const DELAY: Duration = Duration::from_secs(2);
    let kafka = kafka().await;
    let direct = clients(&kafka, &[]);
    let topic = offsets_topic(&direct, "abandoned").await;
    let id = unique("abandoned");

    // The first producer bootstraps through a slow relay, so it would reach the broker after the second.
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let delayed = clients(&relay.local_addr().unwrap().to_string(), &[]);
    let (mut near, _) = tokio::select! {
        _ = open(&delayed, &id) => panic!("the relay has not connected yet"),
        accepted = relay.accept() => accepted.unwrap(),
    };
    let mut far = TcpStream::connect(&kafka).await.unwrap();
    let mut relaying = JoinSet::new();
    relaying.spawn(async move {
        sleep(DELAY).await;
        tokio::io::copy_bidirectional(&mut near, &mut far).await
    });

    let mut producer = open(&direct, &id).await;
    // Give the first producer time to fence the second, if its takeover is still running.
    sleep(2 * DELAY).await;

    in_transaction(producer.as_mut(), &[record(&topic, "a", Some("1"))]).await;
    assert_eq!(committed(&direct, &topic).await, pairs(&[("a", "1")]));
}
