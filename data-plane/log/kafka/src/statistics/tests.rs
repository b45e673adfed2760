//! Tests that the statistics of real clients are parsed, and have the same meaning as in Kafka's Java clients.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use towpath_kafka_api::{Count, RoleStatistics, Summary};
use towpath_librdkafka::{BatchConsumer, BatchProducer, GroupEvent, MockBroker, ReadLimits, RecordRef};

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

fn owner() -> ClientOwner {
    ClientOwner {
        connector: "orders".into(),
        task: 3,
        overrides: towpath_connect::ConfigMap::new(),
    }
}

fn settings(pairs: &[(&str, &str)]) -> Settings {
    let mut settings = Settings::default();
    pairs.iter().for_each(|(key, value)| settings.set(key, *value));
    settings
}

/// Waits until the client reports statistics that satisfy `is_it`, calling `attend` to poll it.
async fn wait_for_stats(
    stats: &ClientStats,
    mut attend: impl FnMut(),
    is_it: impl Fn(&ClientStatistics) -> bool,
) -> Arc<ClientStatistics> {
    let end = Instant::now() + DEADLINE;
    loop {
        attend();
        if let Some(latest) = stats.latest().filter(|latest| is_it(latest)) {
            return latest;
        }
        assert!(Instant::now() < end, "{:?}", stats.latest());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn settings_of_a_sink(servers: &str) -> Settings {
    settings(&[
        ("bootstrap.servers", servers),
        ("client.id", "connector-consumer-orders-3"),
        ("group.id", "connect-orders"),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
    ])
}

#[tokio::test]
async fn client_statistics_report_produced_records_and_consumer_lag() {
    let broker = MockBroker::start().unwrap();
    broker.create_topic("in", 1).unwrap();
    let statistics = Statistics::default();
    let servers = broker.bootstrap_servers();
    // A name that breaks librdkafka's JSON.
    let mut written = settings(&[("bootstrap.servers", &servers), ("client.id", "a\"b")]);
    let about_producer = statistics.register(&mut written, None);
    written.set("statistics.interval.ms", "100");
    let buffer = crate::config::LocalSettings::default().buffer_memory;
    let producer = BatchProducer::new(&written.to_client_config(), buffer).unwrap();
    let producer = producer.with_listener(Arc::clone(&about_producer) as _);
    let mut lane = producer.lane().unwrap();
    let topic: Arc<str> = "in".into();
    producer.partition_count(&topic, DEADLINE).await.unwrap();
    let mut send = |records: u64| {
        let tokens: Vec<u64> = (0..records).collect();
        let view = |token: &u64| RecordRef {
            topic: &topic,
            partition: Some(0),
            key: None,
            value: Some(towpath_librdkafka::Payload::Borrowed(b"0123456789")),
            timestamp: None,
            headers: None,
            token: *token,
        };
        assert_eq!(lane.try_send(&tokens, view).unwrap().count, tokens.len());
    };
    send(20);
    let has_moved = |stats: &ClientStatistics| stats.topics.iter().any(|topic| topic.records.total >= 20.0);
    let latest = wait_for_stats(&about_producer, || producer.listen(), has_moved).await;
    assert_eq!((&*latest.client_id, &latest.task), ("a\"b", &None));
    assert!((latest.topics[0].bytes.total - 200.0).abs() < 0.5, "{latest:?}");
    assert!(
        latest.connections >= 1.0 && latest.traffic.bytes_sent.total > 200.0,
        "{latest:?}"
    );
    assert_eq!(latest.lag(), None);
    assert!(matches!(&latest.role, RoleStatistics::Producer(own) if own.buffer_bytes > 33e6));

    let mut read = settings_of_a_sink(&servers);
    let about_consumer = statistics.register(&mut read, Some(&owner()));
    read.set("statistics.interval.ms", "100");
    let consumer = BatchConsumer::new(&read.to_client_config()).unwrap();
    let mut consumer = consumer.with_listener(Arc::clone(&about_consumer) as _);
    consumer.subscribe(["in"]).unwrap();
    let mut records = 0;
    let attend = || {
        if let Some(GroupEvent::Assigned(_)) = consumer.poll_event() {
            consumer.take_over(&[]).unwrap();
        }
        records += consumer.read(ReadLimits::records(20), drop);
    };
    let has_all = |stats: &ClientStatistics| has_moved(stats) && stats.lag() == Some(0);
    let latest = wait_for_stats(&about_consumer, attend, has_all).await;
    assert_eq!(latest.task, Some(("orders".into(), 3)));
    assert_eq!((records, latest.topics[0].partitions[0].lead), (20, Some(20)));

    // These records are prefetched but not consumed.
    send(5);
    let latest = wait_for_stats(
        &about_consumer,
        || drop(consumer.poll_event()),
        |stats| stats.lag() == Some(5),
    )
    .await;
    let RoleStatistics::Consumer(role) = latest.role else {
        panic!("{latest:?}");
    };
    assert!((role.assigned_partitions - 1.0).abs() < 0.5, "{role:?}");
    assert_eq!(statistics.all().len(), 2);
    drop(about_producer);
    drop((producer, lane));
    drop(about_consumer);
    drop(consumer);
}

fn window(sum: u32, count: u32, max: u32) -> Value {
    json!({ "sum": sum, "cnt": count, "max": max, "p99": 1 })
}

/// Returns the statistics JSON of a consumer that has run for `seconds`.
fn consumer(seconds: u32, requests: u32) -> String {
    let broker = |name: &str, id: i32, source: &str, state: &str| {
        json!({
            "nodeid": id, "nodename": name, "source": source, "state": state, "waitresp_cnt": 1,
            "tx": requests, "txbytes": requests * 100, "rx": requests, "rxbytes": requests * 10, "wakeups": 9, "disconnects": 1,
            "int_latency": window(0, 0, 0), "rtt": window(30_000, 3, 20_000), "throttle": window(60, 1, 60),
            "req": { "Fetch": if source == "learned" { requests } else { 0 }, "Heartbeat": 2 },
        })
    };
    let partition = |number: i32, state: &str, broker: i32| {
        json!({
            "partition": number, "broker": broker, "leader": 1, "fetch_state": state, "app_offset": -1001,
            "next_offset": 70, "lo_offset": 10, "hi_offset": 100, "ls_offset": 90,
            "txmsgs": 0, "txbytes": 0, "rxmsgs": 5, "rxbytes": 50,
        })
    };

    let text = json!({
        "ts": seconds * 1_000_000, "age": seconds * 1_000_000,
        "brokers": {
            "b:1/1": broker("b:1", 1, "learned", "UP"),
            "b:1/bootstrap": broker("b:1", -1, "configured", "DOWN"),
            "GroupCoordinator": broker("b:1", -1, "logical", "UP"),
        },
        "topics": { "t": {
            "metadata_age": 500, "batchsize": window(100, 2, 70), "batchcnt": window(10, 2, 7),
            "partitions": { "0": partition(0, "active", 2), "1": partition(1, "none", 1) },
        } },
        "cgrp": { "state": "up", "rebalance_age": 2_500, "rebalance_cnt": 1, "assignment_size": 1 },
    });

    // Move `ts` to the front, preceded only by a name, as in librdkafka's output.
    let rest = text.to_string();
    let (_, rest) = rest.split_once("\"ts\":").unwrap();
    format!("{{\"name\":\"x\"y\",\"ts\":{rest}")
}

#[test]
fn librdkafka_statistics_map_to_java_client_metrics() {
    let statistics = Statistics::default();
    let mut read = settings(&[("client.id", "c"), ("isolation.level", "read_committed")]);
    let stats = statistics.register(&mut read, Some(&owner()));
    assert_eq!(read.get("statistics.interval.ms"), Some("10000"));

    let partition = towpath_librdkafka::TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    stats.positions([(partition, 40)].into());
    stats.statistics(&consumer(10, 100), None);
    stats.statistics("no JSON", None);
    stats.statistics(&consumer(20, 150), None);

    let latest = stats.latest().unwrap();
    let mut ids: Vec<i32> = latest.nodes.iter().map(|node| node.id).collect();
    ids.sort_unstable();
    assert_eq!(ids, [-1, 1, 2_147_483_646]);

    let requests = Count {
        total: 450.0,
        recent: 150.0,
        per_second: 15.0,
    };
    assert_eq!(latest.traffic.requests, requests);
    let milliseconds = Summary {
        average: Some(10.0),
        max: Some(20.0),
    };
    assert_eq!(latest.traffic.latency, milliseconds);
    assert_eq!((latest.connections, latest.connections_opened.total), (2.0, 5.0));

    let partitions = &latest.topics[0].partitions;
    assert_eq!(partitions.len(), 1, "the other one is not assigned");
    let partition = partitions[0];
    assert_eq!((partition.lag, partition.previous_lag), (Some(50), Some(50)));
    assert_eq!((partition.lead, partition.read_replica), (Some(30), Some(2)));

    let RoleStatistics::Consumer(role) = latest.role else {
        panic!("{latest:?}");
    };
    assert_eq!((role.fetches.recent, role.rebalance_age), (50.0, Some(2.5)));
    // One of three responses was throttled.
    assert_eq!(role.throttle_time.average, Some(20.0));
}

#[test]
fn duplicate_client_id_gets_a_suffix_unless_it_is_the_same_task() {
    let statistics = Statistics::default();
    let client = |id: &str, owner: Option<&ClientOwner>| {
        statistics.register(&mut settings(&[("client.id", id)]), owner)
    };
    let clients = [
        client("shared", None),
        client("shared", None),
        client("own", Some(&owner())),
        // The same task after a restart.
        client("own", Some(&owner())),
    ];
    let names = clients.each_ref().map(|stats| &*stats.info.client_id);
    assert_eq!(names, ["shared", "shared-2", "own", "own"]);
}

#[test]
fn statistics_interval_grows_with_the_number_of_clients() {
    let of = [1, 500, 501, 1_500, 100_000].map(interval_ms);
    assert_eq!(of, [10_000, 10_000, 20_000, 30_000, 120_000]);
}
