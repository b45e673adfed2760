//! Of ten thousand records, some fail in the converter, some in a transform and some in the sink. Exactly those must
//! end up in the dead letter topic and all others must arrive, even if the worker is killed along the way.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::news_database::{Index, merge, search};
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
const RECORDS: usize = 10_000;
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

pub(crate) fn tolerant(dead_letters: &str) -> Value {
    json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": dead_letters,
        "errors.deadletterqueue.topic.replication.factor": "1",
        "errors.deadletterqueue.context.headers.enable": "true",
    })
}

/// Returns an input line and whether it is valid. In every hundred lines, one is malformed JSON, one has a non-numeric
/// value that the transform rejects, and one has a non-numeric value that the search engine rejects.
fn line(number: usize) -> (String, bool) {
    match number % 100 {
        7 => (format!("{{broken {number}"), false),
        23 => (format!(r#"{{"n":{number},"count":"x"}}"#), false),
        61 => (format!(r#"{{"n":"no number {number}","count":"1"}}"#), false),
        _ => (format!(r#"{{"n":{number},"count":"1"}}"#), true),
    }
}

pub(crate) async fn records(services: &Services, topic: &str) -> Vec<String> {
    services.topics().values(topic).await.unwrap()
}

/// The sink's committed offset, or 0 while the only worker is down and the offset cannot be read.
async fn committed(cluster: &Cluster, sink: &str) -> u64 {
    let path = format!("/connectors/{sink}/offsets");
    let (_, offsets) = cluster.rest.call(reqwest::Method::GET, &path, None).await;
    offsets["offsets"][0]["offset"]["kafka_offset"]
        .as_u64()
        .unwrap_or(0)
}

async fn a_sink_keeps_bad_records(name: &str, kills: u64) {
    let services = Services::require(&[Service::Kafka, Service::OpenSearch])
        .await
        .unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let topic = unique_name(name);
    let (mut text, mut bad) = (String::new(), BTreeSet::new());
    for number in 0..RECORDS {
        let (line, is_good) = line(number);
        writeln!(text, "{line}").unwrap();
        if !is_good {
            bad.insert(line);
        }
    }
    let input = cluster.file("in.txt");
    std::fs::write(&input, text).unwrap();
    let source = json!({
        "connector.class": "FileStreamSource", "tasks.max": "1", "file": input, "topic": topic,
        "key.converter": STRING, "value.converter": STRING,
    });
    cluster.rest.create(&unique_name("lines"), source).await;

    let dead_letters = format!("{topic}-dead");
    let mut config = search(&services, &json!({ "topics": topic }));
    merge(&mut config, tolerant(&dead_letters));
    merge(
        &mut config,
        json!({
            "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false",
            "schema.ignore": "true", "behavior.on.malformed.documents": "warn",
            "transforms": "cast", "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
            "transforms.cast.spec": "count:int32",
        }),
    );
    let sink = unique_name(&format!("{name}-sink"));
    cluster.rest.create(&sink, config).await;
    let all = u64::try_from(RECORDS).unwrap();
    for kill in 1..=kills {
        let is_on_its_way = || async { committed(&cluster, &sink).await >= all * kill / (kills + 2) };
        wait_until("the sink to make progress", TIMEOUT, is_on_its_way)
            .await
            .unwrap();
        cluster.kill_worker(0).await;
    }
    wait_until_eq("the last offset", TIMEOUT, all, || committed(&cluster, &sink))
        .await
        .unwrap();

    let index = Index::new(&services, &topic);
    let good = u64::try_from(RECORDS - bad.len()).unwrap();
    assert_eq!(index.count().await, good, "all good ones arrive");
    let letters = records(&services, &dead_letters).await;
    let distinct: BTreeSet<String> = letters.iter().cloned().collect();
    assert_eq!(distinct, bad, "just the bad ones, as they were read");
    if kills == 0 {
        assert_eq!(letters.len(), bad.len(), "each once");
        let known = cluster.rest.get(&format!("/connectors/{sink}/diagnostics")).await;
        // The first unit is the connector instance.
        let task = &known["units"][1];
        assert_eq!(task["record_error_count"], bad.len(), "{known}");
        assert_eq!(task["record_errors"].as_array().unwrap().len(), 100);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_writes_each_bad_record_to_the_dlq_once() {
    a_sink_keeps_bad_records("dead-sink", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_sink_writes_all_and_only_bad_records_to_the_dlq() {
    a_sink_keeps_bad_records("dead-sink-killed", 2).await;
}

/// Runs a source over numeric lines, of which one in a hundred is not a number. Returns the dead letters.
async fn a_source_keeps_bad_records(cluster: &mut Cluster, services: &Services, kills: usize) -> Vec<String> {
    let topic = unique_name(&format!("dead-source-{kills}"));
    let is_bad = |number: &usize| number % 100 == 7;
    let text: String = (0..RECORDS)
        .map(|number| {
            if is_bad(&number) {
                format!("x{number}\n")
            } else {
                format!("{number}\n")
            }
        })
        .collect();
    let input = cluster.file("numbers.txt");
    std::fs::write(&input, &text).unwrap();
    let dead_letters = format!("{topic}-dead");
    let mut config = json!({
        "connector.class": "FileStreamSource", "tasks.max": "1", "file": input, "topic": topic, "batch.size": "50",
        "key.converter": STRING, "value.converter": STRING,
        "transforms": "cast", "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
        "transforms.cast.spec": "int32",
    });
    merge(&mut config, tolerant(&dead_letters));
    cluster.rest.create(&topic, config).await;
    let position = async |cluster: &Cluster| {
        let offsets = cluster.rest.get(&format!("/connectors/{topic}/offsets")).await;
        let position = offsets["offsets"][0]["offset"]["position"].as_u64();
        usize::try_from(position.unwrap_or(0)).unwrap()
    };
    for kill in 1..=kills {
        let is_on_its_way = || async { position(cluster).await >= text.len() * kill / (kills + 2) };
        wait_until("the source to make progress", TIMEOUT, is_on_its_way)
            .await
            .unwrap();
        cluster.kill_worker(0).await;
    }
    wait_until_eq("the last offset", TIMEOUT, text.len(), || position(cluster))
        .await
        .unwrap();

    let good: BTreeSet<String> = records(services, &topic).await.into_iter().collect();
    let wanted = (0..RECORDS).filter(|number| !is_bad(number));
    assert_eq!(good, wanted.map(|number| number.to_string()).collect());
    let letters = records(services, &dead_letters).await;
    let distinct: BTreeSet<String> = letters.iter().cloned().collect();
    let wanted = (0..RECORDS).filter(is_bad);
    let wanted =
        wanted.map(|n| format!(r#"{{"schema":{{"type":"string","optional":false}},"payload":"x{n}"}}"#));
    assert_eq!(distinct, wanted.collect());
    letters
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_source_writes_all_and_only_bad_records_to_the_dlq() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    a_source_keeps_bad_records(&mut cluster, &services, 2).await;
    let letters = a_source_keeps_bad_records(&mut cluster, &services, 0).await;
    assert_eq!(letters.len(), RECORDS / 100, "each once");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_exactly_once_source_writes_each_bad_record_to_the_dlq_once() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let offsets = unique_name("dead-offsets");
    let mut cluster = Cluster::start_exactly_once(services.kafka_bootstrap(), &offsets).await;
    let letters = a_source_keeps_bad_records(&mut cluster, &services, 3).await;
    assert_eq!(letters.len(), RECORDS / 100, "each once");
}

#[tokio::test(flavor = "multi_thread")]
async fn source_without_error_tolerance_stops_writing_at_an_oversized_record() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (topic, input) = (unique_name("too-large"), cluster.file("lines.txt"));
    let mut lines: Vec<_> = (0..RECORDS).map(|number| number.to_string()).collect();
    lines[10] = "x".repeat(1_100_000);
    std::fs::write(&input, lines.join("\n")).unwrap();
    let config = json!({
        "connector.class": "FileStreamSource", "file": input, "topic": topic, "value.converter": STRING,
    });
    cluster.rest.create(&topic, config).await;

    let failed = Some(("RUNNING".to_owned(), vec!["FAILED".to_owned()]));
    wait_until_eq("the task to fail", TIMEOUT, failed, || {
        cluster.rest.states(&topic)
    })
    .await
    .unwrap();
    assert!(cluster.rest.traces(&topic).await.contains("max.request.size"));
    assert_eq!(records(&services, &topic).await, lines[..10]);
}
