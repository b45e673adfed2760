//! Tests for the clients that read topics and committed offsets outside of a consumer group.

use std::ops::{ControlFlow, Range};

use towpath_connect::TopicPartition;
use towpath_kafka_api::{
    KafkaClients, Mark, OffsetRanges, ReadAs, RecordProducer, SinkGroup, Subscription, TopicReader,
};

use crate::support::{clients, deliver, kafka, map, numbered, owner, topic, unique, write};

fn offsets_in(reader: &dyn TopicReader, partition: &TopicPartition, range: Range<i64>) -> Vec<i64> {
    let mut offsets = Vec::new();
    let unread = reader.read([(partition.clone(), range)].into(), &mut |record| {
        offsets.push(record.offset);
        ControlFlow::Continue(())
    });
    assert_eq!(unread.unwrap(), OffsetRanges::new());
    offsets
}

#[tokio::test]
async fn reader_can_read_a_finished_partition_again() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "again", 1).await;
    write(&kafka, &numbered(&topic, 0..4)).await;
    let reader = clients(&kafka, &[]).reader(&owner("c", &[]), ReadAs::Verifier);
    let (reader, partition) = (reader.unwrap(), TopicPartition { topic, partition: 0 });
    assert_eq!(offsets_in(&*reader, &partition, 0..4), [0, 1, 2, 3]);
    assert_eq!(offsets_in(&*reader, &partition, 1..3), [1, 2]);
}

#[tokio::test]
async fn verifier_sees_committed_records_behind_an_open_transaction() {
    let kafka = kafka().await;
    let (clients, topic) = (clients(&kafka, &[]), topic(&kafka, "behind", 1).await);
    let (owner, id) = (owner("c", &[]), unique("behind"));
    let mut open = clients.transactional_producer(&owner, &id).await.unwrap();
    open.begin().await.unwrap();
    let producer: &mut dyn RecordProducer = &mut *open;
    deliver(producer, &numbered(&topic, 0..1)).await;
    write(&kafka, &numbered(&topic, 1..2)).await;

    let reader = clients.reader(&owner, ReadAs::Verifier).unwrap();
    let partition = TopicPartition { topic, partition: 0 };
    let ends = reader.offsets(std::slice::from_ref(&partition), Mark::End);
    assert_eq!(ends.unwrap()[&partition], 2);
    let known = reader.have_records(&[(partition.clone(), 0..2)].into());
    assert!(known.unwrap().is_empty(), "the range is not known to be empty");

    open.abort().await.unwrap();
    assert_eq!(offsets_in(&*reader, &partition, 0..2), [1]);
}

#[tokio::test]
async fn group_reader_returns_the_current_offsets() {
    let kafka = kafka().await;
    let (clients, topic) = (clients(&kafka, &[]), topic(&kafka, "followed", 1).await);
    let group = SinkGroup {
        consumer: owner(&unique("followed"), &[]),
        admin_overrides: map(&[]),
    };
    let pattern = Subscription::Pattern(topic.to_string());
    let reader = clients.group_reader(&group.consumer, &pattern).unwrap();
    assert!(reader.subscribes_to(&topic) && !reader.subscribes_to("other"));
    let partition = TopicPartition { topic, partition: 0 };
    for offset in [3, 5] {
        let offsets = [(partition.clone(), Some(offset))];
        clients.alter_group_offsets(&group, &offsets).await.unwrap();
        assert_eq!(reader.committed().unwrap(), [(partition.clone(), offset)].into());
    }
}
