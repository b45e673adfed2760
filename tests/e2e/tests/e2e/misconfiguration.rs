//! Tests that a wrong port or a duplicate worker ID gets a message that names the cause.

use std::time::Duration;

use towpath_testkit::{Process, Service, Services};

use crate::cluster::Cluster;
use crate::programs::program;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_worker_id_or_wrong_port_is_logged_with_its_cause() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let original = std::fs::read_to_string(cluster.file("worker-0.properties")).unwrap();
    let rest_port = format!("control.plane.endpoints={}", cluster.rest.base);
    for (name, line, cause) in [
        ("twin", "", "another process is connected as worker"),
        ("rest-port", &rest_port, "is not a control plane's gRPC port"),
    ] {
        let properties = cluster.file(&format!("{name}.properties"));
        std::fs::write(&properties, format!("{original}{line}")).unwrap();
        let mut command = program("towpath-worker");
        command.arg(properties);
        let mut worker = Process::spawn(command, cluster.file(&format!("{name}.log"))).unwrap();
        let logged = worker.wait_for_line(cause, TIMEOUT).await.unwrap();
        assert!(!logged.contains("not reachable"), "{logged}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kcctl_reports_a_mismatch_between_url_scheme_and_port() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let rest = cluster.rest.base.trim_start_matches("http://");
    for (url, cause) in [
        (format!("grpc://{rest}"), "this is not a gRPC port"),
        (format!("https://{rest}"), "this port does not use TLS"),
        (
            format!("http://127.0.0.1:{}", cluster.grpc_port),
            "start the URL with `grpc://`",
        ),
    ] {
        let mut command = tokio::process::Command::from(program("kcctl"));
        let output = command.args(["--cluster", &url, "info"]).output().await.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(cause), "{url}: {stderr}");
    }
}
