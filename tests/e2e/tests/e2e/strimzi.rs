//! Tests the image's start script with the files and variables that Strimzi's operator gives a pod. A temporary folder
//! stands in for `/opt/kafka`, and a mock for the Kubernetes API.

mod operator;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::Method;
use serde_json::json;
use towpath_testkit::http::{Mock, reply, reply_json};
use towpath_testkit::process::children_of;
use towpath_testkit::{Process, Service, Services, binary, free_port, repository_root};
use towpath_testkit::{wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::rest::Rest;
use crate::sequence_load::{Arrivals, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);
const GENERATED: &str = include_str!("strimzi/kafka-connect.properties");
const LOG4J: &str = "custom-config/log4j2.properties";

/// Serves the two Secrets that the operator's file refers to.
fn serve_secrets(authority: &Path) -> Mock {
    let secret = |key: &str, value: &[u8]| {
        let object = json!({ "kind": "Secret", "data": { key: BASE64_STANDARD.encode(value) } });
        reply_json(200, object)
    };
    let authority = fs::read(authority).unwrap();
    Mock::start(move |request| {
        match request
            .line()
            .strip_prefix("GET /api/v1/namespaces/team/secrets/")
        {
            Some("bob") => secret("password", b"bob-secret"),
            Some("shop-connect-tls-trusted-certs") => secret("ca.crt", &authority),
            _ => reply(404, ""),
        }
    })
}

/// Lays out the pod's files in `home`, and returns the container's command.
fn pod(home: &Path, configuration: &str) -> Command {
    for folder in ["custom-config", "init", "plugins", "tmp"] {
        fs::create_dir_all(home.join(folder)).unwrap();
    }
    let configuration = configuration.replace("/opt/kafka", home.to_str().unwrap());
    fs::write(home.join("custom-config/kafka-connect.properties"), configuration).unwrap();
    fs::write(home.join(LOG4J), "rootLogger.level=INFO\nmonitorInterval=30\n").unwrap();
    fs::write(home.join("init/rack.id"), "zone-a").unwrap();
    let script = home.join("kafka_connect_run.sh");
    std::os::unix::fs::symlink(
        repository_root().join("deploy/strimzi/kafka_connect_run.sh"),
        &script,
    )
    .unwrap();
    let worker = binary("towpath-worker").unwrap();
    let mut command = Command::new(script);
    command
        .env_clear()
        .env(
            "PATH",
            format!("{}:/usr/bin:/bin", worker.parent().unwrap().display()),
        )
        .env("TMPDIR", home.join("tmp"))
        .envs([
            ("KAFKA_CONNECT_JMX_EXPORTER_ENABLED", "false"),
            ("STRIMZI_KAFKA_GC_LOG_ENABLED", "false"),
            ("STRIMZI_DYNAMIC_HEAP_PERCENTAGE", "75"),
            ("STRIMZI_JAVA_SYSTEM_PROPERTIES", "-Duser.timezone=UTC"),
            ("STRIMZI_JMX_ENABLED", "true"),
        ]);
    command
}

async fn copy_line(rest: &Rest, home: &Path) {
    let topic = unique_name("strimzi");
    let (input, output) = (home.join("in.txt"), home.join("out.txt"));
    fs::write(&input, "0\n").unwrap();
    rest.create("source", connector("FileStreamSource", &input, ("topic", &topic)))
        .await;
    rest.create(&topic, connector("FileStreamSink", &output, ("topics", &topic)))
        .await;
    Arrivals::at(&output).expect_exactly_once(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_script_runs_a_worker_for_a_tls_and_scram_cluster() {
    let services = Services::require(&[Service::KafkaSecure]).await.unwrap();
    let broker = services.kafka_secure();
    let mut cluster = Cluster::start(&broker.sasl, 0).await;
    let (rest_port, metrics_port) = (free_port().unwrap(), free_port().unwrap());
    let configuration = GENERATED
        .replace("=8083\n", &format!("={rest_port}\n"))
        .replace(":9404\n", &format!(":{metrics_port}\n"))
        .replace("@BROKER@", &broker.sasl)
        .replace("@NODES@", &format!("127.0.0.1:{}", cluster.grpc_port));
    let home = cluster.file("pod");
    let api = serve_secrets(&broker.keys.join("ca.pem"));
    let mut command = pod(&home, &configuration);
    command.env("KUBERNETES_MASTER", &api.url);
    let leftover = home.join("tmp/libzstd-jni-1.so");
    fs::write(&leftover, "").unwrap();
    cluster
        .workers
        .push(Process::spawn(command, cluster.file("pod.log")).unwrap());

    let rest = Rest::new(format!("http://127.0.0.1:{rest_port}"));
    let is_healthy = || async {
        let response = towpath_testkit::http::get(format!("{}/health", rest.base)).await;
        response.is_ok_and(|response| response.status() == 200)
    };
    wait_until("the probe to succeed", TIMEOUT, is_healthy)
        .await
        .unwrap();
    copy_line(&rest, &home).await;

    let metrics_server = Rest::new(format!("http://127.0.0.1:{metrics_port}"));
    let metrics = towpath_testkit::http::get(format!("{}/metrics", metrics_server.base))
        .await
        .unwrap();
    let metrics = metrics.text().await.unwrap();
    assert!(metrics.contains("kafka_connect_source_task_source_record_poll_total{connector=\"source\""));
    // Strimzi's network policy opens the metrics port to everyone.
    assert_eq!(metrics_server.call(Method::GET, "/connectors", None).await.0, 404);

    operator::reconcile_failing_connector(&rest, &metrics_server, &cluster.rest, &home).await;

    let worker = &cluster.workers[0];
    assert!(children_of(worker.id()).is_empty() && !leftover.exists());
    let written = fs::read_to_string(home.join("tmp/strimzi-connect.properties")).unwrap();
    let java_options = written
        .lines()
        .find_map(|line| line.strip_prefix("java.options="));
    let java_options: Vec<_> = java_options.unwrap().split_whitespace().collect();
    assert_eq!(java_options, ["-XX:MaxRAMPercentage=50", "-Duser.timezone=UTC"]);
    let log = worker.output().unwrap();
    assert!(
        !log.contains("ADVERTISED_HOSTNAME"),
        "the worker id is masked: {log}"
    );
    for ignored in ["`metric.reporters`", "`metricsConfig`", "`jmxOptions`"] {
        assert!(log.contains(ignored), "{ignored}: {log}");
    }
    assert!(!log.contains("not known") && !log.contains("bob-secret"), "{log}");

    fs::write(home.join(LOG4J), "rootLogger.level=WARN\n").unwrap();
    let root_level = || async { rest.get("/admin/loggers/root").await["level"].clone() };
    wait_until_eq("the new log level", TIMEOUT, json!("WARN"), root_level)
        .await
        .unwrap();
    assert!(cluster.workers[0].terminate(TIMEOUT).await.unwrap().success());
}

#[test]
fn start_script_fails_without_control_plane_endpoints() {
    let home = tempfile::tempdir().unwrap();
    let configuration = GENERATED.replace("control.plane.endpoints=@NODES@\n", "");
    let output = pod(home.path(), &configuration).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{message}");
    assert!(message.contains("set `control.plane.endpoints`"), "{message}");
}
