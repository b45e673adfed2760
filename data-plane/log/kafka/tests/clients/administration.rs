//! Tests for admin operations.

use std::collections::HashMap;
use std::time::Duration;

use rdkafka_sys::RDKafkaApiKey;
use rdkafka_sys::types::RDKafkaRespErr;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_kafka::MockBroker;
use towpath_kafka_api::{ClientError, KafkaClients, Mark, NewTopic, ReadAs, SinkGroup};

use crate::support::{assigned, clients, consumer, kafka, map, owner, topic, topics, unique};

#[tokio::test]
async fn cluster_id_is_fetched_from_the_broker() {
    let kafka = kafka().await;
    let id = clients(&kafka, &[]).cluster_id().await.unwrap();
    // A cluster id is 16 random bytes in Base64.
    assert_eq!(id.len(), 22);
}

#[tokio::test]
async fn unreachable_cluster_times_out_with_a_retriable_error() {
    let clients = clients("127.0.0.1:1", &[("default.api.timeout.ms", "300")]);
    let asked = tokio::time::timeout(Duration::from_secs(20), clients.cluster_id()).await;
    let error = asked.expect("it gives up").unwrap_err();
    assert!(
        matches!(&error, ClientError::Retriable(text) if text.contains("the id of the cluster")),
        "{error}"
    );
}

#[tokio::test]
async fn topics_are_created_once_and_listed_with_their_partitions() {
    let kafka = kafka().await;
    let admin = clients(&kafka, &[]).admin(&ConfigMap::new()).unwrap();
    let name = unique("created").to_string();
    let configs = map(&[("cleanup.policy", "compact")]);
    let mut wanted = NewTopic {
        name: name.clone(),
        partitions: 3,
        replication_factor: 1,
        configs,
    };
    assert!(admin.create_topic(&wanted).await.unwrap());
    assert!(!admin.create_topic(&wanted).await.unwrap(), "it is there already");
    assert_eq!(admin.topics().await.unwrap().get(&name), Some(&3));
    wanted.name = unique("wrong").to_string();
    wanted.configs.insert("no.such.setting", "1");
    let error = admin.create_topic(&wanted).await.unwrap_err().to_string();
    assert!(
        error.starts_with(&format!("topic \"{}\" could not be created: ", wanted.name)),
        "{error}"
    );
    assert!(
        error.contains("no.such.setting") && !error.contains("grant"),
        "{error}"
    );

    let named = |name: String| NewTopic {
        name,
        partitions: 1,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    let planned = [".a", "_a", "-b"].map(|suffix| named(format!("{name}{suffix}")));
    admin.create_topic(&planned[0]).await.unwrap();
    let refused = admin.validate_topics(&planned).await.unwrap();
    assert!(
        matches!(&refused[..], [(topic, reason)] if *topic == planned[1].name && reason.contains("collides")),
        "{refused:?}"
    );
    assert!(
        admin.create_topic(&planned[2]).await.unwrap(),
        "validation creates nothing"
    );

    // One exists, one is new, one collides with the new one, and one has an unknown setting.
    let mut batch = Vec::from(["-b", ".c", "_c"].map(|suffix| named(format!("{name}{suffix}"))));
    batch.push(wanted);
    let usable = clients(&kafka, &[])
        .try_create_topics(&owner("c", &[]), &batch)
        .await;
    assert_eq!(
        usable,
        HashMap::from([(batch[0].name.clone(), false), (batch[1].name.clone(), true)])
    );
}

#[tokio::test]
async fn mock_broker_creates_topics_although_it_lacks_create_topics() {
    let broker = MockBroker::start().unwrap();
    let there = unique("there");
    broker.create_topic(&there, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let topic = |name: &str| NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    let owner = owner("c", &[]);
    assert!(!clients.create_topic(&owner, &topic(&there)).await.unwrap());
    let usable = clients
        .try_create_topics(&owner, &[topic(&there), topic("absent")])
        .await;
    assert!(!usable.contains_key("absent"));
    assert!(clients.create_topic(&owner, &topic("absent")).await.unwrap());
    assert!(clients.topic_exists(&owner, "absent").await.unwrap());
    assert!(!clients.topic_exists(&owner, "other").await.unwrap());
    let error = clients
        .validate_topics(&owner, &[topic("other")])
        .await
        .unwrap_err();
    assert!(
        matches!(&error, ClientError::Fatal(text) if text.contains("created by other means")),
        "{error}"
    );
}

#[tokio::test]
async fn group_offsets_can_be_altered_and_deleted_only_without_members() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "altered", 2).await;
    let connector = unique("altered");
    let group = format!("connect-{connector}");
    let clients = clients(&kafka, &[]);
    let admin = clients.admin(&ConfigMap::new()).unwrap();
    let partition = |partition| TopicPartition {
        topic: topic.clone(),
        partition,
    };
    let offsets: TopicPartitionOffsets = [(partition(0), 5)].into();
    let both = [(partition(0), Some(5)), (partition(1), Some(7))];
    admin.alter_group_offsets(&group, &both).await.unwrap();
    // The second round deletes an offset that no longer exists, which is a no-op.
    for _ in 0..2 {
        let removed = [(partition(1), None)];
        admin.alter_group_offsets(&group, &removed).await.unwrap();
    }
    let unknown = [(partition(2), Some(1))];
    let refused = admin.alter_group_offsets(&group, &unknown).await.unwrap_err();
    let expected = format!("there is no partition 2 of topic \"{topic}\"");
    assert!(
        matches!(&refused, ClientError::Fatal(text) if *text == expected),
        "{refused:?}"
    );
    let owner = owner(&connector, &[]);
    assert_eq!(
        clients.group_offsets(&owner, &topics(&[&topic])).await.unwrap(),
        offsets
    );

    let mut member = consumer(&kafka, &connector, &topics(&[&topic])).await;
    assigned(member.as_mut(), &[&topic]).await;
    for refused in [
        admin.delete_group(&group).await.map(drop),
        admin.alter_group_offsets(&group, &both[..1]).await,
        admin.alter_group_offsets(&group, &[(partition(0), None)]).await,
    ] {
        assert!(matches!(refused, Err(ClientError::GroupInUse(_))), "{refused:?}");
    }
    member.close().await;
    assert!(admin.delete_group(&group).await.unwrap());
    assert!(!admin.delete_group(&group).await.unwrap(), "it is gone");
    let left = clients.group_offsets(&owner, &topics(&[&topic])).await.unwrap();
    assert_eq!(left, TopicPartitionOffsets::new());
}

#[tokio::test]
async fn altering_group_offsets_retries_while_the_coordinator_loads() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("moving");
    broker.create_topic(&topic, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let connector = unique("moving");
    let entry = TopicPartition {
        topic: topic.clone(),
        partition: 0,
    };
    let loading = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS; 3];
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::OffsetCommit, &loading);
    let admin = clients.admin(&ConfigMap::new()).unwrap();
    let group = format!("connect-{connector}");
    admin
        .alter_group_offsets(&group, &[(entry.clone(), Some(5))])
        .await
        .unwrap();
    let found = clients
        .group_offsets(&owner(&connector, &[]), &topics(&[&topic]))
        .await
        .unwrap();
    assert_eq!(found, [(entry, 5)].into());
}

#[tokio::test]
async fn reader_retries_offsets_until_the_partition_has_a_leader() {
    let broker = MockBroker::start().unwrap();
    let topic = unique("new");
    broker.create_topic(&topic, 1).unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let reader = clients.reader(&owner("reader", &[]), ReadAs::Consumer).unwrap();
    let leaderless = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; 6];
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::ListOffsets, &leaderless);
    let partitions = [TopicPartition { topic, partition: 0 }];
    let ends = reader.offsets(&partitions, Mark::End).unwrap();
    assert_eq!(ends, [(partitions[0].clone(), 0)].into());
}

#[tokio::test]
async fn consecutive_operations_share_one_admin_client() {
    const OPERATIONS: usize = 30;
    let kafka = kafka().await;
    let topic = topic(&kafka, "shared-admin", 1).await;
    // Each new client bootstraps through this port.
    let bootstrap = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let clients = clients(&bootstrap.local_addr().unwrap().to_string(), &[]);
    let mut connections = JoinSet::new();
    let forward = async {
        loop {
            let mut client = bootstrap.accept().await.unwrap().0;
            let mut broker = TcpStream::connect(&kafka).await.unwrap();
            connections.spawn(async move { copy_bidirectional(&mut client, &mut broker).await });
        }
    };
    let operate = async {
        for _ in 0..OPERATIONS {
            assert!(clients.topic_exists(&owner("c", &[]), &topic).await.unwrap());
        }
    };
    tokio::select! {
        () = forward => {}
        () = operate => {}
    }
    // A client expires if the machine stalls for seconds.
    assert!(connections.len() < OPERATIONS / 3, "{}", connections.len());
}

#[tokio::test]
async fn deletion_that_the_broker_lacks_fails_without_aborting_the_process() {
    let broker = MockBroker::start().unwrap();
    let clients = clients(&broker.bootstrap_servers(), &[]);
    let group = SinkGroup {
        consumer: owner("unsupported", &[]),
        admin_overrides: ConfigMap::new(),
    };
    let removal = [(
        TopicPartition {
            topic: "t".into(),
            partition: 0,
        },
        None,
    )];
    // Each attempt that reached librdkafka would release one reference too many.
    for _ in 0..20 {
        for outcome in [
            clients.delete_group(&group).await,
            clients.alter_group_offsets(&group, &removal).await,
        ] {
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains("UnsupportedFeature"), "{error}");
        }
    }
}
