//! Tests for the consumers of sink tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::RDKafkaApiKey;
use rdkafka_sys::types::RDKafkaRespErr;
use towpath_connect::{ConfigMap, TimestampType, TopicPartition, TopicPartitionOffsets};
use towpath_kafka::MockBroker;
use towpath_kafka_api::{
    BatchLimit, ClientError, ClientOwner, ConsumerEvent, GroupConsumer, KafkaClients, Subscription,
};

use crate::support::{
    DEADLINE, assigned, clients, consumer, create, delete, event, kafka, numbered, numbers, owner, read,
    shared_out, topic, topics, unique, write,
};

fn zero(topic: &towpath_connect::Topic) -> TopicPartition {
    TopicPartition {
        topic: topic.clone(),
        partition: 0,
    }
}

fn offset(topic: &towpath_connect::Topic, offset: i64) -> TopicPartitionOffsets {
    [(zero(topic), offset)].into()
}

#[tokio::test]
async fn sink_resumes_from_committed_group_offsets() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "goes-on", 1).await;
    let connector = unique("goes-on");
    write(&kafka, &numbered(&topic, 0..2000)).await;
    let mut first = consumer(&kafka, &connector, &topics(&[&topic])).await;
    assert_eq!(assigned(first.as_mut(), &[&topic]).await, [zero(&topic)]);
    assert_eq!(
        first.committed(&[zero(&topic)]).await.unwrap(),
        TopicPartitionOffsets::new()
    );
    let records = read(first.as_mut(), 1000).await;
    assert_eq!(records[0].timestamp_type, TimestampType::CreateTime);
    first.commit(&offset(&topic, 800)).await.unwrap();
    assert_eq!(
        first.committed(&[zero(&topic)]).await.unwrap(),
        offset(&topic, 800)
    );
    first.close().await;
    assert!(
        first.next(DEADLINE, &mut Vec::new()).await.is_err(),
        "it is closed"
    );

    let owner = owner(&connector, &[]);
    let clients = clients(&kafka, &[]);
    let subscription = topics(&[&topic]);
    assert_eq!(
        clients.group_offsets(&owner, &subscription).await.unwrap(),
        offset(&topic, 800)
    );
    let pattern = Subscription::Pattern(r"goes-on-\d+-.*".to_owned());
    assert_eq!(
        clients.group_offsets(&owner, &pattern).await.unwrap(),
        offset(&topic, 800)
    );
    let nothing = topics(&[&unique("nothing")]);
    assert_eq!(
        clients.group_offsets(&owner, &nothing).await.unwrap(),
        TopicPartitionOffsets::new()
    );

    let mut second = consumer(&kafka, &connector, &subscription).await;
    assigned(second.as_mut(), &[&topic]).await;
    assert!(
        numbers(&read(second.as_mut(), 1200).await)
            .into_iter()
            .eq(800..2000)
    );
    second.close().await;
}

#[tokio::test]
async fn batch_size_is_capped_at_max_poll_records() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "batches", 1).await;
    write(&kafka, &numbered(&topic, 0..3000)).await;
    let clients = clients(&kafka, &[("consumer.max.poll.records", "9")]);
    for (overrides, most) in [(&[][..], 9), (&[("max.poll.records", "70")][..], 70)] {
        let owner = owner(&unique("batches"), overrides);
        let mut reader = clients.consumer(&owner, &topics(&[&topic])).await.unwrap();
        assigned(reader.as_mut(), &[&topic]).await;
        let (mut sizes, mut total) = (BTreeSet::new(), 0);
        while total < 3000 {
            let (_, batch) = event(reader.as_mut()).await;
            total += batch.len();
            sizes.insert(batch.len());
        }
        assert_eq!(sizes.last(), Some(&most));
        reader.close().await;
    }
}

#[tokio::test]
async fn partitions_can_be_paused_sought_and_resumed() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "paused", 1).await;
    write(&kafka, &numbered(&topic, 0..3000)).await;
    let mut reader = consumer(&kafka, &unique("paused"), &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 1000).await;
    reader.pause(&[zero(&topic)]).unwrap();
    let mut batch = Vec::new();
    let idle = reader.next(Duration::from_millis(300), &mut batch).await.unwrap();
    assert!(matches!(idle, ConsumerEvent::Idle) && batch.is_empty());
    reader.seek(&offset(&topic, 500)).await.unwrap();
    reader.resume(&[zero(&topic)]).unwrap();
    assert!(
        numbers(&read(reader.as_mut(), 2500).await)
            .into_iter()
            .eq(500..3000)
    );
    reader.close().await;
}

/// Waits until a peek returns records, and returns the first one's number.
async fn peek(reader: &mut dyn GroupConsumer) -> u64 {
    let peeked = async {
        while reader.peek().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, peeked).await.unwrap();
    numbers(reader.peek())[0]
}

#[tokio::test]
async fn peeked_records_obey_pauses_limits_and_seeks() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "peeked", 1).await;
    write(&kafka, &numbered(&topic, 0..3000)).await;
    let mut reader = consumer(&kafka, &unique("peeked"), &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    assert_eq!(peek(reader.as_mut()).await, 0);

    reader.pause(&[zero(&topic)]).unwrap();
    let mut batch = Vec::new();
    let idle = reader.next(Duration::from_millis(300), &mut batch).await.unwrap();
    assert!(matches!(idle, ConsumerEvent::Idle) && batch.is_empty());
    reader.resume(&[zero(&topic)]).unwrap();
    reader.limit_batches(BatchLimit {
        records: 3,
        ..BatchLimit::UNLIMITED
    });
    assert_eq!(numbers(&event(reader.as_mut()).await.1), [0, 1, 2]);
    reader.limit_batches(BatchLimit::UNLIMITED);
    assert!(
        numbers(&read(reader.as_mut(), 2997).await)
            .into_iter()
            .eq(3..3000)
    );

    reader.seek(&offset(&topic, 100)).await.unwrap();
    assert_eq!(peek(reader.as_mut()).await, 100);
    reader.seek(&offset(&topic, 2000)).await.unwrap();
    assert!(
        numbers(&read(reader.as_mut(), 1000).await)
            .into_iter()
            .eq(2000..3000)
    );
    reader.close().await;
}

#[tokio::test]
async fn peeked_records_are_dropped_when_their_partition_is_revoked() {
    let kafka = kafka().await;
    let (topic, connector) = (topic(&kafka, "peeked-revoked", 1).await, unique("peeked-revoked"));
    write(&kafka, &numbered(&topic, 0..100)).await;
    let mut reader = consumer(&kafka, &connector, &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    peek(reader.as_mut()).await;
    reader.limit_batches(BatchLimit::NO_RECORDS);

    let second_task = ClientOwner {
        task: 1,
        ..owner(&connector, &[])
    };
    let subscription = topics(&[&topic]);
    let mut other = clients(&kafka, &[])
        .consumer(&second_task, &subscription)
        .await
        .unwrap();
    assert!(matches!(
        event(reader.as_mut()).await.0,
        ConsumerEvent::Revoked(_)
    ));
    assert!(reader.peek().is_empty());
    reader.complete_revocation().await.unwrap();
    reader.close().await;
    other.close().await;
}

/// Returns a consumer that has peeked the record 2, and the error of the next fetch.
async fn peek_before(error: RDKafkaRespErr) -> (MockBroker, Box<dyn GroupConsumer>, towpath_connect::Topic) {
    let topic = unique("peeked-error");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let kafka = broker.bootstrap_servers();
    // A producer sends its first record alone, and the other two in one batch.
    write(&kafka, &numbered(&topic, 0..3)).await;
    let owner = owner(&unique("peeked-error"), &[("auto.offset.reset", "none")]);
    let clients = clients(&kafka, &[]);
    let mut reader = clients.consumer(&owner, &topics(&[&topic])).await.unwrap();
    assert!(matches!(
        event(reader.as_mut()).await.0,
        ConsumerEvent::Assigned(_)
    ));
    reader.complete_assignment(&offset(&topic, 0)).await.unwrap();
    reader.limit_batches(BatchLimit {
        records: 1,
        ..BatchLimit::UNLIMITED
    });
    assert_eq!(numbers(&read(reader.as_mut(), 2).await), [0, 1]);
    reader.limit_batches(BatchLimit::UNLIMITED);
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::Fetch, &[error; 10]);
    // Nothing shows that the next fetch has failed. If it is late, the test only covers less.
    tokio::time::sleep(Duration::from_secs(2)).await;

    assert_eq!(peek(reader.as_mut()).await, 2);
    (broker, reader, topic)
}

#[tokio::test]
async fn peeked_error_is_dropped_by_a_seek() {
    let (broker, mut reader, topic) = peek_before(RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_MSG).await;
    broker.cluster().clear_request_errors(RDKafkaApiKey::Fetch);
    reader.seek(&offset(&topic, 1)).await.unwrap();
    assert_eq!(numbers(&read(reader.as_mut(), 2).await), [1, 2]);
    reader.close().await;
}

#[tokio::test]
async fn peeked_records_are_returned_before_an_error_that_follows_them() {
    let (_broker, mut reader, _) = peek_before(RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE).await;
    assert_eq!(numbers(&read(reader.as_mut(), 1).await), [2]);
    let failure = reader.next(DEADLINE, &mut Vec::new()).await;
    assert!(matches!(failure, Err(ClientError::Fatal(_))), "{failure:?}");
    reader.close().await;
}

#[tokio::test]
async fn lag_probe_measures_a_consumer_that_is_not_polled() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "probed-lag", 1).await;
    let mut reader = consumer(&kafka, &unique("probed-lag"), &topics(&[&topic])).await;
    let probe = reader.lag_probe().unwrap();
    assigned(reader.as_mut(), &[&topic]).await;

    write(&kafka, &numbered(&topic, 0..10)).await;
    assert_eq!(probe.measure().await, Some(10), "before the first record");
    read(reader.as_mut(), 10).await;
    assert_eq!(probe.measure().await, Some(0));

    write(&kafka, &numbered(&topic, 10..110)).await;
    reader.peek();
    assert_eq!(probe.measure().await, Some(100), "peeked records are unread");

    reader.seek(&[(zero(&topic), 4)].into()).await.unwrap();
    assert_eq!(probe.measure().await, Some(106), "after a seek");
    reader.close().await;
}

#[tokio::test]
async fn lag_of_a_paused_partition_grows_as_records_are_produced() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "paused-lag", 1).await;
    write(&kafka, &numbered(&topic, 0..10)).await;
    let mut reader = consumer(&kafka, &unique("paused-lag"), &topics(&[&topic])).await;
    assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 10).await;
    reader.pause(&[zero(&topic)]).unwrap();
    // Write twice, because a fetch that was in flight at the pause could still see the first write.
    for (written, lag) in [(10..15, 5), (15..110, 100)] {
        write(&kafka, &numbered(&topic, written)).await;
        let end = tokio::time::Instant::now() + DEADLINE;
        while reader.lag() != Some(lag) {
            assert!(tokio::time::Instant::now() < end, "{:?}, not {lag}", reader.lag());
            let wait = Duration::from_millis(100);
            reader.next(wait, &mut Vec::new()).await.unwrap();
        }
    }
    reader.close().await;
}

#[tokio::test]
async fn topics_regex_in_java_syntax_matches_existing_and_new_topics() {
    let kafka = kafka().await;
    let prefix = unique("matched");
    let name = |suffix: &str| towpath_connect::Topic::from(format!("{prefix}-{suffix}"));
    let (one, not, later) = (name("1"), name("x"), name("22"));
    create(&kafka, &one, 1).await;
    create(&kafka, &not, 1).await;
    // Uses syntax that librdkafka's own matching lacks: `\d`, a non-capturing group and a look-ahead.
    let pattern = Subscription::Pattern(format!(r"(?:{prefix})-(?!x)\d+"));
    let mut reader = consumer(&kafka, &unique("pattern"), &pattern).await;
    assert_eq!(assigned(reader.as_mut(), &[&one]).await, [zero(&one)]);
    create(&kafka, &later, 1).await;
    let both: BTreeSet<_> = assigned(reader.as_mut(), &[&one, &later])
        .await
        .into_iter()
        .collect();
    assert_eq!(both, [zero(&one), zero(&later)].into());
    write(&kafka, &numbered(&later, 0..10)).await;
    assert_eq!(read(reader.as_mut(), 10).await.len(), 10);
    reader.close().await;
}

#[tokio::test]
async fn topics_regex_does_not_recreate_a_deleted_topic() {
    let kafka = kafka().await;
    let prefix = unique("deleted");
    let [kept, deleted] = ["a", "b"].map(|suffix| towpath_connect::Topic::from(format!("{prefix}-{suffix}")));
    create(&kafka, &kept, 1).await;
    create(&kafka, &deleted, 1).await;
    let mut reader = consumer(&kafka, &prefix, &Subscription::Pattern(format!("{prefix}-.*"))).await;
    assigned(reader.as_mut(), &[&kept, &deleted]).await;

    delete(&kafka, &deleted).await;
    assert_eq!(assigned(reader.as_mut(), &[&kept]).await, [zero(&kept)]);
    reader.close().await;
    let topics = clients(&kafka, &[])
        .admin(&ConfigMap::new())
        .unwrap()
        .topics()
        .await
        .unwrap();
    assert!(!topics.contains_key(&*deleted));
}

#[tokio::test]
async fn consumer_stays_idle_when_topics_regex_matches_no_topic() {
    let kafka = kafka().await;
    let pattern = Subscription::Pattern(unique("nothing").to_string());
    let mut reader = consumer(&kafka, &unique("waits"), &pattern).await;
    let idle = reader
        .next(Duration::from_secs(2), &mut Vec::new())
        .await
        .unwrap();
    assert!(matches!(idle, ConsumerEvent::Idle));
    reader.close().await;
    let wrong = Subscription::Pattern("(".to_owned());
    let error = clients(&kafka, &[])
        .consumer(&owner("wrong", &[]), &wrong)
        .await
        .err()
        .unwrap();
    assert!(matches!(error, ClientError::Config(_)));
}

#[tokio::test]
async fn missing_topic_is_consumed_once_created() {
    let kafka = kafka().await;
    let topic = unique("not-yet");
    // Default settings, except that the broker must not auto-create the topic.
    let owner = owner(&unique("not-yet"), &[("allow.auto.create.topics", "false")]);
    let mut reader = clients(&kafka, &[])
        .consumer(&owner, &topics(&[&topic]))
        .await
        .unwrap();
    let idle = reader
        .next(Duration::from_millis(500), &mut Vec::new())
        .await
        .unwrap();
    assert!(matches!(idle, ConsumerEvent::Idle));
    write(&kafka, &numbered(&topic, 0..10)).await;
    let found = tokio::time::timeout(Duration::from_secs(30), assigned(reader.as_mut(), &[&topic])).await;
    assert_eq!(found.unwrap().len(), 1);
    assert_eq!(read(reader.as_mut(), 10).await.len(), 10);
    reader.close().await;
}

#[tokio::test]
async fn subscribing_to_a_missing_topic_auto_creates_it() {
    let kafka = kafka().await;
    let topic = unique("created");
    let owner = owner(&unique("created"), &[]);
    let mut reader = clients(&kafka, &[])
        .consumer(&owner, &topics(&[&topic]))
        .await
        .unwrap();
    assert_eq!(assigned(reader.as_mut(), &[&topic]).await, [zero(&topic)]);
    crate::topic_changes::poll_until_missing(reader.as_mut(), Some(towpath_connect::Severity::Notice)).await;

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    assert_eq!(
        reader.missing_input().unwrap().severity,
        towpath_connect::Severity::Degraded
    );
    write(&kafka, &numbered(&topic, 0..1)).await;
    crate::topic_changes::poll_until_missing(reader.as_mut(), None).await;
    reader.close().await;
}

#[tokio::test]
async fn revocation_is_reported_in_time_to_commit_offsets() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "revoked", 2).await;
    write(&kafka, &numbered(&topic, 0..100)).await;
    let connector = unique("revoked");
    let mut first = consumer(&kafka, &connector, &topics(&[&topic])).await;
    assert_eq!(assigned(first.as_mut(), &[&topic]).await.len(), 2);
    read(first.as_mut(), 100).await;
    let other_task = ClientOwner {
        task: 1,
        ..owner(&connector, &[])
    };
    let clients = clients(&kafka, &[]);
    let mut second = clients.consumer(&other_task, &topics(&[&topic])).await.unwrap();
    let mut nothing = Vec::new();
    let (revoked, _) = tokio::join!(
        event(first.as_mut()),
        // The second consumer joins only while it is polled.
        second.next(Duration::from_secs(1), &mut nothing)
    );
    let (ConsumerEvent::Revoked(partitions), _) = revoked else {
        panic!("unexpected {revoked:?}")
    };
    assert_eq!(partitions.len(), 2);
    first.commit(&offset(&topic, 7)).await.unwrap();
    first.complete_revocation().await.unwrap();
    let [one, _] = shared_out([first.as_mut(), second.as_mut()], &topic).await;
    let owner_of_zero = if one[0].partition == 0 {
        &mut first
    } else {
        &mut second
    };
    assert_eq!(
        owner_of_zero.committed(&[zero(&topic)]).await.unwrap(),
        offset(&topic, 7)
    );
    first.close().await;
    second.close().await;
}

#[tokio::test]
async fn group_id_and_auto_offset_reset_can_be_overridden() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "overridden", 1).await;
    write(&kafka, &numbered(&topic, 0..10)).await;
    let group = unique("my-group");
    let owner = owner(
        "overridden",
        &[("group.id", &group), ("auto.offset.reset", "latest")],
    );
    let clients = clients(&kafka, &[]);
    let mut reader = clients.consumer(&owner, &topics(&[&topic])).await.unwrap();
    assigned(reader.as_mut(), &[&topic]).await;
    reader.commit(&offset(&topic, 10)).await.unwrap();
    let offsets = clients.group_offsets(&owner, &topics(&[&topic])).await.unwrap();
    assert_eq!(offsets, offset(&topic, 10));
    reader.close().await;
}

/// A coordinator that has just moved fails the offset fetch. Treating that failure as "no committed offsets" would
/// redeliver every record.
#[tokio::test]
async fn failed_fetch_of_committed_offsets_is_retriable() {
    let topic = unique("moved");
    let broker = MockBroker::start().unwrap();
    broker.create_topic(&topic, 1).unwrap();
    let kafka = broker.bootstrap_servers();
    write(&kafka, &numbered(&topic, 0..100)).await;
    let connector = unique("moved");
    let mut first = consumer(&kafka, &connector, &topics(&[&topic])).await;
    assigned(first.as_mut(), &[&topic]).await;
    read(first.as_mut(), 100).await;
    first.commit(&offset(&topic, 70)).await.unwrap();
    first.close().await;

    let mut second = consumer(&kafka, &connector, &topics(&[&topic])).await;
    let (ConsumerEvent::Assigned(partitions), _) = event(second.as_mut()).await else {
        panic!("an assignment comes first")
    };
    let moved = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_COORDINATOR; 10];
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::OffsetFetch, &moved);
    let refused = second.committed(&partitions).await;
    let Err(ClientError::Retriable(text)) = refused else {
        panic!("unexpected {refused:?}")
    };
    assert_eq!(
        text,
        "the committed offsets of 1 partitions could not be read: NotCoordinator (Broker: Not coordinator)"
    );
    broker.cluster().clear_request_errors(RDKafkaApiKey::OffsetFetch);
    // A reader outside the group, as in a verification, retries by itself.
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::OffsetFetch, &moved[..1]);
    let outside = clients(&kafka, &[])
        .group_offsets(&owner(&connector, &[]), &topics(&[&topic]))
        .await;
    assert_eq!(outside.unwrap(), offset(&topic, 70));
    let nowhere = second.committed(&[zero(&topic), zero(&unique("nowhere"))]).await;
    assert!(
        matches!(nowhere, Err(ClientError::Retriable(_))),
        "an error of one partition is one of all: {nowhere:?}"
    );

    let start = second.committed(&partitions).await.unwrap();
    assert_eq!(start, offset(&topic, 70));
    second.complete_assignment(&start).await.unwrap();
    assert!(numbers(&read(second.as_mut(), 30).await).into_iter().eq(70..100));
    second.close().await;
}

#[tokio::test]
async fn auto_offset_reset_none_requires_a_committed_offset() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "no-reset", 1).await;
    write(&kafka, &numbered(&topic, 0..10)).await;
    let owner = owner(&unique("no-reset"), &[("auto.offset.reset", "none")]);
    let clients = clients(&kafka, &[]);
    let mut reader = clients.consumer(&owner, &topics(&[&topic])).await.unwrap();
    let (ConsumerEvent::Assigned(partitions), _) = event(reader.as_mut()).await else {
        panic!("an assignment comes first")
    };
    let start = reader.committed(&partitions).await.unwrap();
    let refused = reader.complete_assignment(&start).await;
    let Err(ClientError::Fatal(text)) = refused else {
        panic!("unexpected {refused:?}")
    };
    assert_eq!(
        text,
        format!(
            "topic \"{topic}\" partition 0 cannot be read: its group has committed no offset, and `auto.offset.reset` is `none`; commit an offset, or set `earliest` or `latest`"
        )
    );
    reader.commit(&offset(&topic, 4)).await.unwrap();
    let start = reader.committed(&partitions).await.unwrap();
    reader.complete_assignment(&start).await.unwrap();
    assert!(numbers(&read(reader.as_mut(), 6).await).into_iter().eq(4..10));
    reader.close().await;
}

/// A member that exceeded the poll interval must not commit, because others may own its partitions.
#[tokio::test]
async fn evicted_group_member_cannot_commit_and_rejoins() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "away", 1).await;
    write(&kafka, &numbered(&topic, 0..100)).await;
    let limits = [("max.poll.interval.ms", "6000"), ("session.timeout.ms", "6000")];
    let owner = owner(&unique("away"), &limits);
    let clients = clients(&kafka, &[]);
    let mut reader = clients.consumer(&owner, &topics(&[&topic])).await.unwrap();
    assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 100).await;
    tokio::time::sleep(Duration::from_secs(9)).await;
    let refused = reader.commit(&offset(&topic, 100)).await;
    let Err(ClientError::Retriable(text)) = refused else {
        panic!("unexpected {refused:?}")
    };
    assert_eq!(
        text,
        "the offsets of 1 partitions could not be committed: this task was removed from its consumer group"
    );
    assert!(matches!(event(reader.as_mut()).await.0, ConsumerEvent::Lost(_)));
    assert!(reader.lost_reason().contains("`max.poll.interval.ms`"));
    reader.complete_revocation().await.unwrap();
    assigned(reader.as_mut(), &[&topic]).await;
    assert!(numbers(&read(reader.as_mut(), 100).await).into_iter().eq(0..100));
    reader.commit(&offset(&topic, 100)).await.unwrap();
    reader.close().await;
}

#[tokio::test]
async fn a_zstd_batch_that_expands_to_80_mb_is_read() {
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

    let kafka = kafka().await;
    let topic = topic(&kafka, "expands", 1).await;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &kafka)
        .set("compression.type", "zstd")
        .set("linger.ms", "60000");
    config
        .set("batch.size", "100000000")
        .set("message.max.bytes", "100000000");
    let (producer, value): (BaseProducer, _) = (config.create().unwrap(), vec![b'a'; 500_000]);
    for _ in 0..160 {
        producer
            .send(BaseRecord::<(), _>::to(&topic).payload(&value))
            .unwrap();
    }
    producer.flush(DEADLINE).unwrap();

    let mut consumer = consumer(&kafka, &unique("expands"), &topics(&[&topic])).await;
    assigned(consumer.as_mut(), &[&topic]).await;
    let records = read(consumer.as_mut(), 160).await;
    assert!(
        records
            .iter()
            .all(|record| record.value.as_deref() == Some(&value[..]))
    );
}
