//! Tests Java connectors from `plugin.path`, which run in a worker's plugin host process.

mod contexts;
pub(crate) mod debezium;
mod debezium_sink;
mod discovery;
mod failures;
mod iceberg;
mod install;
mod mirror;
mod probe;
mod processes;
mod replica;
mod scripting;
mod stages;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::process::children_of;
use towpath_testkit::{Process, Service, Services, repository_root, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::sequence_load::{connector, unique_name};

/// How long to wait for a condition. A JVM starts within seconds, but takes longer on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Starts a worker with the Java connectors that `tests/services` downloads. `more_lines` overrides earlier settings.
async fn start(services: &Services, more_lines: &str) -> Cluster {
    start_with(services, &[], more_lines).await
}

/// Like [`start`], but with only the named plugins.
async fn start_with(services: &Services, plugins: &[&str], more_lines: &str) -> Cluster {
    let lines = worker_lines(services, plugins).await + more_lines;
    Cluster::start_with_lines(services.kafka_bootstrap(), lines).await
}

/// The worker configuration lines that load these plugins.
pub(crate) async fn worker_lines(services: &Services, plugins: &[&str]) -> String {
    let folder = async |arguments: &[&str]| {
        let printed = services.tool(Service::JavaPlugins, arguments).await.unwrap();
        printed.trim().to_owned()
    };
    format!(
        "plugin.path={}\njava.host.path={}\njava.home={}\njava.options=-Xmx256m -XX:TieredStopAtLevel=1\n",
        folder(&[&["plugins"], plugins].concat()).await,
        folder(&["host"]).await,
        folder(&["java"]).await,
    )
}

/// Sends SIGKILL to a worker's JVM.
fn kill_java(worker: &Process) {
    signal_java(worker, "-KILL");
}

fn signal_java(worker: &Process, signal: &str) {
    let ids = children_of(worker.id());
    assert_eq!(ids.len(), 1, "one JVM runs: {ids:?}");
    assert!(
        Command::new("kill")
            .arg(signal)
            .arg(ids[0].to_string())
            .status()
            .unwrap()
            .success()
    );
}

/// The configuration of Kafka's Java file connectors, which also have native implementations.
fn java_file(kind: &str, more: Value) -> Value {
    let mut config = json!({
        "connector.class": format!("org.apache.kafka.connect.file.FileStream{kind}Connector"),
        "java.host": "shared",
        "key.converter": STRING,
        "value.converter": STRING,
    });
    crate::news_database::merge(&mut config, more);
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn java_file_connectors_resume_after_their_jvm_is_killed() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start(&services, "").await;
    let listed = cluster.rest.get("/connector-plugins").await;
    let debezium = json!({
        "class": "io.debezium.connector.postgresql.PostgresConnector", "type": "source", "version": "3.7.1.Final",
        "implementation": "java",
    });
    assert!(listed.as_array().unwrap().contains(&debezium), "{listed}");
    let names: Vec<_> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|plugin| &plugin["class"])
        .collect();
    let file_sink = "org.apache.kafka.connect.file.FileStreamSinkConnector";
    assert_eq!(
        names.iter().filter(|name| **name == file_sink).count(),
        1,
        "{listed}"
    );

    let topic = unique_name("java-lines");
    let (input, output) = (cluster.file("in.txt"), cluster.file("out.txt"));
    std::fs::write(&input, "one\ntwo\n").unwrap();
    let source = java_file("Source", json!({ "file": input, "topic": topic }));
    cluster.rest.create("java-source", source).await;
    let sink = java_file("Sink", json!({ "file": output, "topics": topic }));
    cluster.rest.create("java-sink", sink).await;
    let content = || async { std::fs::read_to_string(&output).unwrap_or_default() };
    let arrived = wait_until_eq("the lines", TIMEOUT, "one\ntwo\n".to_owned(), content).await;
    if let Err(error) = arrived {
        panic!("{error}\n{}", cluster.logs());
    }

    // Wait for the commits, since uncommitted records would be redelivered after the kill.
    for (name, offset) in [
        ("java-source", json!({ "position": 8 })),
        ("java-sink", json!({ "kafka_offset": 2 })),
    ] {
        let path = format!("/connectors/{name}/offsets");
        let committed = || async { cluster.rest.get(&path).await["offsets"][0]["offset"].clone() };
        wait_until_eq("the committed offset", TIMEOUT, offset, committed)
            .await
            .unwrap();
    }
    kill_java(&cluster.workers[0]);
    crate::file_connectors::append(&input, "three\n");
    let all = "one\ntwo\nthree\n".to_owned();
    let arrived = wait_until_eq("the line written after the kill", TIMEOUT, all, content).await;
    if let Err(error) = arrived {
        panic!("{error}\n{}", cluster.logs());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errant_record_reported_late_by_a_java_sink_reaches_the_dlq_unchanged() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    // A Java config provider supplies the sink's file name.
    let provider = format!(
        "config.providers=folder\nconfig.providers.folder.class=towpath.tests.FolderProvider\n\
         config.providers.folder.param.folder={}\n",
        folder.path().display()
    );
    let cluster = start(&services, &provider).await;
    let (topic, letters) = (unique_name("java-picky"), unique_name("java-picky-letters"));
    std::fs::write(cluster.file("in.txt"), "one\nbad two\nthree\n").unwrap();
    let lines = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", &topic));
    cluster.rest.create("picky-lines", lines).await;
    let mut picky = connector(
        "towpath.tests.PickySink",
        Path::new("${folder:/:taken}"),
        ("topics", &topic),
    );
    let errors = json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": letters,
        "errors.deadletterqueue.topic.replication.factor": "1",
        // Reroute, so that the task sees a different topic from the one that the record was read from.
        "transforms": "route",
        "transforms.route.type": "RegexRouter",
        "transforms.route.regex": ".*",
        "transforms.route.replacement": "elsewhere",
    });
    crate::news_database::merge(&mut picky, errors);
    cluster.rest.create("picky", picky).await;
    let mut kept = connector("FileStreamSink", &cluster.file("letters"), ("topics", &letters));
    crate::news_database::merge(
        &mut kept,
        json!({ "consumer.override.metadata.max.age.ms": "1000" }),
    );
    cluster.rest.create("picky-letters", kept).await;
    let written = |file: &Path| std::fs::read_to_string(file).unwrap_or_default();
    let both = || async {
        written(&folder.path().join("taken")) == "one\nthree\n"
            && written(&cluster.file("letters")) == "bad two\n"
    };
    until(&cluster, "the lines and the dead letter", both).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_connector_validates_its_config_or_is_rejected_without_a_jvm() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let class = "io.debezium.connector.postgresql.PostgresConnector";
    let config = json!({ "name": "refused", "config": { "connector.class": class, "java.host": "shared", "topic.prefix": "a b" } });
    let with_java = start(&services, "").await;
    let by_the_class = refusal(&with_java, &config).await;
    assert!(
        by_the_class.contains("topic.prefix") && by_the_class.contains("database.hostname"),
        "{by_the_class}"
    );
    let without_java = start(&services, "java.home=/nowhere\n").await;
    let without_java = refusal(&without_java, &config).await;
    assert!(
        without_java.contains("is a Java connector, which this worker cannot run")
            && without_java.contains("`java.home`"),
        "{without_java}"
    );
}

/// Tries to create an invalid connector and returns the error message.
async fn refusal(cluster: &Cluster, connector: &Value) -> String {
    let (status, body) = cluster
        .rest
        .call(Method::POST, "/connectors", Some(connector))
        .await;
    assert_eq!(status, 400, "{body}");
    body["message"].as_str().unwrap().to_owned()
}

/// A record with a field of every type, as JSON with its schema.
fn typed_row() -> String {
    let field = |name: &str, kind: Value| {
        let mut schema = if kind.is_string() {
            json!({ "type": kind })
        } else {
            kind
        };
        schema["field"] = json!(name);
        schema
    };
    let logical = |name: &str, kind: &str| json!({ "type": kind, "name": format!("org.apache.kafka.connect.data.{name}"), "version": 1 });
    let mut decimal = logical("Decimal", "bytes");
    decimal["parameters"] = json!({ "scale": "2" });
    let place = json!({ "type": "struct", "name": "place", "optional": true, "fields": [
        field("city", json!({ "type": "string", "default": "Bern" })), field("height", json!("float")),
    ]});
    let schema = json!({ "type": "struct", "name": "row", "version": 3, "doc": "a row", "fields": [
        field("tiny", json!("int8")), field("small", json!("int16")), field("id", json!("int32")),
        field("long", json!("int64")), field("real", json!("double")), field("done", json!("boolean")),
        field("note", json!({ "type": "string", "optional": true })), field("total", decimal),
        field("day", logical("Date", "int32")), field("at", logical("Timestamp", "int64")),
        field("tags", json!({ "type": "array", "items": { "type": "string" } })),
        field("counts", json!({ "type": "map", "keys": { "type": "string" }, "values": { "type": "int32" } })),
        field("place", place.clone()), field("nowhere", place),
    ]});
    let payload = json!({
        "tiny": -7, "small": 300, "id": 70_000, "long": 5_000_000_000_i64, "real": 0.1, "done": true, "note": null,
        "total": "AOE=", "day": 20_000, "at": 1_700_000_000_123_i64, "tags": ["a", "ü😀"], "counts": { "x": 1 },
        "place": { "city": "Ulm", "height": 478.5 }, "nowhere": null,
    });
    json!({ "schema": schema, "payload": payload }).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn java_and_native_sinks_receive_the_same_values() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = start(
        &services,
        "java.options=-Xmx128m -XX:TieredStopAtLevel=1 -Duser.timezone=UTC\n",
    )
    .await;
    let topic = unique_name("java-values");
    std::fs::write(cluster.file("in.txt"), typed_row() + "\n").unwrap();
    let source = json!({
        "connector.class": "FileStreamSource", "file": cluster.file("in.txt"), "topic": topic, "value.converter": STRING,
    });
    cluster.rest.create("values", source).await;
    let json = "org.apache.kafka.connect.json.JsonConverter";
    for (name, host) in [("native", json!({})), ("java", json!({ "java.host": "shared" }))] {
        let mut sink = java_file(
            "Sink",
            json!({ "file": cluster.file(name), "topics": topic, "value.converter": json }),
        );
        if host == json!({}) {
            sink.as_object_mut().unwrap().remove("java.host");
        }
        cluster.rest.create(name, sink).await;
    }
    let written = |name: &str| std::fs::read_to_string(cluster.file(name)).unwrap_or_default();
    until(&cluster, "both lines", || async {
        written("native").ends_with('\n') && written("java").ends_with('\n')
    })
    .await;
    assert_eq!(written("java"), written("native"));
    assert!(
        written("java").starts_with("Struct{tiny=-7,small=300,id=70000,"),
        "{}",
        written("java")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn python_source_and_sink_resume_after_a_worker_kill() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let examples = repository_root().join("data-plane/plugins/plugin-host/examples");
    let lines = format!("plugin.path={}\n", examples.display());
    let mut cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let topic = unique_name("python-numbers");
    let source = json!({ "connector.class": "example.Counter", "topic": topic, "value.converter": STRING });
    cluster.rest.create("python", source).await;
    let output = cluster.file("out.txt");
    cluster
        .rest
        .create(&topic, connector("example.Lines", &output, ("topics", &topic)))
        .await;
    let last = |cluster: &Cluster| {
        let rest = cluster.rest.clone();
        async move {
            let offsets = rest.get("/connectors/python/offsets").await;
            offsets["offsets"][0]["offset"]["last"]
                .as_i64()
                .unwrap_or_default()
        }
    };
    until(&cluster, "numbers", || async { last(&cluster).await > 10 }).await;
    cluster.lose_worker(0);
    let before = last(&cluster).await;
    cluster.start_worker(0).await;
    let goes_on = || async {
        let now = last(&cluster).await;
        assert!(now >= before, "it began again at {now}, after {before}");
        now > before
    };
    until(&cluster, "more numbers", goes_on).await;
    let newest = last(&cluster).await;
    let has_all = || async {
        let written = std::fs::read_to_string(&output).unwrap_or_default();
        (1..=newest).all(|number| written.contains(&format!("\"{number}\"\n")))
    };
    until(&cluster, "every number in the sink's file", has_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_sink_cannot_write_a_manifest_into_a_plugin_folder() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let plugins = tempfile::tempdir().unwrap();
    let lines = format!("plugin.path={}\n", plugins.path().display());
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let (name, link) = (unique_name("plugin-writer"), cluster.file("link"));
    let sink = connector("FileStreamSink", &link, ("topics", &name));
    cluster.rest.create(&name, sink.clone()).await;
    until(&cluster, "the sink's file", || async { link.exists() }).await;

    let (manifest, draft) = (plugins.path().join("towpath-plugin.json"), cluster.file("draft"));
    std::os::unix::fs::symlink(&manifest, &draft).unwrap();
    std::fs::rename(draft, &link).unwrap();
    probe::request(
        &cluster,
        Method::POST,
        &format!("/connectors/{name}/tasks/0/restart"),
    )
    .await;
    let has_failed = || async { cluster.rest.traces(&name).await.contains("in the plugin folder") };
    until(&cluster, "the task's failure", has_failed).await;
    let (status, body) = cluster
        .rest
        .call(Method::PUT, "/connectors/second/config", Some(&sink))
        .await;
    assert!(
        status == 400 && body.to_string().contains("in the plugin folder"),
        "{body}"
    );
    assert!(!manifest.exists());
}

/// Waits for a condition, and prints the cluster's logs on timeout.
async fn until<F: Future<Output = bool>>(cluster: &Cluster, what: &str, look: impl FnMut() -> F) {
    if let Err(error) = wait_until(what, TIMEOUT, look).await {
        panic!("{error}\n{}", cluster.logs());
    }
}
