//! When plugin processes are started and replaced, and how their usage is reported.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::process::children_of;
use towpath_testkit::{Service, Services, repository_root};

use super::{STRING, java_file, probe, start, until};
use crate::cluster::Cluster;
use crate::file_connectors::append;
use crate::sequence_load::{connector, unique_name};

async fn top(cluster: &Cluster, view: &str) -> Value {
    let (_, stdout, stderr) = cluster.kcctl(&["top", view, "-o", "json"]).await;
    serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}{stderr}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_task_moves_into_a_jvm_that_is_already_running() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = start(&services, "").await;
    let input = cluster.file("in.txt");
    std::fs::write(&input, "one\n").unwrap();
    let settings = json!({ "file": input, "topic": unique_name("prepared"), "java.host": "own" });
    cluster.rest.create("lines", java_file("Source", settings)).await;
    probe::wait_offset(&cluster, "lines", json!({ "position": 4 })).await;

    cluster.add_worker().await;
    let jvms = || children_of(cluster.workers[1].id());
    probe::request(&cluster, Method::POST, "/connectors/lines/prepare").await;
    let prepared = jvms();
    assert_eq!(prepared.len(), 1);

    let idle = &top(&cluster, "--workers").await[1];
    let in_jvm = idle["plugin_memory_bytes"].as_u64().unwrap();
    assert!(
        in_jvm > 10_000_000 && idle["memory_bytes"].as_u64().unwrap() > in_jvm,
        "{idle}"
    );
    assert_eq!(idle["units"], 0);

    let (code, _, stderr) = cluster.kcctl(&["worker", "drain", "worker-0:8083"]).await;
    assert_eq!(code, Some(0), "{stderr}");
    append(&input, "two\n");
    probe::wait_offset(&cluster, "lines", json!({ "position": 8 })).await;
    assert_eq!(jvms(), prepared);
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_runs_the_edited_script_and_the_old_process_exits() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let example = repository_root().join("data-plane/plugins/plugin-host/examples/python");
    let plugins = tempfile::tempdir().unwrap();
    let manifest = "towpath-plugin.json";
    std::fs::copy(example.join(manifest), plugins.path().join(manifest)).unwrap();
    let code = std::fs::read_to_string(example.join("counter.py")).unwrap();
    let install = |word: &str| {
        let code = code.replace(r#""value": number"#, &format!(r#""value": "{word}""#));
        std::fs::write(plugins.path().join("counter.py"), code).unwrap();
    };
    install("old");

    let lines = format!("plugin.path={}\n", plugins.path().display());
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let topic = unique_name("edited");
    let output = cluster.file("out.txt");
    let source = json!({ "connector.class": "example.Counter", "topic": topic, "value.converter": STRING });
    cluster.rest.create("words", source).await;
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&topic, sink).await;
    let has = |word| std::fs::read_to_string(&output).is_ok_and(|text| text.contains(word));
    until(&cluster, "the old word", || async { has("old") }).await;
    let old = children_of(cluster.workers[0].id());

    install("corrected");
    probe::request(
        &cluster,
        Method::POST,
        "/connectors/words/restart?includeTasks=true",
    )
    .await;
    until(&cluster, "the new word", || async { has("corrected") }).await;
    let has_exited = || async {
        children_of(cluster.workers[0].id())
            .iter()
            .all(|pid| !old.contains(pid))
    };
    until(&cluster, "the old process's exit", has_exited).await;

    let task = &top(&cluster, "--tasks").await[1];
    assert!(task["time_percent"]["read"].as_f64() > Some(0.0), "{task}");
}
