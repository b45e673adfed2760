//! Tests the topics in which source tasks keep their own state.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::topic_log::{TopicLog, TopicLogSettings, TopicLogs};
use towpath_connect::{ConnectorError, ErrorKind, Result};
use towpath_runtime::topic_logs::TaskTopicLogs;

use crate::support::{clients, create, create_with, delete, kafka, map, numbered, topic, unique, write};

/// Opens a log on a worker whose own settings would make every client fail.
async fn open(bootstrap: &str, topic: &str, consumer: &[(&str, &str)]) -> Result<Box<dyn TopicLog>> {
    let unusable =
        ["", "producer.", "consumer.", "admin."].map(|prefix| format!("{prefix}security.protocol"));
    let worker = clients(
        bootstrap,
        &unusable.each_ref().map(|key| (key.as_str(), "SASL_SSL")),
    );
    let brokers = [("bootstrap.servers", bootstrap)];
    let settings = TopicLogSettings {
        topic: topic.to_owned(),
        producer: map(&brokers),
        consumer: map(&[&brokers, consumer].concat()),
    };
    let logs = TaskTopicLogs::new(Arc::new(worker), "logs".into(), 0);
    logs.open(&settings).await
}

async fn read(log: &mut dyn TopicLog) -> Vec<Bytes> {
    let mut values = Vec::new();
    let mut take = |value| {
        values.push(value);
        Ok(())
    };
    log.read(&mut take).await.unwrap();
    values
}

#[tokio::test]
async fn topic_log_round_trips_values_without_inheriting_worker_settings() {
    let (bootstrap, topic) = (kafka().await, unique("log"));
    let mut log = open(&bootstrap, &topic, &[]).await.unwrap();
    assert!(read(&mut *log).await.is_empty());
    assert!(log.create().await.unwrap(), "reading must not create the topic");
    assert!(!log.create().await.unwrap());
    assert!(read(&mut *log).await.is_empty());
    let admin = clients(&bootstrap, &[]).admin(&map(&[])).unwrap();
    assert_eq!(admin.topics().await.unwrap()[&*topic], 1);

    let values: Vec<Bytes> = (0..3001).map(|number| format!("{number:01000}").into()).collect();
    log.append(values[..3000].to_vec()).await.unwrap();
    log.append(values[3000..].to_vec()).await.unwrap();
    let mut log = open(&bootstrap, &topic, &[]).await.unwrap();
    let error = log.read(&mut |_| Err(ConnectorError::data("enough"))).await;
    assert_eq!(error.unwrap_err().message(), "enough");
    assert!(read(&mut *log).await == values);
}

#[tokio::test]
async fn topic_log_without_settings_uses_the_login_of_the_connectors_producer() {
    let bootstrap = kafka().await;
    let unusable = [
        "producer.security.protocol",
        "consumer.security.protocol",
        "admin.ssl.protocol",
        "admin.request.timeout.ms",
    ]
    .map(|key| (key, "none"));
    let logs = || TaskTopicLogs::new(Arc::new(clients(&bootstrap, &unusable)), "logs".into(), 0);
    let settings = TopicLogSettings {
        topic: unique("default-log").to_string(),
        producer: map(&[]),
        consumer: map(&[]),
    };
    let error = logs().open(&settings).await.err().unwrap();
    assert!(
        error.message().contains("`producer.security.protocol`"),
        "{error}"
    );

    let logs = logs().with_overrides(&map(&[
        ("producer.override.security.protocol", "PLAINTEXT"),
        ("producer.override.linger.ms", "1"),
        ("admin.override.security.protocol", "none"),
    ]));
    let mut log = logs.open(&settings).await.unwrap();
    assert!(log.create().await.unwrap());
    log.append(vec!["a".into()]).await.unwrap();
    assert_eq!(read(&mut *log).await, ["a"]);
}

#[tokio::test]
async fn an_invalid_setting_and_a_compacted_topic_are_permanent_errors() {
    let (bootstrap, topic) = (kafka().await, unique("compacted-log"));
    let invalid = open(&bootstrap, &topic, &[("security.protocol", "none")]).await;
    let error = invalid.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(
        error.message().contains("`consumer.security.protocol`"),
        "{error}"
    );

    create_with(&bootstrap, &topic, 1, &[("cleanup.policy", "compact")]).await;
    let mut log = open(&bootstrap, &topic, &[]).await.unwrap();
    let error = log.append(vec!["a".into()]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::External);
    assert!(error.message().contains("`cleanup.policy=delete`"), "{error}");
}

#[tokio::test]
async fn inbox_reads_a_recreated_topic_from_its_start_also_after_a_restart() {
    let kafka = kafka().await;
    let topic = topic(&kafka, "inbox", 1).await;
    write(&kafka, &numbered(&topic, 0..2)).await;
    let logs = TaskTopicLogs::new(Arc::new(clients(&kafka, &[])), "logs".into(), 0);
    let settings = map(&[("bootstrap.servers", &kafka), ("group.id", &topic)]);
    let mut running = logs.open_inbox(&topic, &settings).await.unwrap();
    assert!(running.read(Some(2)).await.unwrap().unwrap().records.is_empty());
    let mut restarted = logs.open_inbox(&topic, &settings).await.unwrap();
    restarted.restore_topic_id(running.topic_id().unwrap());
    let mut mirrored = logs.open_inbox(&topic, &settings).await.unwrap();
    mirrored.restore_topic_id("0a/another-cluster".to_owned());
    assert!(mirrored.read(Some(2)).await.unwrap().unwrap().records.is_empty());

    delete(&kafka, &topic).await;
    create(&kafka, &topic, 1).await;
    write(&kafka, &numbered(&topic, 0..3)).await;

    for mut inbox in [running, restarted, mirrored] {
        assert_eq!(inbox.read(Some(2)).await.unwrap().unwrap().records.len(), 3);
        assert!(inbox.read(Some(3)).await.unwrap().unwrap().records.is_empty());
    }
}
