//! Tests against brokers with ACLs and quotas.

use bytes::Bytes;
use rdkafka_sys::RDKafkaApiKey;
use rdkafka_sys::types::RDKafkaRespErr;
use towpath_connect::{ConfigMap, Topic};
use towpath_kafka::{MockBroker, RdKafkaClients};
use towpath_kafka_api::{ClientError, KafkaClients, KafkaConnectState, NewTopic, RecordProducer};
use towpath_testkit::{Service, Services, wait_until};

use crate::support::{
    DEADLINE, clients, create_with, deliver, deliveries, keyed, numbered, owner, read_all, refused_of, send,
    topic, unique, write,
};

/// Broker settings that enable ACLs. A resource without any ACL is open to everyone.
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true";

async fn tool(services: &Services, line: &str) {
    let arguments: Vec<&str> = line.split(' ').collect();
    services.tool(Service::Kafka, &arguments).await.unwrap();
}

#[tokio::test]
async fn minimal_kafka_connect_acls_are_sufficient() {
    let services = Services::private_kafka(AUTHORIZER).await.unwrap();
    let kafka = services.kafka_bootstrap();
    let [offsets, data, hidden] = ["offsets", "data", "hidden"].map(Topic::from);
    for name in [&offsets, &data, &hidden] {
        create_with(kafka, name, 1, &[("cleanup.policy", "compact")]).await;
    }
    write(kafka, &keyed(&offsets, 0..3)).await;
    let grant = "AclCommand --add --allow-principal User:ANONYMOUS --operation Read --operation Write";
    tool(&services, &format!("{grant} --topic offsets --topic data")).await;
    tool(
        &services,
        "AclCommand --add --allow-principal User:other --operation All --group * --topic hidden",
    )
    .await;
    let clients = clients(kafka, &[]);
    let anyone = owner("c", &[]);
    // The broker applies ACLs in order, after it has responded.
    let is_denied = || async { clients.topic_exists(&anyone, &hidden).await.is_err() };
    wait_until("the ACLs", DEADLINE, is_denied).await.unwrap();

    let existing = NewTopic {
        name: offsets.to_string(),
        partitions: 1,
        replication_factor: 1,
        configs: ConfigMap::new(),
    };
    clients.ensure_topic(&anyone, &existing).await.unwrap();
    let found = clients
        .read_compacted(&anyone, &offsets, &|_| true)
        .await
        .unwrap();
    assert_eq!(
        found[b"k".as_slice()].as_ref().unwrap().value,
        "2",
        "no right to a group is needed"
    );

    assert!(!clients.topic_exists(&anyone, "missing").await.unwrap());
    let exists = clients.topic_exists(&anyone, &hidden).await;
    assert!(matches!(exists, Err(ClientError::Fatal(_))), "{exists:?}");
    let read = clients.read_compacted(&anyone, &hidden, &|_| true).await;
    assert!(matches!(read, Err(ClientError::Fatal(_))), "{read:?}");

    a_rejected_batch_is_replayed_without_the_right_to_describe_configs(&clients, &data).await;
    ownership_checks_report_a_missing_acl_as_permanent(kafka, &offsets, &hidden).await;
}

/// A transient error would be retried forever, and would delay every start.
async fn ownership_checks_report_a_missing_acl_as_permanent(kafka: &str, readable: &Topic, hidden: &Topic) {
    let mut connector = keyed(readable, 0..1);
    connector[0].key = Some("connector-c".into());
    write(kafka, &connector).await;
    let state = async |topic: &str, connector: &str| {
        let clients = clients(kafka, &[("group.id", "g"), ("config.storage.topic", topic)]);
        clients
            .kafka_connect_state(connector, std::time::Instant::now())
            .await
    };

    assert_eq!(state("missing", "c").await.unwrap(), KafkaConnectState::Inactive);
    assert_eq!(
        state(readable, "other").await.unwrap(),
        KafkaConnectState::Inactive
    );
    for topic in [readable, hidden] {
        let denied = state(topic, "c").await;
        assert!(
            matches!(denied, Err(ClientError::Fatal(_))),
            "{topic}: {denied:?}"
        );
    }
    let member = clients(kafka, &[]).foreign_member(&owner("c", &[])).await;
    assert_eq!(member.unwrap(), None);
}

async fn a_rejected_batch_is_replayed_without_the_right_to_describe_configs(
    clients: &RdKafkaClients,
    topic: &Topic,
) {
    let mut records = keyed(topic, 0..20);
    records[7].key = None;
    // The flush sends them as one batch.
    let owner = owner("c", &[("linger.ms", "600000"), ("batch.size", "16384")]);
    let mut first_run = clients.producer(&owner).await.unwrap();
    // A partition's first record is sent alone. It fills a batch, because a flush can outlast its delivery report and
    // would then split the next batch.
    let mut first = keyed(topic, 0..1);
    first[0].value = Some(vec![0; 20_000].into());
    send(first_run.as_mut(), &first).await;
    deliveries(first_run.as_mut(), 1).await[0]
        .result
        .as_ref()
        .unwrap();
    send(first_run.as_mut(), &records).await;
    first_run.flush();
    for delivery in deliveries(first_run.as_mut(), records.len()).await {
        assert!(
            matches!(delivery.result, Err(ClientError::RestartTask(_))),
            "none may be skipped: {delivery:?}"
        );
    }
    drop(first_run);
    let mut second_run = clients.producer(&owner).await.unwrap();
    assert_eq!(refused_of(second_run.as_mut(), &records).await, [7]);
}

/// Waits until the worker's producers report exactly these client ids.
async fn has_client_ids(clients: &RdKafkaClients, expected: &[&str]) {
    let are_reported = || async {
        let all = clients.statistics();
        let mut ids: Vec<&str> = all.iter().map(|client| &*client.client_id).collect();
        ids.sort_unstable();
        ids == expected
    };
    wait_until("the client ids", DEADLINE, are_reported)
        .await
        .unwrap();
}

/// Sends 100 records of 1 kB.
async fn flood(producer: &mut dyn RecordProducer, topic: &Topic, from: u64) {
    let mut records = numbered(topic, from..from + 100);
    for record in &mut records {
        record.value = Some(Bytes::from(format!("{:0>1000}", record.token)));
    }
    send(producer, &records).await;
}

#[tokio::test]
async fn busy_task_moves_off_a_throttled_shared_producer_without_reordering() {
    let services = Services::private(&[Service::Kafka]).await.unwrap();
    let kafka = services.kafka_bootstrap();
    let (loud, calm) = (topic(kafka, "loud", 1).await, topic(kafka, "calm", 1).await);
    let quota = "ConfigCommand --alter --add-config producer_byte_rate=100000";
    tool(
        &services,
        &format!("{quota} --entity-type clients --entity-name connector-producer"),
    )
    .await;
    let clients = clients(kafka, &[]);
    let mut quiet = clients.producer(&owner("quiet", &[])).await.unwrap();
    let mut busy = clients.producer(&owner("busy", &[])).await.unwrap();
    assert_eq!(clients.producer_count(), 1);

    let mut sent = 0;
    while clients.producer_count() == 1 {
        assert!(sent < 20_000, "the task stays with the throttled producer");
        flood(busy.as_mut(), &loud, sent).await;
        sent += 100;
    }
    let count = usize::try_from(sent).unwrap();
    for delivery in deliveries(busy.as_mut(), count).await {
        delivery.result.unwrap();
    }
    assert!(read_all(kafka, &loud, count).await.into_iter().eq(0..sent));
    deliver(quiet.as_mut(), &numbered(&calm, 0..10)).await;
    has_client_ids(&clients, &["connector-producer", "connector-producer-busy-0"]).await;

    drop(busy);
    let _restarted = clients.producer(&owner("busy", &[])).await.unwrap();
    assert_eq!(
        clients.producer_count(),
        2,
        "it does not return to the shared producer"
    );
}

#[tokio::test]
async fn unshared_producer_defaults_to_the_kafka_connect_client_id() {
    let broker = MockBroker::start().unwrap();
    let clients = clients(
        &broker.bootstrap_servers(),
        &[("task.producer.sharing.enable", "false")],
    );
    let _unnamed = clients.producer(&owner("a", &[])).await.unwrap();
    let _named = clients
        .producer(&owner("b", &[("client.id", "mine")]))
        .await
        .unwrap();
    has_client_ids(&clients, &["connector-producer-a-0", "mine"]).await;
}

/// Uses the mock cluster, because brokers since 2.8 cannot be made to return this error.
#[tokio::test]
async fn denied_producer_id_error_names_the_acl_and_the_setting() {
    let (broker, topic) = (MockBroker::start().unwrap(), unique("old"));
    broker.create_topic(&topic, 1).unwrap();
    let denied = RDKafkaRespErr::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED;
    broker
        .cluster()
        .request_errors(RDKafkaApiKey::InitProducerId, &[denied; 10]);
    let (servers, records) = (broker.bootstrap_servers(), numbered(&topic, 0..1));
    let mut producer = clients(&servers, &[]).producer(&owner("old", &[])).await.unwrap();
    let error = match producer.send(&records).await {
        Ok(_) => deliveries(producer.as_mut(), 1)
            .await
            .remove(0)
            .result
            .unwrap_err(),
        Err(error) => error,
    };
    let ClientError::Fatal(text) = error else {
        panic!("unexpected {error:?}")
    };
    assert!(
        text.contains("IDEMPOTENT_WRITE") && text.contains("producer.enable.idempotence=false"),
        "{text}"
    );

    let tasks = clients(&servers, &[("producer.enable.idempotence", "false")]);
    let workers_own = tasks.worker_clients().unwrap();
    for clients in [&tasks as &dyn KafkaClients, &*workers_own] {
        let mut producer = clients.producer(&owner("old", &[])).await.unwrap();
        deliver(producer.as_mut(), &records).await;
    }
}
