//! A setting that is not honored is reported by validation and by `kcctl`. If it affects what is written, a new
//! connector is rejected.

mod without_effect;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::sequence_load::{connector, unique_name};

const VALIDATE: &str = "/connector-plugins/FileStreamSource/config/validate";
const INTERCEPTORS: &str = "producer.override.interceptor.classes";

async fn start(worker_lines: &str) -> Cluster {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    Cluster::start_with_lines(services.kafka_bootstrap(), worker_lines.to_owned()).await
}

fn source(cluster: &Cluster, name: &str, more: Value) -> Value {
    let mut config = connector(
        "FileStreamSource",
        &cluster.file("in.txt"),
        ("topic", &unique_name(name)),
    );
    merge(&mut config, json!({ "name": name }));
    merge(&mut config, more);
    config
}

fn keys_and_kinds(answer: &Value) -> Vec<(&str, &str)> {
    let warnings = answer["warnings"].as_array().unwrap().iter();
    warnings
        .map(|warning| {
            (
                warning["key"].as_str().unwrap(),
                warning["kind"].as_str().unwrap(),
            )
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn warnings_reach_validation_apply_and_describe() {
    let cluster = start("producer.metric.reporters=com.example.Reporter\n").await;
    let more =
        json!({"errors.tolerence": "all", "file": "${vault:db:file}", "producer.override.lingerms": "1"});
    let config = source(&cluster, "typos", more);
    let (_, plain) = cluster.rest.call(Method::PUT, VALIDATE, Some(&config)).await;
    assert_eq!((&plain["error_count"], plain.get("warnings")), (&json!(0), None));
    let with_warnings = format!("{VALIDATE}?warnings=true");
    let (_, answer) = cluster
        .rest
        .call(Method::PUT, &with_warnings, Some(&config))
        .await;
    let own = [
        ("errors.tolerence", "UNKNOWN"),
        ("file", "UNRESOLVED"),
        ("producer.override.lingerms", "UNKNOWN"),
    ];
    assert_eq!(
        keys_and_kinds(&answer),
        [&own[..], &[("producer.metric.reporters", "WORKER")]].concat()
    );

    let file = cluster.file("typos.json");
    let document = json!({"name": "typos", "config": config, "initial_state": "STOPPED"});
    std::fs::write(&file, document.to_string()).unwrap();
    let file = file.to_str().unwrap();
    for command in [&["apply", "-f", file, "--dry-run"][..], &["apply", "-f", file]] {
        let (code, _, stderr) = cluster.kcctl(command).await;
        let printed: Vec<_> = stderr
            .lines()
            .filter(|line| line.starts_with("warning: typos: "))
            .collect();
        assert_eq!((code, printed.len()), (Some(0), 3), "{command:?}: {stderr}");
        assert!(
            printed[0].ends_with("did you mean `errors.tolerance`?"),
            "{stderr}"
        );
        assert!(
            printed[2].ends_with("did you mean `producer.override.linger.ms`?"),
            "{stderr}"
        );
    }
    // A warning is part of the verdict once the worker has reported it, and is on standard error until then.
    let (code, stdout, stderr) = cluster.kcctl(&["describe", "connector", "typos"]).await;
    let described = stdout + &stderr;
    let counts = own.map(|(key, _)| described.matches(&format!(": `{key}`: ")).count());
    assert_eq!((code, counts), (Some(0), [1; 3]), "{described}");
    assert_eq!(
        keys_and_kinds(&cluster.rest.get("/connectors/typos/warnings").await),
        own
    );

    let patch = ["patch", "connector", "typos", "-s", "batch.size=${env:SIZE}"];
    let (code, _, stderr) = cluster.kcctl(&patch).await;
    assert!(
        code == Some(1) && stderr.contains("warning: typos: `batch.size`: "),
        "a rejection comes with the unresolved reference that caused it: {stderr}"
    );
    assert!(stderr.contains("Possible cause: in `batch.size`"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn kcctl_shows_a_failing_verdict_over_grpc_and_rest() {
    let cluster = start("").await;
    let output = cluster.file("missing/out.txt");
    let mut config = connector("FileStreamSink", &output, ("topics", &unique_name("broken")));
    merge(&mut config, json!({"name": "broken", "restart.policy": "none"}));
    let file = cluster.file("broken.json");
    std::fs::write(&file, config.to_string()).unwrap();
    let apply = ["apply", "-f", file.to_str().unwrap()];
    let (code, _, stderr) = cluster.kcctl(&[&apply[..], &["--wait"]].concat()).await;
    assert!(
        code == Some(1) && stderr.contains("\nbroken is failing"),
        "{stderr}"
    );

    for target in [&[][..], &["--cluster", cluster.rest.base.as_str()]] {
        for (command, expected) in [
            (&apply[..], "warning: broken is failing"),
            (&["get", "connectors"], "0: FAILED   failing"),
            (&["describe", "connector", "broken"], "\nHealth:     failing"),
        ] {
            let (code, stdout, stderr) = cluster.kcctl(&[command, target].concat()).await;
            let output = stdout + &stderr;
            assert!(
                code == Some(0) && output.contains(expected),
                "{target:?}: {output}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_warning_rejects_a_new_connector_but_not_an_existing_one() {
    let cluster = start("config.providers=dir\nconfig.providers.dir.class=DirectoryConfigProvider\n").await;
    // A config provider makes the key become blocking after the connector is stored, as an upgrade could.
    let reference = format!("${{dir:{}:classes}}", cluster.folder.path().display());
    let config = |name| {
        source(
            &cluster,
            name,
            json!({INTERCEPTORS: reference, "config.action.reload": "none"}),
        )
    };
    std::fs::write(cluster.file("classes"), "").unwrap();
    cluster.rest.create("stored", config("stored")).await;
    std::fs::write(cluster.file("classes"), "com.example.Encrypt").unwrap();

    let (status, refusal) = cluster
        .rest
        .call(Method::PUT, "/connectors/new/config", Some(&config("new")))
        .await;
    assert_eq!(status, 400);
    assert!(
        refusal["message"].as_str().unwrap().contains(INTERCEPTORS),
        "{refusal}"
    );

    let patch = async |setting: &str| {
        cluster
            .kcctl(&["patch", "connector", "stored", "-s", setting])
            .await
    };
    let (code, _, stderr) = patch("batch.size=7").await;
    assert!(code == Some(0) && stderr.contains(INTERCEPTORS), "{stderr}");
    cluster.rest.wait_running("stored", 1).await;
    let warnings = cluster.rest.get("/connectors/stored/warnings").await;
    assert_eq!(keys_and_kinds(&warnings), [(INTERCEPTORS, "BLOCKING")]);

    let (code, _, stderr) = patch(&format!("{INTERCEPTORS}=com.example.Other")).await;
    assert!(
        code == Some(1) && stderr.contains("Invalid configuration"),
        "{stderr}"
    );
}
