//! Tests for topics that are created, deleted or recreated while tasks run.

use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use towpath_connect::{Severity, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    BatchLimit, ClientError, ConsumerEvent, GroupConsumer, KafkaClients, LossCause, Subscription,
};

use crate::support::{
    DEADLINE, assigned, clients, consumer, create, delete, deliver, event, kafka, numbered, numbers, owner,
    read, stall_that_says, topic, topics, unique, write,
};

/// Polls once, and confirms a rebalance.
async fn poll(consumer: &mut dyn GroupConsumer) -> Result<ConsumerEvent, ClientError> {
    let event = consumer.next(Duration::from_secs(1), &mut Vec::new()).await?;
    match &event {
        ConsumerEvent::Assigned(partitions) => {
            let start = consumer.committed(partitions).await?;
            consumer.complete_assignment(&start).await?;
        }
        ConsumerEvent::Revoked(_) | ConsumerEvent::Lost(_) => consumer.complete_revocation().await?,
        ConsumerEvent::Records | ConsumerEvent::Idle => {}
    }
    Ok(event)
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Restart,
    Stop,
    Crash,
}

/// Recreates a topic under a consumer, which commits an old offset and ends. The next one must read the whole new topic.
async fn recreate_under_a_consumer(ending: Ending) {
    let kafka = kafka().await;
    let topic = topic(&kafka, "recreated", 1).await;
    write(&kafka, &numbered(&topic, 0..100)).await;
    let (clients, subscription) = (clients(&kafka, &[]), topics(&[&topic]));
    let owner = owner(&topic, &[("allow.auto.create.topics", "false")]);
    let mut reader = clients.consumer(&owner, &subscription).await.unwrap();
    let partitions = assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 100).await;
    let old_id = reader.group().unwrap().topic_id(&topic).unwrap();

    // The new topic is longer than the old one, so the old offset is valid in it.
    delete(&kafka, &topic).await;
    create(&kafka, &topic, 1).await;
    write(&kafka, &numbered(&topic, 1000..1200)).await;
    let stale = [(TopicPartition::clone(&partitions[0]), 100)].into();
    reader.commit(&stale).await.unwrap();
    let failed = async {
        loop {
            if let Err(error) = poll(reader.as_mut()).await {
                return error;
            }
        }
    };
    if ending == Ending::Restart {
        let error = tokio::time::timeout(DEADLINE, failed).await.unwrap();
        assert!(
            matches!(&error, ClientError::RestartTask(reason) if reason.contains(&*topic)),
            "{error}"
        );
        assert_eq!(reader.group().unwrap().topic_id(&topic).unwrap(), old_id);
    } else {
        drop(failed);
    }
    if ending != Ending::Crash {
        reader.close().await;
    }
    drop(reader);
    let left = clients.group_offsets(&owner, &subscription).await.unwrap()[&partitions[0]];
    assert_eq!(left, if ending == Ending::Crash { 100 } else { 0 });

    let mut reader = clients.consumer(&owner, &subscription).await.unwrap();
    assigned(reader.as_mut(), &[&topic]).await;
    assert!(
        numbers(&read(reader.as_mut(), 200).await)
            .into_iter()
            .eq(1000..1200)
    );
    let group = reader.group().unwrap();
    assert_ne!(group.topic_id(&topic).unwrap(), old_id);
    assert_eq!(group.partition_count(&topic).await.unwrap(), Some(1));
    // Unless a task has seen the deletion, it is unknown where the old topic ended.
    assert_eq!(
        reader.take_lost_records().len(),
        usize::from(ending == Ending::Crash)
    );
    reader.close().await;
}

#[tokio::test]
async fn sink_restarts_at_the_beginning_of_a_recreated_topic() {
    recreate_under_a_consumer(Ending::Restart).await;
}

#[tokio::test]
async fn sink_ignores_an_offset_that_was_committed_for_a_deleted_topic() {
    recreate_under_a_consumer(Ending::Crash).await;
}

#[tokio::test]
async fn sink_that_stops_right_after_a_recreation_leaves_no_old_offset() {
    recreate_under_a_consumer(Ending::Stop).await;
}

#[tokio::test]
async fn sink_explains_a_pattern_in_topics() {
    let subscription = Subscription::Topics(vec!["orders.*".to_owned()]);
    let mut reader = consumer(&kafka().await, &unique("pattern"), &subscription).await;
    stall_that_says(reader.as_mut(), "`topics` contains \"orders.*\"").await;
    reader.close().await;
}

#[tokio::test]
async fn topics_regex_finds_a_new_topic_during_a_backlog() {
    const BACKLOG: u64 = 20_000;
    let (kafka, prefix) = (kafka().await, unique("busy"));
    let [busy, new] = ["a", "b"].map(|suffix| Topic::from(format!("{prefix}-{suffix}")));
    create(&kafka, &busy, 1).await;
    write(&kafka, &numbered(&busy, 0..BACKLOG)).await;
    let mut reader = consumer(&kafka, &prefix, &Subscription::Pattern(format!("{prefix}-.*"))).await;
    reader.limit_batches(BatchLimit {
        records: 1,
        ..BatchLimit::UNLIMITED
    });
    assigned(reader.as_mut(), &[&busy]).await;
    read(reader.as_mut(), 1).await;

    create(&kafka, &new, 1).await;
    let mut pace = tokio::time::interval(Duration::from_millis(5));
    for _ in 1..BACKLOG {
        pace.tick().await;
        if let ConsumerEvent::Assigned(partitions) = poll(reader.as_mut()).await.unwrap() {
            assert_eq!(partitions.len(), 2);
            return reader.close().await;
        }
    }
    panic!("the new topic was not assigned during the backlog");
}

/// Polls until the consumer reports missing topics with this severity, or none.
pub(crate) async fn poll_until_missing(consumer: &mut dyn GroupConsumer, wanted: Option<Severity>) {
    let reached = async {
        while consumer.missing_input().map(|finding| finding.severity) != wanted {
            poll(consumer).await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, reached).await.unwrap();
}

#[tokio::test]
async fn sink_reports_missing_topics_until_they_exist() {
    let (kafka, prefix) = (kafka().await, unique("missing"));
    let [first, second] = ["a", "b"].map(|suffix| Topic::from(format!("{prefix}-{suffix}")));
    let clients = clients(&kafka, &[]);
    let by_name = owner(&first, &[("allow.auto.create.topics", "false")]);
    let (names, pattern) = (topics(&[&first, &second]), format!("{prefix}-.*"));
    let mut named = clients.consumer(&by_name, &names).await.unwrap();
    let mut matched = consumer(&kafka, &prefix, &Subscription::Pattern(pattern)).await;
    poll_until_missing(named.as_mut(), Some(Severity::Failing)).await;
    poll_until_missing(matched.as_mut(), Some(Severity::Failing)).await;
    assert_eq!(matched.missing_input().unwrap().key.unwrap(), "topics.regex");

    create(&kafka, &first, 1).await;
    poll_until_missing(named.as_mut(), Some(Severity::Degraded)).await;
    let message = named.missing_input().unwrap().message;
    assert_eq!(message, format!("topic \"{second}\" does not exist"));
    poll_until_missing(matched.as_mut(), None).await;
    for (group, count) in [(named.group(), 2), (matched.group(), 1)] {
        let subscribed = group.unwrap().subscribed_topics().await.unwrap().unwrap();
        assert_eq!(subscribed, [first.clone(), second.clone()][..count]);
    }
    create(&kafka, &second, 1).await;
    poll_until_missing(named.as_mut(), None).await;
    tokio::join!(named.close(), matched.close());
}

#[tokio::test]
async fn sink_reports_a_loss_only_for_a_position_below_the_log_start() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "retention", 4).await;
    let mut records = numbered(&topic, 0..40);
    for (record, partition) in records.iter_mut().zip((0..4).cycle()) {
        record.partition = Some(partition);
    }
    write(&kafka, &records).await;
    expire(&kafka, &topic, 4, 7).await;

    let mut reader = consumer(&kafka, &topic, &topics(&[&topic])).await;
    let ConsumerEvent::Assigned(mut partitions) = event(reader.as_mut()).await.0 else {
        panic!("the first event is not an assignment");
    };
    partitions.sort();
    // Below the log start, at the log start, and beyond the end. The last partition has no offset.
    let start: TopicPartitionOffsets = partitions.iter().cloned().zip([2, 7, 99]).collect();
    reader.complete_assignment(&start).await.unwrap();
    read(reader.as_mut(), 12).await;
    let found = async {
        loop {
            poll(reader.as_mut()).await.unwrap();
            let lost = reader.take_lost_records();
            if !lost.is_empty() {
                return lost;
            }
        }
    };
    let lost = tokio::time::timeout(DEADLINE, found).await.unwrap();
    let lost = Vec::from_iter(lost.into_iter().map(|lost| (lost.partition, lost.offsets)));
    assert_eq!(lost, [(partitions[0].clone(), 2..7)]);
    reader.close().await;
}

#[tokio::test]
async fn idle_sink_learns_that_its_records_have_expired() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "log-start", 1).await;
    write(&kafka, &numbered(&topic, 0..5)).await;
    let mut reader = consumer(&kafka, &topic, &topics(&[&topic])).await;
    let partitions = assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 5).await;
    let group = reader.group().unwrap();
    assert_eq!(group.log_start_offset(&partitions[0]), 0);

    expire(&kafka, &topic, 1, 3).await;
    let learned = async {
        while group.log_start_offset(&partitions[0]) != 3 {
            poll(reader.as_mut()).await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, learned).await.unwrap();
    reader.close().await;
}

/// Deletes the offsets before `start` in each partition.
async fn expire(kafka: &str, topic: &str, partitions: i32, start: i64) {
    let mut starts = TopicPartitionList::new();
    starts.add_partition_range(topic, 0, partitions - 1);
    starts.set_all_offsets(Offset::Offset(start)).unwrap();
    let admin: AdminClient<DefaultClientContext> = ClientConfig::new()
        .set("bootstrap.servers", kafka)
        .create()
        .unwrap();
    admin.delete_records(&starts, &AdminOptions::new()).await.unwrap();
}

#[tokio::test]
async fn paused_sink_reports_the_unconfirmed_records_of_a_recreated_topic() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "unread", 1).await;
    write(&kafka, &numbered(&topic, 0..10)).await;
    let owner = owner(&topic, &[("allow.auto.create.topics", "false")]);
    let mut reader = clients(&kafka, &[])
        .consumer(&owner, &topics(&[&topic]))
        .await
        .unwrap();
    let partitions = assigned(reader.as_mut(), &[&topic]).await;
    reader.pause(&partitions).unwrap();
    reader.commit(&[(partitions[0].clone(), 2)].into()).await.unwrap();
    reader.note_sink_commits(&[(partitions[0].clone(), 4)].into());

    delete(&kafka, &topic).await;
    create(&kafka, &topic, 1).await;
    let restart = async { while poll(reader.as_mut()).await.is_ok() {} };
    tokio::time::timeout(DEADLINE, restart).await.unwrap();

    let lost = reader.take_lost_records();
    let lost = Vec::from_iter(lost.iter().map(|lost| (lost.cause, lost.offsets.start)));
    assert_eq!(lost, [(LossCause::TopicDeleted, 4)]);
    reader.close().await;
}

#[tokio::test]
async fn commit_passes_markers_and_expired_records_and_only_records_are_a_loss() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "markers", 1).await;
    let (clients, subscription) = (clients(&kafka, &[]), topics(&[&topic]));
    let mut producer = clients
        .transactional_producer(&owner("c", &[]), &topic)
        .await
        .unwrap();
    producer.begin().await.unwrap();
    deliver(producer.as_mut(), &numbered(&topic, 0..3)).await;
    // The records are read and committed before their marker exists.
    let uncommitted = owner(&topic, &[("isolation.level", "read_uncommitted")]);
    let mut reader = clients.consumer(&uncommitted, &subscription).await.unwrap();
    let partitions = assigned(reader.as_mut(), &[&topic]).await;
    read(reader.as_mut(), 3).await;
    let written = TopicPartitionOffsets::from([(partitions[0].clone(), 3)]);
    reader.commit(&written).await.unwrap();
    producer.commit().await.unwrap();
    let passed = async {
        while reader.outdated_commits() != partitions {
            poll(reader.as_mut()).await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, passed).await.unwrap();
    reader.commit(&written).await.unwrap();
    assert!(reader.outdated_commits().is_empty());
    reader.close().await;

    write(&kafka, &numbered(&topic, 4..6)).await;
    expire(&kafka, &topic, 1, 4).await;
    let mut reader = consumer(&kafka, &topic, &subscription).await;
    assert!(matches!(
        event(reader.as_mut()).await.0,
        ConsumerEvent::Assigned(_)
    ));
    assert_eq!(reader.committed(&partitions).await.unwrap()[&partitions[0]], 4);
    // A sink that stores its own offsets starts before the marker.
    reader.complete_assignment(&written).await.unwrap();
    assert_eq!(numbers(&read(reader.as_mut(), 2).await), [4, 5]);
    assert_eq!(reader.take_lost_records(), []);

    expire(&kafka, &topic, 1, 5).await;
    reader.seek(&written).await.unwrap();
    assert_eq!(numbers(&read(reader.as_mut(), 1).await), [5]);
    let lost = reader.take_lost_records().pop().unwrap();
    assert_eq!((lost.cause, lost.offsets), (LossCause::Retention, 4..5));

    // No record follows these, so only the expiry can move the commit.
    let written = TopicPartitionOffsets::from([(partitions[0].clone(), 6)]);
    reader.commit(&written).await.unwrap();
    reader.pause(&partitions).unwrap();
    write(&kafka, &numbered(&topic, 6..9)).await;
    expire(&kafka, &topic, 1, 9).await;
    let passed = async {
        while reader.outdated_commits() != partitions {
            poll(reader.as_mut()).await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, passed).await.unwrap();
    assert_eq!(reader.take_lost_records().pop().unwrap().offsets, 6..9);
    reader.commit(&written).await.unwrap();
    assert_eq!(
        reader.group().unwrap().committed(&partitions).await.unwrap()[&partitions[0]],
        9
    );

    // The reset after the pause must find the same loss, or it would reopen an acknowledged one.
    reader.resume(&partitions).unwrap();
    write(&kafka, &numbered(&topic, 9..10)).await;
    assert_eq!(numbers(&read(reader.as_mut(), 1).await), [9]);
    assert_eq!(reader.take_lost_records().pop().unwrap().offsets, 6..9);
    reader.close().await;
}
