//! Tests that a move to Towpath does not silently change the format of records.

use std::sync::atomic::{AtomicUsize, Ordering};

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::http::{Mock, reply_json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Process, Service, Services, wait_until, wait_until_eq};

use super::{Machine, TIMEOUT, lines, wait_lines};
use crate::news_database::merge;
use crate::programs::program;
use crate::sequence_load::unique_name;

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const AVRO: &str = "io.confluent.connect.avro.AvroConverter";
const ENVELOPE: &str = r#"{"schema":{"type":"int32","optional":false},"payload":1}"#;
const NUMERIC_DECIMAL: &str = r#"{"schema":{"type":"bytes","optional":false,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"1"}},"payload":1.5}"#;
/// The Avro string `one` with schema ID 1.
const AVRO_STRING: &str = "\0\0\0\0\x01\x06one";

/// Creates a machine whose default value converter is `JsonConverter`, unless `settings` overrides that.
fn machine(services: &Services, name: &str, settings: &str) -> Machine {
    let machine = Machine::new(services.kafka_bootstrap(), &unique_name(name));
    let file = machine.folder.path().join("worker.properties");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(
        file,
        format!("{text}plugin.discovery=service_load\nvalue.converter={JSON}\n{settings}\n"),
    )
    .unwrap();
    machine
}

async fn migrate(old: &Machine, new: &Machine, arguments: &[&str], code: i32) -> String {
    let mut command = program("kcctl");
    command
        .current_dir(old.folder.path())
        .arg("migrate")
        .args(arguments);
    command.args(["--connect", &old.rest.base, "--cluster", &new.rest.base]);
    let log = old.folder.path().join(format!("kcctl {}", arguments.join(" ")));
    let mut kcctl = Process::spawn(command, log).unwrap();
    let status = kcctl.wait(TIMEOUT).await.unwrap();
    let output = kcctl.output().unwrap();
    assert_eq!(status.code(), Some(code), "{output}");
    output
}

/// Writes the values to a new topic, and returns the findings of a sample as `KIND: MESSAGE` lines.
async fn sample(services: &Services, machine: &Machine, class: &str, more: Value, values: &[&str]) -> String {
    let topic = unique_name(&format!("sampled-{}", next_number()));
    let topics = Topics::new(services.kafka_bootstrap());
    topics.create(&topic, 1, "delete").await.unwrap();
    let records: Vec<_> = values
        .iter()
        .map(|&value| ("key".to_owned(), Some(value.to_owned())))
        .collect();
    topics.write(&topic, &records).await.unwrap();
    let mut config = json!({"name": "sampled", "connector.class": class, "towpath.sample.topics": topic});
    config[if class == "FileStreamSink" {
        "topics"
    } else {
        "topic"
    }] = json!(topic);
    merge(&mut config, more);
    let path = format!("/connector-plugins/{class}/config/validate?warnings=true");
    let (_, answer) = machine.rest.call(Method::PUT, &path, Some(&config)).await;
    assert_eq!(answer["error_count"], 0, "{answer}");
    let finding = |warning: &Value| {
        let kind = warning["key"].as_str()?.strip_prefix("towpath.sample.")?;
        Some(format!("{kind}: {}\n", warning["message"].as_str()?))
    };
    answer["warnings"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(finding)
        .collect()
}

fn next_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread")]
async fn format_change_by_worker_settings_stops_a_migration() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut old = machine(&services, "format-old", "");
    let mut new = machine(&services, "format-new", "value.converter.schemas.enable=false");
    tokio::join!(old.start_java(), new.start_towpath());
    let [topic, source, sink, explicit] =
        ["format", "format-source", "format-sink", "format-explicit"].map(unique_name);
    std::fs::write(old.folder.path().join("in.txt"), lines(5)).unwrap();
    old.rest
        .create(
            &source,
            old.config("FileStreamSource", "in.txt", ("topic", &topic)),
        )
        .await;
    old.rest
        .create(&sink, old.config("FileStreamSink", "out.txt", ("topics", &topic)))
        .await;
    let mut config = old.config("FileStreamSink", "explicit.txt", ("topics", &topic));
    config["value.converter"] = json!(JSON);
    old.rest.create(&explicit, config).await;
    for name in [&source, &sink, &explicit] {
        old.rest.wait_running(name, 1).await;
    }
    wait_lines(&old, &old.folder.path().join("out.txt"), 5).await;
    let is_tracked = || async {
        old.rest.get(&format!("/connectors/{source}/topics")).await[&source]["topics"][0] == topic
    };
    wait_until("the source's topic to be tracked", TIMEOUT, is_tracked)
        .await
        .unwrap();

    let plan = migrate(&old, &new, &["plan", "--verbose"], 1).await;
    for name in [&source, &sink] {
        let problem =
            format!("{name}: 5 of 5 sampled values of topic \"{topic}\" do not match `value.converter`");
        assert!(plan.contains(&problem), "{plan}");
    }
    assert_eq!(plan.matches("blocked by the record format").count(), 2, "{plan}");
    assert!(
        plan.contains(&format!("{explicit}: 5 sampled record(s) of 1 topic(s) match")),
        "{plan}"
    );
    let refused = migrate(&old, &new, &["run", &source], 1).await;
    assert!(refused.contains("`schemas.enable=false`"), "{refused}");
    assert_eq!(new.rest.get("/connectors").await, json!([]));

    migrate(
        &old,
        &new,
        &["run", &sink, "--accept-other-converter", "--watch=1ms"],
        0,
    )
    .await;
    let stored = new.rest.get(&format!("/connectors/{sink}/config")).await;
    assert_eq!(stored, old.rest.get(&format!("/connectors/{sink}/config")).await);
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn format_sample_tells_a_wrong_format_from_bad_records_and_outages() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut machine = machine(&services, "format-own", "");
    machine.start_towpath().await;
    let registry = Mock::start(|_| reply_json(503, "{}"));
    let avro = json!({
        "value.converter": AVRO, "value.converter.schema.registry.url": registry.url, "value.converter.max.retries": "0",
    });
    let mut custom = avro.clone();
    custom["value.converter.value.subject.name.strategy"] = json!("com.example.Strategy");
    for (more, values, expected) in [
        (json!({}), &[ENVELOPE, NUMERIC_DECIMAL][..], "checked: 2 sampled"),
        (
            json!({}),
            &[ENVELOPE, "text", ENVELOPE],
            "inconclusive: 1 of 3 sampled values",
        ),
        (json!({}), &[AVRO_STRING], "mismatch: 1 of 1 sampled values"),
        (
            json!({"key.converter": JSON}),
            &[ENVELOPE],
            "mismatch: 1 of 1 sampled keys",
        ),
        (
            json!({}),
            &[],
            "inconclusive: the record format was not checked: no records",
        ),
        // Apicurio 2 writes no prefix.
        (avro.clone(), &["\x06one"], "mismatch: 1 of 1 sampled values"),
        (
            avro.clone(),
            &[AVRO_STRING],
            "inconclusive: the record format was not checked: the values",
        ),
        (custom, &[], "mismatch: "),
    ] {
        let found = sample(&services, &machine, "FileStreamSink", more, values).await;
        assert!(
            found.starts_with(expected) && found.lines().count() == 1,
            "{values:?}: {found}"
        );
    }

    let mut sink = machine.config(
        "FileStreamSink",
        "out.txt",
        ("topics", &unique_name("format-json")),
    );
    let record = [("key".to_owned(), Some("{}".to_owned()))];
    let topics = Topics::new(services.kafka_bootstrap());
    topics
        .create(&unique_name("format-json"), 1, "delete")
        .await
        .unwrap();
    topics.write(&unique_name("format-json"), &record).await.unwrap();
    merge(&mut sink, avro);
    let name = unique_name("format-avro");
    machine.rest.create(&name, sink).await;
    let states = || machine.rest.states(&name);
    let failed = Some(("RUNNING".to_owned(), vec!["FAILED".to_owned()]));
    wait_until_eq("the task to fail", TIMEOUT, failed, states)
        .await
        .unwrap();
    let trace = machine.rest.traces(&name).await;
    assert!(
        trace.contains("Change `value.converter` or its settings"),
        "{trace}"
    );
    machine.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_sample_of_a_source_detects_what_the_default_converter_would_write_differently() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let registry = Mock::start(|request| match request.line() {
        line if line.contains("/schemas/ids/1") => reply_json(200, r#"{"schema": "\"string\""}"#),
        line if line.ends_with("/globalIds/1") => reply_json(200, r#""string""#),
        _ => reply_json(404, r#"{"error_code": 40401, "message": "Subject not found"}"#),
    });
    let avro = format!(
        "value.converter={AVRO}\nvalue.converter.schema.registry.url={}",
        registry.url
    );
    let in_header = format!("{avro}\nvalue.converter.value.schema.id.serializer=HeaderSchemaIdSerializer");
    let apicurio = format!(
        "value.converter=io.apicurio.registry.utils.converter.AvroConverter\n\
         value.converter.apicurio.registry.url={}/apis/registry/v2",
        registry.url
    );
    let in_prefix = format!("{apicurio}\nvalue.converter.apicurio.registry.headers.enabled=false");
    let long_id = "\0\0\0\0\0\0\0\0\x01\x06one";
    for (settings, same, different) in [
        ("", &[ENVELOPE][..], &[NUMERIC_DECIMAL][..]),
        (
            "value.converter=StringConverter",
            &["text", "{}"],
            &[ENVELOPE, AVRO_STRING],
        ),
        (
            "value.converter=StringConverter\nvalue.converter.converter.encoding=US-ASCII",
            &["text"],
            &["größe"],
        ),
        (avro.as_str(), &[AVRO_STRING], &[]),
        (in_header.as_str(), &[], &[AVRO_STRING]),
        (apicurio.as_str(), &[], &[long_id, AVRO_STRING]),
        (in_prefix.as_str(), &[long_id], &[]),
    ] {
        let mut machine = machine(&services, &format!("format-{}", next_number()), settings);
        machine.start_towpath().await;
        for (values, expected) in [(same, "checked: "), (different, "mismatch: ")] {
            for value in values {
                let found = sample(&services, &machine, "FileStreamSource", json!({}), &[value]).await;
                assert!(found.starts_with(expected), "{settings} {value:?}: {found}");
            }
        }
        machine.stop().await;
    }
    assert!(
        !registry
            .requests()
            .iter()
            .any(|request| request.line().contains("/versions") && request.line().starts_with("POST"))
    );
}
