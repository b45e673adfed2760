//! Java connectors, transforms and converters that run together, and the values that they pass to native ones.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, free_port, wait_until_eq};

use super::probe::{Probe, offset, wait_offset};
use super::{STRING, TIMEOUT, start_with, until};
use crate::cluster::{Cluster, exactly_once_lines};
use crate::news_database::merge;
use crate::sequence_load::{connector, unique_name};

const PACKING: &str = "towpath.tests.Parcel$Packing";

/// Creates a topic with these values and returns its name.
async fn topic_with(cluster: &Cluster, name: &str, values: &[&str]) -> String {
    let (topic, file) = (unique_name(name), cluster.file(&format!("{name}.txt")));
    std::fs::write(&file, values.join("\n") + "\n").unwrap();
    let source = connector("FileStreamSource", &file, ("topic", &topic));
    cluster.rest.create(&format!("{name}-feed"), source).await;
    topic
}

async fn expect_values(cluster: &Cluster, topic: &str, wanted: &[&str]) {
    let file = cluster.file(&format!("{topic}.out"));
    let sink = connector("FileStreamSink", &file, ("topics", topic));
    cluster.rest.create(&format!("{topic}-out"), sink).await;
    let written = || async { std::fs::read_to_string(&file).unwrap_or_default() };
    let arrived = wait_until_eq(topic, TIMEOUT, wanted.join("\n") + "\n", written).await;
    arrived.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

async fn expect_failure(cluster: &Cluster, name: &str, reason: &str) {
    let has_failed = || async {
        let states = cluster.rest.states(name).await;
        states.is_some_and(|(_, tasks)| tasks == ["FAILED"])
            && cluster.rest.traces(name).await.contains(reason)
    };
    until(cluster, reason, has_failed).await;
}

/// A chain in which `route` is a native transform and every other alias a `Stamp`.
fn stamps(probe: &Probe<'_>, aliases: &[&str], more: Value) -> Value {
    let mut config = json!({ "transforms": aliases.join(",") });
    for alias in aliases {
        let own = match *alias {
            "route" => json!({ "type": "RegexRouter", "regex": ".+", "replacement": "elsewhere" }),
            _ => json!({ "type": "towpath.tests.Stamp", "folder": probe.folder, "stamp": alias }),
        };
        for (key, value) in own.as_object().unwrap() {
            config[format!("transforms.{alias}.{key}")] = value.clone();
        }
    }
    merge(&mut config, more);
    config
}

fn tolerant(letters: &str, mut config: Value) -> Value {
    let errors = json!({
        "errors.tolerance": "all",
        "errors.retry.timeout": "-1",
        "errors.deadletterqueue.topic.name": letters,
        "errors.deadletterqueue.topic.replication.factor": "1",
        "errors.deadletterqueue.context.headers.enable": "true",
    });
    merge(&mut config, errors);
    config
}

fn events_after(probe: &Probe<'_>, prefix: &str) -> Vec<String> {
    let events = probe.events();
    let matching = events.iter().filter_map(|event| event.strip_prefix(prefix));
    matching.map(str::to_owned).collect()
}

/// Creates an `OddSource` and returns its name, which is also its topic.
async fn odd_source(cluster: &Cluster, name: &str, values: &str, more: Value) -> String {
    let name = unique_name(name);
    let mut config = json!({
        "connector.class": "towpath.tests.OddSource", "topic": name, "values": values, "value.converter": STRING,
    });
    merge(&mut config, more);
    cluster.rest.create(&name, config).await;
    name
}

#[tokio::test(flavor = "multi_thread")]
async fn java_sink_gets_converter_objects_and_errors_are_handled_per_record() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let values = ["one", "null", "checked", "drop", "flaky", "config", "where"];
    let topic = topic_with(&cluster, "java-staged", &values).await;
    let (sink, letters) = (
        Probe::new(&cluster, "java-staged-sink"),
        unique_name("java-staged-letters"),
    );
    let config = json!({
        "topics": topic, "value.converter": PACKING,
        "predicates": "gone", "predicates.gone.type": "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
        "transforms.a.predicate": "gone", "transforms.a.negate": "true", "transforms.never.predicate": "gone",
    });
    let config = stamps(&sink, &["route", "a", "never", "b"], config);
    sink.create_sink(tolerant(&letters, config)).await;
    wait_offset(&cluster, &sink.name, json!({ "kafka_offset": values.len() })).await;

    let routed = format!("<{topic} as elsewhere+a+b>");
    assert_eq!(events_after(&sink, "put "), ["<one+a+b>", "<flaky+a+b>", &routed]);
    assert_eq!(
        events_after(&sink, "a sees "),
        [
            "one", "null", "checked", "drop", "flaky", "flaky", "config", "where"
        ],
        "a record is retried before the next one"
    );
    assert_eq!(events_after(&sink, "b sees ").len(), 3);

    let reader = Probe::new(&cluster, "java-staged-reader");
    let config = json!({ "topics": letters, "header.converter": STRING, "errors.tolerance": "all" });
    reader.create_sink(stamps(&reader, &["r"], config)).await;
    wait_offset(&cluster, &reader.name, json!({ "kafka_offset": 3 })).await;
    for (value, header) in [
        ("null", "stage=TRANSFORMATION"),
        ("null", "class.name=towpath.tests.Stamp"),
        ("null", "exception.class.name=java.lang.NullPointerException"),
        ("null", "exception.message=no such thing"),
        ("checked", "exception.class.name=java.io.IOException"),
        ("config", "offset=5"),
    ] {
        let event = format!("{value} has __connect.errors.{header}");
        assert_eq!(reader.count(&event), 1, "{event}: {:?}", reader.events());
    }
    assert_eq!(events_after(&reader, "\tat towpath.tests.Stamp.apply").len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn converter_outage_skips_no_record_and_the_task_recovers() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let topic = topic_with(&cluster, "java-outage", &["one", "bad", "two"]).await;
    let service = cluster.file("service");
    let output = cluster.file("outage.out");
    let mut sink = connector("FileStreamSink", &output, ("topics", &topic));
    let converter = json!({
        "value.converter": "towpath.tests.RemoteConverter", "value.converter.service": service,
        "errors.tolerance": "all",
    });
    merge(&mut sink, converter);

    cluster.rest.create(&topic, sink).await;
    expect_failure(&cluster, &topic, "the converter's service is unavailable").await;

    std::fs::write(service, "").unwrap();
    let written = || async { std::fs::read_to_string(&output).unwrap_or_default() };
    wait_until_eq("the good records", TIMEOUT, "one\ntwo\n".to_owned(), written)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn plugin_setup_error_fails_the_task_without_committing_offsets() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let topic = topic_with(&cluster, "java-broken", &["missing", "two"]).await;
    let letters = unique_name("java-broken-letters");

    let lacking = Probe::new(&cluster, "java-lacking");
    let config = stamps(&lacking, &["a"], json!({ "topics": topic }));
    lacking.create_sink(tolerant(&letters, config)).await;
    let native = unique_name("java-to-native");
    let mut config = connector("FileStreamSink", &cluster.file("native"), ("topics", &topic));
    config["value.converter"] = json!(PACKING);
    cluster.rest.create(&native, tolerant(&letters, config)).await;
    let unstartable = Probe::new(&cluster, "java-unstartable");
    unstartable.set("fail-start", 1);
    unstartable.create_sink(json!({ "topics": topic })).await;

    for (name, reason) in [
        (&lacking.name, "NoClassDefFoundError: com/example/Library"),
        (&native, "a value of class towpath.tests.Parcel"),
        (&unstartable.name, "java.io.IOException: the key file is missing"),
    ] {
        expect_failure(&cluster, name, reason).await;
        let committed = offset(&cluster, name).await;
        assert_eq!(committed["kafka_offset"].as_i64().unwrap_or(0), 0, "{name}");
    }
    assert_eq!(lacking.count("a sees two"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_deeply_nested_record_fails_a_native_sink_or_goes_to_the_dlq() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let topic = topic_with(&cluster, "java-deep", &["nested-100", "nested-101", "nested-1"]).await;
    let probe = Probe::new(&cluster, "java-deep-stamp");
    let sink = |file: &str| {
        let config = connector("FileStreamSink", &cluster.file(file), ("topics", &topic));
        stamps(&probe, &["a"], config)
    };
    let [strict, skipping, letters] =
        ["java-deep-strict", "java-deep-skipping", "java-deep-letters"].map(unique_name);
    cluster.rest.create(&strict, sink("strict")).await;
    cluster
        .rest
        .create(&skipping, tolerant(&letters, sink("skipping")))
        .await;

    expect_failure(&cluster, &strict, "nested more than 100 deep").await;
    wait_offset(&cluster, &skipping, json!({ "kafka_offset": 3 })).await;
    let written = std::fs::read_to_string(cluster.file("skipping")).unwrap();
    assert_eq!(written, format!("{}a{}\n[a]\n", "[".repeat(100), "]".repeat(100)));
    expect_values(&cluster, &letters, &["nested-101"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_transform_sees_map_entries_in_json_converter_order() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let topic = topic_with(&cluster, "java-order", &[r#"{"z":1,"b":2,"aa":3}"#]).await;
    let sink = Probe::new(&cluster, "java-order-sink");
    let config = json!({
        "topics": topic, "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
    });
    sink.create_sink(stamps(&sink, &["a"], config)).await;
    sink.wait_for("put <{aa=3, b=2, z=1}+a>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_source_values_are_serialized_as_in_kafka_connect() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let values = "first,uuid,timestamp,no-record,json,bad-default,unnamed-field,libraries,last";
    let printed = odd_source(&cluster, "java-printed", values, json!({})).await;
    let config = json!({
        "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false",
        "errors.tolerance": "all",
    });
    let values = "unflipped,uuid,tree,growing;growing";
    let as_json = odd_source(&cluster, "java-json", values, config).await;

    let (uuid, time) = (
        "00000000-0000-0000-0000-000000000001",
        "2024-01-02 03:04:05.123456",
    );
    let (json, usage) = (r#"{"a":1}"#, "usage: odd [-h] 2A");
    let wanted = ["first", uuid, time, json, "7", "Struct{=1}", usage, "last"];
    expect_values(&cluster, &printed, &wanted).await;
    // `last` in Base64.
    wait_offset(&cluster, &printed, json!({ "name": "bGFzdA==", "share": 0.1 })).await;
    assert!(cluster.logs().contains("logged through Log4j"));
    let tree = r#"{"name":"a","child":{"name":"b","child":null}}"#;
    let wanted = [r#""QUJDRA==""#, tree, r#"{"f0":1}"#, r#"{"f0":null,"f1":1}"#];
    expect_values(&cluster, &as_json, &wanted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_java_and_native_transforms_keep_order_and_can_set_the_topic() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let probe = Probe::new(&cluster, "java-mixed");
    let config = json!({
        "transforms": "a,hoist,b", "transforms.a.topic": probe.name,
        "transforms.a.predicate": "o", "transforms.a.negate": "true",
        "transforms.hoist.type": "org.apache.kafka.connect.transforms.HoistField$Value",
        "transforms.hoist.field": "line", "transforms.hoist.predicate": "o",
        "predicates": "o", "predicates.o.type": "towpath.tests.StartsWithO",
    });
    let config = stamps(&probe, &["a", "b"], config);
    odd_source(&cluster, "java-mixed", "one,no-topic,other", config).await;
    let wanted = ["<Struct{line=one}+b>", "<no-topic+a+b>", "<Struct{line=other}+b>"];
    expect_values(&cluster, &probe.name, &wanted).await;
    assert_eq!(
        events_after(&probe, "b sees "),
        ["Struct{line=one}", "no-topic+a", "Struct{line=other}"],
        "a record that stayed in the JVM does not overtake the others"
    );
}

async fn a_source_runs_with_its_stages(cluster: &Cluster, name: &str) {
    let probe = Probe::new(cluster, name);
    let letters = unique_name(&format!("{name}-letters"));
    let config = stamps(
        &probe,
        &["a", "b"],
        json!({ "value.converter": PACKING, "java.host": "own" }),
    );
    let values = "parcel,null,flaky,drop;map,old-key;other-partition";
    let topic = odd_source(cluster, name, values, tolerant(&letters, config)).await;
    let wanted = [
        "packed own+a+b",
        "packed flaky+a+b",
        "packed {b=2, a=1}+a+b",
        "packed old-key+a+b",
        "packed other-partition+a+b",
    ];
    expect_values(cluster, &topic, &wanted).await;
    let polled = r#"{"schema":{"type":"string","optional":false},"payload":"null"}"#;
    expect_values(cluster, &letters, &[polled]).await;

    // A restart from the offset of a key change's delete would lose the new row.
    let path = format!("/connectors/{topic}/offsets");
    let has_both = || async { !cluster.rest.get(&path).await["offsets"][1].is_null() };
    until(cluster, "the offsets of both source partitions", has_both).await;
    let offsets = cluster.rest.get(&path).await.to_string();
    // `map` in Base64.
    assert!(offsets.contains(r#""bWFw""#), "{offsets}");
}

#[tokio::test(flavor = "multi_thread")]
async fn source_and_its_stages_run_in_a_dedicated_jvm_without_a_jmx_port_conflict() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (jmx, port) = ("-Dcom.sun.management.jmxremote", free_port().unwrap());
    let lines = format!(
        "java.options=-Xmx256m -XX:TieredStopAtLevel=1 {jmx}.port={port} {jmx}.host=127.0.0.1 {jmx}.ssl=false \
         {jmx}.authenticate=false\n"
    );
    let cluster = start_with(&services, &["picky"], &lines).await;
    a_source_runs_with_its_stages(&cluster, "java-together").await;
    // Validation has started the shared JVM.
    std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    drop(cluster);

    let lines = exactly_once_lines("enabled", &unique_name("java-together-offsets"));
    let cluster = start_with(&services, &["picky"], &lines).await;
    a_source_runs_with_its_stages(&cluster, "java-together-eos").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_sink_honors_retry_backoff_and_commits_early_to_limit_memory() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "offset.flush.interval.ms=3600000\n").await;
    let topic = topic_with(&cluster, "java-paused", &["schema"]).await;
    let busy = Probe::new(&cluster, "java-busy");
    busy.set("busy-ms", 3000);
    busy.create_sink(stamps(&busy, &["a"], json!({ "topics": topic })))
        .await;
    busy.wait_for("open").await;
    // Any attempt that is counted after `attempts` began after `before`.
    let (before, attempts) = (Instant::now(), busy.count("busy"));
    busy.wait_times("busy", attempts + 2).await;
    assert!(before.elapsed() >= Duration::from_secs(3));
    busy.set("busy-ms", 0);
    busy.wait_for("put <constant=true+a>").await;

    let large = "x".repeat(512 << 10);
    let topic = topic_with(&cluster, "java-large", &vec![&*large; 140]).await;
    let sink = Probe::new(&cluster, "java-keeping");
    let config = stamps(&sink, &["a"], json!({ "topics": topic }));
    sink.create_sink(tolerant(&unique_name("java-large-letters"), config))
        .await;
    let has_committed = || async { offset(&cluster, &sink.name).await["kafka_offset"].as_i64() > Some(0) };
    until(&cluster, "a commit before the interval is over", has_committed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_values_and_struct_defaults_survive_the_java_stages() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start_with(&services, &["picky"], "").await;
    let probe = Probe::new(&cluster, "java-reused");
    // The retry of `flaky` gives an early poll the time to change the value after it.
    let config = stamps(&probe, &["a"], json!({ "errors.retry.timeout": "-1" }));
    let topic = odd_source(&cluster, "java-reused", "flaky,reused;reused", config).await;
    expect_values(&cluster, &topic, &["<flaky+a>", "<x+a>", "<xx+a>"]).await;

    let item = json!({"type": "struct", "fields": [{"field": "x", "type": "int32"}]});
    let list = json!({"field": "a", "type": "array", "items": item, "default": [{"x": 1}]});
    let record = json!({"schema": {"type": "struct", "fields": [list]}, "payload": {"a": [{"x": 2}]}});
    let topic = topic_with(&cluster, "java-default", &[&record.to_string()]).await;
    let file = cluster.file("default.out");
    let mut config = connector("FileStreamSink", &file, ("topics", &topic));
    let passing = json!({
        "value.converter": "JsonConverter", "predicates": "o", "predicates.o.type": "towpath.tests.StartsWithO",
        "transforms.never.predicate": "o",
    });
    merge(&mut config, stamps(&probe, &["never"], passing));
    cluster.rest.create(&topic, config).await;
    let written = || async { std::fs::read_to_string(&file).unwrap_or_default() };
    let arrived = wait_until_eq(&topic, TIMEOUT, "Struct{a=[Struct{x=2}]}\n".to_owned(), written).await;
    arrived.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}
