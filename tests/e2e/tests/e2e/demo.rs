//! `towpath dev --demo`: the README's first command.

use std::os::unix::process::CommandExt;
use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::json;
use towpath_testkit::{Process, Service, Services, wait_until};

use crate::programs::program;
use crate::rest::Rest;

const TIMEOUT: Duration = Duration::from_secs(120);

fn demo(folder: &std::path::Path, more: &[&str]) -> Process {
    let mut command = program("towpath");
    command
        .args([
            "dev",
            "--demo",
            "--exit-when-done",
            "--rest-port",
            "0",
            "--grpc-port",
            "0",
        ])
        .args(more);
    Process::spawn(command, folder.join("demo.log")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_delivers_every_row_without_external_services_and_exits() {
    let folder = tempfile::tempdir().unwrap();
    let mut towpath = demo(folder.path(), &["--rows", "1000"]);
    let ended = towpath.wait(TIMEOUT).await.unwrap();
    let output = towpath.output().unwrap();
    assert!(ended.success(), "{output}");
    assert!(
        output.contains("all 1000 rows are in the file, each once and in order"),
        "{output}"
    );
    for shown in [
        r#""connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector""#,
        r#""topics": "demo-articles""#,
        "demo-source  task 0  RUNNING",
        "demo-sink    task 0  RUNNING",
        r#"{"id":3,"#,
    ] {
        assert!(output.contains(shown), "{shown}: {output}");
    }
    assert!(
        output.contains("in memory"),
        "it says what the built-in broker is: {output}"
    );
    assert_eq!(
        output.contains("not optimized"),
        cfg!(debug_assertions),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_succeeds_when_its_log_is_unwritable() {
    let folder = tempfile::tempdir().unwrap();
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut command = program("towpath");
    command.env("TOWPATH_LOG", "debug").stderr(full);
    command.args(["dev", "--demo", "--exit-when-done", "--rows", "200"]);
    command.args(["--rest-port", "0", "--grpc-port", "0"]);
    let ended = tokio::task::spawn_blocking(move || command.current_dir(folder.path()).status());
    assert!(ended.await.unwrap().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_delivers_more_rows_than_the_built_in_broker_retains() {
    let folder = tempfile::tempdir().unwrap();
    let mut towpath = demo(folder.path(), &["--rows", "120000"]);
    let ended = towpath.wait(TIMEOUT).await.unwrap();
    assert!(ended.success(), "{}", towpath.output().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_runs_against_real_kafka() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut towpath = demo(
        folder.path(),
        &[
            "--rows",
            "2000",
            "--bootstrap-servers",
            services.kafka_bootstrap(),
        ],
    );
    let ended = towpath.wait(TIMEOUT).await.unwrap();
    let output = towpath.output().unwrap();
    assert!(ended.success(), "{output}");
    assert!(!output.contains("in memory"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_demo_reports_the_early_stop_and_exits_with_1() {
    let folder = tempfile::tempdir().unwrap();
    let mut towpath = demo(folder.path(), &["--rows", "100000000"]);
    towpath
        .wait_for_line("of 100000000 lines", TIMEOUT)
        .await
        .unwrap();
    let ended = towpath.terminate(TIMEOUT).await.unwrap();
    assert_eq!(ended.code(), Some(1));
    assert!(
        towpath.output().unwrap().contains("stopped with"),
        "{}",
        towpath.output().unwrap()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_takes_worker_settings_from_a_file_and_from_flags() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("worker.properties");
    let text = "offset.flush.interval.ms=soon\nlisteners=https://:8443\n";
    std::fs::write(&file, text).unwrap();
    let arguments = ["--rows", "10", file.to_str().unwrap()];
    let mut towpath = demo(folder.path(), &arguments);
    assert_eq!(towpath.wait(TIMEOUT).await.unwrap().code(), Some(1));
    let output = towpath.output().unwrap();
    assert!(output.contains("offset.flush.interval.ms"), "{output}");

    let fix = ["--set", "offset.flush.interval.ms=100"];
    let mut towpath = demo(folder.path(), &[&arguments[..], &fix].concat());
    let ended = towpath.wait(TIMEOUT).await.unwrap();
    let output = towpath.output().unwrap();
    assert!(ended.success(), "{output}");
    assert!(output.contains("`listeners` is ignored"), "{output}");
}

#[test]
fn towpath_binary_selects_the_program_by_argv0() {
    for name in ["towpath", "towpath-control-plane", "towpath-worker"] {
        let mut command = program("towpath");
        command.arg0(format!("/usr/bin/{name}")).arg("--version");
        let version = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert_eq!(version.split(' ').next(), Some(name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_listens_at_the_address_variable_and_reports_the_release_of_its_program() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = program("towpath");
    command
        .args(["dev", "--grpc-port=0"])
        .env("TOWPATH_REST_ADDRESS", "127.0.0.2:0");
    let mut dev = Process::spawn(command, folder.path().join("dev.log")).unwrap();
    let line = dev
        .wait_for_line("REST     http://127.0.0.2:", TIMEOUT)
        .await
        .unwrap();

    let response = towpath_testkit::http::get(line.split_whitespace().last().unwrap())
        .await
        .unwrap();
    let info: serde_json::Value = response.json().await.unwrap();
    let version = program("towpath").arg("--version").output().unwrap().stdout;

    let number = env!("CARGO_PKG_VERSION");
    let expected = match info["commit"].as_str().unwrap() {
        "0000000000000000" => format!("towpath {number}\n"),
        commit => format!("towpath {number} ({commit})\n"),
    };
    assert_eq!(String::from_utf8(version).unwrap(), expected);
    assert_eq!(info["towpath_version"], number);
    assert_eq!(info["version"], "4.3.1");
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_broker_replays_dead_letters_and_says_that_it_cannot_change_offsets() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = program("towpath");
    command.args(["dev", "--rest-port=0", "--grpc-port=0"]);
    let mut dev = Process::spawn(command, folder.path().join("dev.log")).unwrap();
    let line = dev.wait_for_line("REST     http://", TIMEOUT).await.unwrap();
    let rest = Rest::new(line.split_whitespace().last().unwrap().to_owned());

    let [input, output] = ["in.txt", "out.txt"].map(|name| folder.path().join(name));
    std::fs::write(&input, "{broken\n").unwrap();
    let source = json!({
        "connector.class": "FileStreamSource", "file": input, "topic": "lines", "value.converter": "StringConverter",
    });
    rest.create("source", source).await;
    let sink = json!({
        "connector.class": "FileStreamSink", "file": output, "topics": "lines",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "lines-dlq",
    });
    rest.create("sink", sink).await;

    let letters = "/connectors/sink/dead-letters";
    let cause = || async { rest.get(letters).await["causes"].get(0).cloned() };
    let listed = wait_until("a dead letter", TIMEOUT, cause).await.unwrap();
    let edit = json!({"letters": listed["letters"], "value": {"format": "text", "text": "1"}});
    let (status, body) = rest
        .call(Method::POST, &format!("{letters}/replay"), Some(&edit))
        .await;
    assert_eq!(status, StatusCode::OK, "{body}");
    assert_eq!(cause().await.unwrap()["replayed"], listed["letters"]);

    rest.call(Method::PUT, "/connectors/sink/stop", None).await;
    let partition = json!({"kafka_topic": "lines", "kafka_partition": 0});
    let offsets = json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": 0}}]});
    for (method, body) in [(Method::PATCH, Some(&offsets)), (Method::DELETE, None)] {
        let (status, body) = rest.call(method, "/connectors/sink/offsets", body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
        assert!(body.to_string().contains("built-in broker"), "{body}");
    }
}
