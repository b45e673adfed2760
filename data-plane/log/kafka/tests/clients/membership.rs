//! Tests for static group membership of sink tasks: instance ids, takeover and fencing.

use std::sync::Arc;
use std::time::Duration;

use towpath_connect::Topic;
use towpath_kafka_api::{ClientError, ClientOwner, ConsumerEvent, GroupConsumer, KafkaClients};
use towpath_testkit::wait_until;

use crate::support::{
    DEADLINE, assigned, clients, create, event, kafka, map, numbered, numbers, owner, read, shared_out,
    topic, topics, unique, write,
};

/// A timeout longer than any test runs, so that no result can be due to a session timeout.
const NEVER_MS: &str = "600000";

/// Creates the consumer of a task.
async fn member(kafka: &str, connector: &Topic, task: u32, topic: &Topic) -> Box<dyn GroupConsumer> {
    let owner = ClientOwner {
        connector: Arc::clone(connector),
        task,
        overrides: map(&[
            ("session.timeout.ms", NEVER_MS),
            ("max.poll.interval.ms", NEVER_MS),
        ]),
    };
    let clients = clients(kafka, &[]);
    clients.consumer(&owner, &topics(&[topic])).await.unwrap()
}

#[tokio::test]
async fn restarted_task_takes_over_static_membership_and_fences_the_hung_consumer() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "taken-over", 1).await;
    let connector = unique("taken-over");
    write(&kafka, &numbered(&topic, 0..10)).await;
    let mut old = member(&kafka, &connector, 0, &topic).await;
    assigned(old.as_mut(), &[&topic]).await;
    assert_eq!(read(old.as_mut(), 10).await.len(), 10);

    // The old consumer is not polled, so it neither confirms a rebalance nor leaves.
    let mut new = member(&kafka, &connector, 0, &topic).await;
    assigned(new.as_mut(), &[&topic]).await;
    assert!(numbers(&read(new.as_mut(), 10).await).into_iter().eq(0..10));

    let fenced = tokio::time::timeout(DEADLINE, async {
        loop {
            match old.next(Duration::from_secs(1), &mut Vec::new()).await {
                Ok(ConsumerEvent::Lost(_) | ConsumerEvent::Revoked(_)) => {
                    old.complete_revocation().await.unwrap();
                }
                Ok(_) => {}
                Err(error) => return error,
            }
        }
    });
    let error = fenced.await.expect("it is told that it is over");
    assert!(matches!(error, ClientError::RestartTask(_)), "{error}");
    // Closing the old consumer must not remove the new one from the group.
    old.close().await;
    write(&kafka, &numbered(&topic, 10..20)).await;
    assert!(numbers(&read(new.as_mut(), 10).await).into_iter().eq(10..20));
    new.close().await;
}

/// A rejoining static member gets its old partitions without a rebalance, so it must detect new topics itself.
#[tokio::test]
async fn static_member_takeover_picks_up_newly_created_topics() {
    take_over_after_a_topic_is_created("org.apache.kafka.clients.consumer.RangeAssignor").await;
}

#[tokio::test]
async fn cooperative_static_member_takeover_picks_up_unassigned_partitions() {
    take_over_after_a_topic_is_created("org.apache.kafka.clients.consumer.CooperativeStickyAssignor").await;
}

async fn take_over_after_a_topic_is_created(assignor: &str) {
    let kafka = kafka().await;
    let (here, later) = (topic(&kafka, "here-before", 1).await, unique("created-later"));
    let connector = unique("meanwhile");
    let overrides = [
        ("max.poll.interval.ms", NEVER_MS),
        ("session.timeout.ms", NEVER_MS),
        ("allow.auto.create.topics", "false"),
        ("partition.assignment.strategy", assignor),
    ];
    let owner = owner(&connector, &overrides);
    let (clients, both) = (clients(&kafka, &[]), topics(&[&here, &later]));
    let mut old = clients.consumer(&owner, &both).await.unwrap();
    let first = assigned(old.as_mut(), &[&here]).await;
    assert_eq!(first.len(), 1);
    // The old consumer is no longer polled, as if its worker had died.
    create(&kafka, &later, 1).await;
    write(&kafka, &numbered(&later, 0..10)).await;

    let mut new = clients.consumer(&owner, &both).await.unwrap();
    let partitions = assigned(new.as_mut(), &[&here, &later]).await;
    assert_eq!(partitions.len(), 2);
    assert!(numbers(&read(new.as_mut(), 10).await).into_iter().eq(0..10));
    new.close().await;
}

/// Creates the consumer of a connector in the Connect cluster `cluster`.
async fn member_of(kafka: &str, cluster: &str, connector: &Topic, topic: &Topic) -> Box<dyn GroupConsumer> {
    let clients = clients(kafka, &[("group.id", cluster)]);
    let (owner, subscription) = (owner(connector, &[]), topics(&[topic]));
    clients.consumer(&owner, &subscription).await.unwrap()
}

#[tokio::test]
async fn member_is_foreign_to_other_clusters_also_when_many_tasks_ask_together() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "foreign", 1).await;
    let connector = unique("foreign");
    let mut consumer = member_of(&kafka, "a", &connector, &topic).await;
    assigned(consumer.as_mut(), &[&topic]).await;

    let own = clients(&kafka, &[("group.id", "a")]);
    let task = owner(&connector, &[]);
    assert_eq!(own.foreign_member(&task).await.unwrap(), None);

    let other = clients(&kafka, &[("group.id", "b")]);
    let mut tasks = Vec::from_iter((0..500).map(|_| owner(&unique("unused"), &[])));
    tasks.push(task.clone());
    let found = futures::future::try_join_all(tasks.iter().map(|task| other.foreign_member(task))).await;
    let groups = found.unwrap().into_iter().flatten().map(|found| found.group);
    assert_eq!(Vec::from_iter(groups), [format!("connect-{connector}")]);

    other.add_member_tags(vec![own.member_tag()]);
    assert_eq!(other.foreign_member(&task).await.unwrap(), None);
    consumer.close().await;
}

/// The classic group listing shows no members in such a group.
#[tokio::test]
async fn member_with_the_consumer_protocol_is_foreign_to_other_clusters_until_it_leaves() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "new-protocol", 2).await;
    let connector = unique("new-protocol");
    let tasks = ["consumer", "classic"].map(|protocol| owner(&connector, &[("group.protocol", protocol)]));
    let [own, other] = ["a", "b"].map(|cluster| clients(&kafka, &[("group.id", cluster)]));
    let mut consumer = own.consumer(&tasks[0], &topics(&[&topic])).await.unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;

    for task in &tasks {
        assert_eq!(own.foreign_member(task).await.unwrap(), None);
        let found = other.foreign_member(task).await.unwrap().expect("a member");
        let client_id = format!("connector-consumer-{connector}-0-{}", own.member_tag());
        assert_eq!(found.member.client_id, client_id);
    }

    println!("a classic task of the same cluster joins, as when workers change the protocol one by one");
    let mut classic = own.consumer(&tasks[1], &topics(&[&topic])).await.unwrap();
    let mut nothing = Vec::new();
    let (revoked, _) = tokio::join!(
        event(consumer.as_mut()),
        // The second consumer joins only while it is polled.
        classic.next(Duration::from_secs(1), &mut nothing)
    );
    assert!(matches!(revoked.0, ConsumerEvent::Revoked(_)), "{revoked:?}");
    consumer.complete_revocation().await.unwrap();
    for task in &tasks {
        assert_eq!(own.foreign_member(task).await.unwrap(), None);
    }

    tokio::join!(classic.close(), consumer.close());
    let is_empty = || async { matches!(other.foreign_member(&tasks[1]).await, Ok(None)) };
    wait_until("an empty group", DEADLINE, is_empty).await.unwrap();
}

#[tokio::test]
async fn same_named_connectors_in_two_clusters_share_the_topic_partitions() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "two-clusters", 2).await;
    let connector = unique("two-clusters");
    let mut first = member_of(&kafka, "a", &connector, &topic).await;
    assert_eq!(assigned(first.as_mut(), &[&topic]).await.len(), 2);
    let mut second = member_of(&kafka, "b", &connector, &topic).await;
    let mut nothing = Vec::new();
    let (revoked, _) = tokio::join!(
        event(first.as_mut()),
        // The second consumer joins only while it is polled.
        second.next(Duration::from_secs(1), &mut nothing)
    );
    assert!(matches!(revoked.0, ConsumerEvent::Revoked(_)), "{revoked:?}");
    first.complete_revocation().await.unwrap();
    shared_out([first.as_mut(), second.as_mut()], &topic).await;
    tokio::join!(first.close(), second.close());
}

#[tokio::test]
async fn partitions_of_a_stopped_task_are_reassigned_immediately() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "left", 2).await;
    let connector = unique("left");
    let mut first = member(&kafka, &connector, 0, &topic).await;
    assert_eq!(assigned(first.as_mut(), &[&topic]).await.len(), 2);
    let mut second = member(&kafka, &connector, 1, &topic).await;
    let mut nothing = Vec::new();
    let (revoked, _) = tokio::join!(
        event(first.as_mut()),
        // The second consumer joins only while it is polled.
        second.next(Duration::from_secs(1), &mut nothing)
    );
    assert!(matches!(revoked.0, ConsumerEvent::Revoked(_)), "{revoked:?}");
    first.complete_revocation().await.unwrap();
    shared_out([first.as_mut(), second.as_mut()], &topic).await;

    let ((), all) = tokio::join!(first.close(), async {
        loop {
            let partitions = assigned(second.as_mut(), &[&topic]).await;
            if partitions.len() == 2 {
                return partitions;
            }
        }
    });
    assert_eq!(all.len(), 2);
    second.close().await;
}

#[tokio::test]
async fn task_stopped_before_joining_leaves_no_static_member() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "unseen", 1).await;
    let connector = unique("unseen");
    for _ in 0..5 {
        let mut first = member(&kafka, &connector, 0, &topic).await;
        first.close().await;
    }
    // If task 0 were still a member, this join would wait for it indefinitely.
    let mut second = member(&kafka, &connector, 1, &topic).await;
    assert_eq!(assigned(second.as_mut(), &[&topic]).await.len(), 1);
    second.close().await;
}

#[tokio::test]
async fn consumer_of_a_missing_topic_closes_without_waiting() {
    let kafka = kafka().await;
    let absent = unique("absent");
    let clients = clients(&kafka, &[]);
    let owner = owner(&unique("absent"), &[("allow.auto.create.topics", "false")]);
    let mut consumer = clients.consumer(&owner, &topics(&[&absent])).await.unwrap();
    let began = consumer.next(Duration::from_secs(2), &mut Vec::new()).await;
    assert!(matches!(began, Ok(ConsumerEvent::Idle)), "{began:?}");
    let closed = tokio::time::timeout(Duration::from_secs(4), consumer.close()).await;
    assert!(
        closed.is_ok(),
        "it does not wait for a place that it has not asked for"
    );
}

#[tokio::test]
async fn unsupported_assignor_is_a_fatal_consumer_error() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "no-assignor", 1).await;
    let owner = owner(
        &unique("no-assignor"),
        &[
            ("group.protocol", "consumer"),
            ("group.remote.assignor", "nosuch"),
        ],
    );
    let mut consumer = clients(&kafka, &[])
        .consumer(&owner, &topics(&[&topic]))
        .await
        .unwrap();
    let failed = tokio::time::timeout(DEADLINE, async {
        loop {
            if let Err(error) = consumer.next(Duration::from_secs(1), &mut Vec::new()).await {
                return error;
            }
        }
    });
    let error = failed.await.expect("it does not wait for ever");
    assert!(matches!(error, ClientError::Fatal(_)), "{error}");
    assert!(error.to_string().contains("UnsupportedAssignor"), "{error}");
    consumer.close().await;
}
