//! Tests the connector and task contexts from inside a Java plugin.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, free_port};

use super::probe::{Probe, wait_offset};
use super::{start_with, until};
use crate::cluster::{Cluster, exactly_once_lines};
use crate::sequence_load::unique_name;

fn drop_everything() -> Value {
    json!({ "transforms": "drop", "transforms.drop.type": "org.apache.kafka.connect.transforms.Filter" })
}

async fn records_are_confirmed(cluster: &Cluster, name: &str) {
    let routed = Probe::new(cluster, &format!("{name}-routed"));
    routed.set("limit", 6);
    let config = json!({
        "topic.creation.default.partitions": "2", "topic.creation.default.replication.factor": "1",
        "transforms": "route", "transforms.route.type": "RegexRouter",
        "transforms.route.regex": ".+", "transforms.route.replacement": "to-$0",
    });
    routed.create_source(config).await;
    let filtered = Probe::new(cluster, &format!("{name}-filtered"));
    filtered.set("limit", 6);
    filtered.create_source(drop_everything()).await;
    for number in 0..6 {
        let (topic, partition, offset) = (&routed.name, number % 2, number / 2);
        routed
            .wait_for(&format!("{number} is at to-{topic}-{partition}@{offset}"))
            .await;
        filtered.wait_for(&format!("{number} is at null")).await;
    }
    for source in [routed, filtered] {
        source.wait_for("committed {next=6}").await;
        wait_offset(cluster, &source.name, json!({ "next": 6 })).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn java_source_gets_record_metadata_and_commits_past_filtered_records() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    records_are_confirmed(&start_with(&services, &["picky"], "").await, "java-confirmed").await;
    let lines = exactly_once_lines("enabled", &unique_name("java-confirmed-offsets"));
    records_are_confirmed(
        &start_with(&services, &["picky"], &lines).await,
        "java-confirmed-eos",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_and_tasks_can_use_their_contexts() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let admin = format!("127.0.0.1:{}", free_port().unwrap());
    let cluster = start_with(&services, &["picky"], &format!("worker.admin.listener={admin}\n")).await;
    let source = Probe::new(&cluster, "java-contexts");
    source.set("limit", 5);
    source.create_source(json!({})).await;
    source.wait_for(&format!("4 is at {}-0@4", source.name)).await;

    let sample = format!(
        "kafka_connect_plugins_next_number{{connector=\"{}\",task=\"0\"}} 5",
        source.name
    );
    let is_served = || async {
        let answer = towpath_testkit::http::get(format!("http://{admin}/metrics"))
            .await
            .unwrap();
        answer.text().await.unwrap().contains(&sample)
    };
    until(&cluster, &sample, is_served).await;
    logs_have_names_and_levels(&cluster, &source.name).await;
    sinks_seek_pause_and_filter(&cluster, &source.name).await;

    source.wait_for("committed {next=5}").await;
    source.set("revision", 1);
    source.wait_for("revision 1 starts at 5").await;

    source.command("stop", "STOPPED").await;
    let alter = async |next: i64| {
        let offsets =
            json!({ "offsets": [{ "partition": { "counter": "only" }, "offset": { "next": next } }] });
        let path = format!("/connectors/{}/offsets", source.name);
        cluster.rest.call(Method::PATCH, &path, Some(&offsets)).await
    };
    let (_, refusal) = alter(-1).await;
    assert!(refusal.to_string().contains("counting starts at 0"), "{refusal}");
    assert_eq!(alter(9).await.0, 200);
    source.command("resume", "RUNNING").await;
    source.wait_for("connector starts at {next=9}").await;
    source.wait_for("revision 1 starts at 9").await;
}

async fn logs_have_names_and_levels(cluster: &Cluster, name: &str) {
    let has = async |level: &str, text: &str| {
        let (_, log, _) = cluster.kcctl(&["logs", name]).await;
        log.lines()
            .any(|line| line.contains(level) && line.contains(text))
    };
    let warning = format!("{name}/0 java: counting from 0");
    until(cluster, &warning, || has("WARN", &warning)).await;
    assert!(!has("DEBUG", "java: watching").await);
    let (code, _, stderr) = cluster
        .kcctl(&["patch", "logger", "towpath.tests", "--level", "DEBUG"])
        .await;
    assert_eq!(code, Some(0), "{stderr}");
    until(cluster, "a line from the connector's own thread", || {
        has("DEBUG", "java: watching")
    })
    .await;
}

async fn sinks_seek_pause_and_filter(cluster: &Cluster, topic: &str) {
    let sink = Probe::new(cluster, "java-seeking");
    sink.set("seek", 3);
    sink.set("paused-puts", 3);
    sink.create_sink(json!({ "topics": topic })).await;
    let filtered = Probe::new(cluster, "java-filtering");
    let mut config = drop_everything();
    config["topics"] = json!(topic);
    filtered.create_sink(config).await;
    sink.wait_for("put 4").await;
    assert_eq!(sink.events(), ["open", "resumes", "put 3", "put 4"]);
    wait_offset(cluster, &filtered.name, json!({ "kafka_offset": 5 })).await;
    assert_eq!(filtered.events(), ["open"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn source_that_acts_on_commits_gets_each_commit_before_the_next_poll() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let lines = exactly_once_lines("enabled", &unique_name("java-queue-offsets"));
    // Select the garbage collector that Kafka's scripts use, which must override the default one.
    let lines = lines + "java.options=-Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseG1GC\n";
    let cluster = start_with(&services, &["picky"], &lines).await;
    let source = Probe::new(&cluster, "java-queue");
    source.set("singly", 1);
    source.set("limit", 3);
    source.create_source(json!({})).await;
    source.wait_for("committed {next=3}").await;
    let events = source.events();
    let counts = events
        .iter()
        .filter_map(|event| event.strip_prefix("acknowledges "));
    let counts: Vec<&str> = counts.skip_while(|count| *count == "0").take(3).collect();
    assert_eq!(counts, ["1", "2", "3"]);
}
