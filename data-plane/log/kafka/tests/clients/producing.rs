//! Tests for the producers of source tasks.

use std::time::Duration;

use bytes::Bytes;
use rdkafka_sys::RDKafkaApiKey;
use rdkafka_sys::types::RDKafkaRespErr;
use towpath_kafka::MockBroker;
use towpath_kafka_api::{ClientError, KafkaClients};

use crate::support::{
    DEADLINE, assigned, clients, consumer, create, deliver, deliveries, kafka, numbered, numbers, owner,
    read, send, topic, topics, unique,
};

#[tokio::test]
async fn records_arrive_in_order_with_key_timestamp_and_headers() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "carried", 1).await;
    let mut records = numbered(&topic, 0..20_000);
    records[7].key = Some(Bytes::from_static(b"k"));
    records[7].timestamp = Some(12345);
    records[7].headers = vec![("h".into(), Some(Bytes::from_static(b"1"))), ("n".into(), None)].into();
    records[8].partition = Some(0);
    let mut producer = clients(&kafka, &[])
        .producer(&owner("carried", &[]))
        .await
        .unwrap();
    deliver(producer.as_mut(), &records).await;

    let mut reader = consumer(&kafka, "carried", &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    let got = read(reader.as_mut(), records.len()).await;
    assert!(numbers(&got).into_iter().eq(0..20_000));
    assert_eq!((&got[7].key, got[7].timestamp), (&records[7].key, Some(12345)));
    assert_eq!(got[7].headers, records[7].headers);
    reader.close().await;
}

#[tokio::test]
async fn tasks_with_equal_settings_share_a_producer_until_the_last_one_ends() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "shared", 1).await;
    let clients = clients(&kafka, &[("producer.linger.ms", "1")]);
    let mut one = clients.producer(&owner("a", &[])).await.unwrap();
    let mut two = clients.producer(&owner("b", &[])).await.unwrap();
    assert_eq!(clients.producer_count(), 1);
    let mut other = clients
        .producer(&owner("c", &[("linger.ms", "2")]))
        .await
        .unwrap();
    assert_eq!(clients.producer_count(), 2);
    for producer in [&mut one, &mut two, &mut other] {
        deliver(producer.as_mut(), &numbered(&topic, 0..1000)).await;
    }
    drop(one);
    assert_eq!(clients.producer_count(), 2);
    deliver(two.as_mut(), &numbered(&topic, 0..1000)).await;
    drop((two, other));
    assert_eq!(clients.producer_count(), 0);
    let mut again = clients.producer(&owner("a", &[])).await.unwrap();
    deliver(again.as_mut(), &numbered(&topic, 0..1000)).await;
}

#[tokio::test]
async fn producer_writes_to_an_auto_created_topic() {
    let kafka = kafka().await;
    let topic = unique("by-itself");
    let mut producer = clients(&kafka, &[])
        .producer(&owner("by-itself", &[]))
        .await
        .unwrap();
    deliver(producer.as_mut(), &numbered(&topic, 0..10)).await;
}

#[tokio::test]
async fn send_to_a_missing_topic_waits_without_blocking_other_tasks() {
    let (missing, there) = (unique("missing"), unique("there"));
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&there, 1).unwrap();
    let unknown = RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    broker.cluster().topic_error(&missing, unknown).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let mut waiting = clients.producer(&owner("waiting", &[])).await.unwrap();
    let records = numbered(&missing, 0..10);
    let sending = tokio::time::timeout(Duration::from_secs(1), waiting.send(&records)).await;
    assert!(sending.is_err(), "it waits");
    let mut other = clients.producer(&owner("other", &[])).await.unwrap();
    deliver(other.as_mut(), &numbered(&there, 0..10_000)).await;
    // Records that precede the first one for the missing topic are sent.
    let both = [numbered(&there, 0..3), numbered(&missing, 3..5)].concat();
    assert_eq!(waiting.send(&both).await.unwrap(), 3);

    broker
        .cluster()
        .topic_error(&missing, RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR)
        .unwrap();
    send(waiting.as_mut(), &records).await;
    deliveries(waiting.as_mut(), 13)
        .await
        .into_iter()
        .for_each(|delivery| delivery.result.map(drop).unwrap());
}

#[tokio::test]
async fn send_to_a_missing_topic_times_out_after_max_block_ms() {
    let missing = unique("missing");
    let broker = MockBroker::start().unwrap();
    let unknown = RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    broker.cluster().topic_error(&missing, unknown).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let mut producer = clients
        .producer(&owner("blocked", &[("max.block.ms", "200")]))
        .await
        .unwrap();
    let sent = tokio::time::timeout(DEADLINE, producer.send(&numbered(&missing, 0..1)))
        .await
        .unwrap();
    let Err(ClientError::Retriable(text)) = sent else {
        panic!("unexpected {sent:?}")
    };
    assert!(
        text.starts_with(&format!("Topic {missing} not present in metadata after ")),
        "{text}"
    );
}

#[tokio::test]
async fn topic_authorization_failure_is_immediately_fatal() {
    let forbidden = unique("forbidden");
    let broker = MockBroker::start().unwrap();
    let error = RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
    broker.cluster().topic_error(&forbidden, error).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let mut producer = clients.producer(&owner("forbidden", &[])).await.unwrap();
    let sent = tokio::time::timeout(DEADLINE, producer.send(&numbered(&forbidden, 0..1)))
        .await
        .unwrap();
    let Err(ClientError::Fatal(text)) = sent else {
        panic!("unexpected {sent:?}")
    };
    assert!(text.contains(&*forbidden), "{text}");
}

#[tokio::test]
async fn oversized_record_error_names_max_request_size() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "large", 1).await;
    let mut producer = clients(&kafka, &[]).producer(&owner("large", &[])).await.unwrap();
    let mut records = numbered(&topic, 0..3);
    records[1].value = Some(Bytes::from(vec![0; 2 << 20]));
    send(producer.as_mut(), &records).await;
    for delivery in deliveries(producer.as_mut(), 3).await {
        match (delivery.token, delivery.result.map(drop)) {
            (1, Err(ClientError::Refused(text))) => assert!(text.contains("max.request.size"), "{text}"),
            (0 | 2, Ok(())) => {}
            other => panic!("unexpected {other:?}"),
        }
    }
}

#[tokio::test]
async fn task_that_lost_no_records_survives_a_shared_producer_failure() {
    let topic = unique("replaced");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let mut unlucky = clients.producer(&owner("unlucky", &[])).await.unwrap();
    let mut lucky = clients.producer(&owner("lucky", &[])).await.unwrap();
    for producer in [&mut unlucky, &mut lucky] {
        deliver(producer.as_mut(), &numbered(&topic, 0..10)).await;
    }
    let lost = RDKafkaRespErr::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER;
    broker.cluster().request_errors(RDKafkaApiKey::Produce, &[lost]);
    send(unlucky.as_mut(), &numbered(&topic, 10..20)).await;
    let failed = deliveries(unlucky.as_mut(), 10).await;
    assert!(
        failed
            .iter()
            .all(|delivery| matches!(delivery.result, Err(ClientError::RestartTask(_)))),
        "another producer may write them"
    );
    deliver(lucky.as_mut(), &numbered(&topic, 20..30)).await;
    assert_eq!(clients.producer_count(), 1);
    drop((unlucky, lucky));
    assert_eq!(clients.producer_count(), 0);
}

#[tokio::test]
async fn delivery_reports_are_drained_before_a_failed_producer_is_replaced() {
    let topic = unique("told");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let mut producer = clients.producer(&owner("told", &[])).await.unwrap();
    deliver(producer.as_mut(), &numbered(&topic, 0..10)).await;
    let lost = RDKafkaRespErr::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER;
    broker.cluster().request_errors(RDKafkaApiKey::Produce, &[lost]);
    send(producer.as_mut(), &numbered(&topic, 10..20)).await;
    // The delivery reports have arrived but are not drained yet.
    producer.delivered().await;
    let refused = producer.send(&numbered(&topic, 20..30)).await;
    assert!(matches!(refused, Err(ClientError::RestartTask(_))), "{refused:?}");
    let told = deliveries(producer.as_mut(), 10).await;
    assert!(told.iter().all(|delivery| delivery.result.is_err()));
    deliver(producer.as_mut(), &numbered(&topic, 20..30)).await;
}

#[tokio::test]
async fn flush_sends_lingering_records() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "lingering", 1).await;
    let overrides = [("linger.ms", "600000"), ("delivery.timeout.ms", "700000")];
    let mut producer = clients(&kafka, &[])
        .producer(&owner("lingering", &overrides))
        .await
        .unwrap();
    send(producer.as_mut(), &numbered(&topic, 0..10)).await;
    let waiting = tokio::time::timeout(Duration::from_millis(300), producer.delivered()).await;
    assert!(waiting.is_err(), "it lingers");
    producer.flush();
    deliveries(producer.as_mut(), 10)
        .await
        .into_iter()
        .for_each(|delivery| delivery.result.map(drop).unwrap());
}

#[tokio::test]
async fn in_flight_records_of_an_ended_task_do_not_affect_other_tasks() {
    let kafka = kafka().await;
    let topic = unique("left");
    create(&kafka, &topic, 1).await;
    let clients = clients(&kafka, &[]);
    let mut stays = clients.producer(&owner("stays", &[])).await.unwrap();
    for round in 0..20 {
        let mut leaves = clients.producer(&owner("leaves", &[])).await.unwrap();
        send(leaves.as_mut(), &numbered(&topic, 0..2000)).await;
        drop(leaves);
        deliver(stays.as_mut(), &numbered(&topic, round..round + 10)).await;
    }
}

#[tokio::test]
async fn invalid_topic_name_fails_only_its_record() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "named", 1).await;
    let mut producer = clients(&kafka, &[]).producer(&owner("named", &[])).await.unwrap();
    let mut records = numbered(&topic, 0..3);
    records[1].topic = "a$".into();
    send(producer.as_mut(), &records).await;
    for delivery in deliveries(producer.as_mut(), 3).await {
        match (delivery.token, delivery.result.map(drop)) {
            (1, Err(ClientError::Refused(text))) => {
                assert!(text.contains("its topic name is invalid"), "{text}");
            }
            (0 | 2, Ok(())) => {}
            other => panic!("unexpected {other:?}"),
        }
    }
}
