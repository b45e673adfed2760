//! `towpath server --no-kafka`: what it refuses, a crash, and the move to Kafka.

use std::path::Path;

use towpath_testkit::{Process, Service, Services, wait_until_eq};

use super::dev::{RESOURCES, kcctl};
use super::{CONTENTS, Postgres, TIMEOUT};
use crate::programs::program;
use crate::rest::Rest;
use crate::sequence_load::unique_name;

/// The lease outlasts the test, so no task can resume by waiting for it.
const NODE: &str =
    "--rest-address=127.0.0.1:0 --grpc-address=127.0.0.1:0 --peer-address=127.0.0.1:0 --lease-ms=3600000";
const NO_ADMIN_PORT: &str = "worker.admin.listener=\n";
const ALONE: &str = "a server without Kafka runs alone";

fn spawn(folder: &Path, name: &str, arguments: &str) -> Process {
    let mut command = program(name);
    command.current_dir(folder).args(arguments.split_whitespace());
    let (_, log) = tempfile::NamedTempFile::new_in(folder).unwrap().keep().unwrap();
    Process::spawn(command, log).unwrap()
}

/// Returns a ready server, its REST URL and its gRPC address.
pub(super) async fn start(folder: &Path, arguments: &str) -> (Process, String, String) {
    let mut server = spawn(folder, "towpath", &format!("server {NODE} {arguments}"));
    let line = server
        .wait_for_line("control plane is listening", TIMEOUT)
        .await
        .unwrap();
    server.wait_for_line("server is ready", TIMEOUT).await.unwrap();
    let field = |name: &str| {
        line.split_whitespace()
            .find_map(|word| word.strip_prefix(name))
            .unwrap()
    };
    (
        server,
        format!("http://{}", field("rest=")),
        field("grpc=").to_owned(),
    )
}

fn kafka_worker(services: &Services) -> String {
    format!(
        "{NO_ADMIN_PORT}bootstrap.servers={}\ngroup.id={}\nkey.converter=JsonConverter\nvalue.converter=JsonConverter\n",
        services.kafka_bootstrap(),
        unique_name("moved")
    )
}

async fn copy_a_row(source: &Postgres<'_>, copy: &Postgres<'_>) {
    source.run("INSERT INTO orders DEFAULT VALUES").await;
    let expected = source.sql(CONTENTS).await;
    wait_until_eq("the copy", TIMEOUT, expected, || copy.sql(CONTENTS))
        .await
        .unwrap();
}

/// Stops the source, and waits until the sink has applied the whole log. Even an idle source writes its position.
async fn drain(server: &mut Process, url: &str, name: &str) {
    kcctl(url, &format!("stop connector {name}-source"), 0).await;
    server
        .wait_for_line("source_task: task ended", TIMEOUT)
        .await
        .unwrap();
    let rest = Rest::new(url.to_owned());
    let tapped = rest.get(&format!("/connectors/{name}-source/records")).await;
    let (_, end) = tapped["after"].as_str().unwrap().split_once('=').unwrap();
    let committed = || async {
        let offsets = rest.get(&format!("/connectors/{name}-sink/offsets")).await;
        offsets["offsets"][0]["offset"]["kafka_offset"].to_string()
    };
    wait_until_eq("the sink's offset", TIMEOUT, end.to_owned(), committed)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_survives_a_kill_and_moves_to_kafka_without_a_reload() {
    const FIRST_ROW: &str = "SELECT tableoid, xmin FROM orders WHERE id = 1";
    let services = Services::require(&[Service::Postgres, Service::Kafka])
        .await
        .unwrap();
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    std::fs::write(folder.join("local"), NO_ADMIN_PORT).unwrap();
    std::fs::write(folder.join("kafka"), kafka_worker(&services)).unwrap();
    let source = Postgres::create(&services, "no_kafka").await;
    let copy = Postgres::create(&services, "no_kafka_copy").await;
    source
        .run("CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES")
        .await;
    let name = unique_name("no-kafka");
    let replicate = format!(
        "replicate {name} --from {} --to {} --wait",
        source.url(),
        copy.url()
    );

    let (mut server, url, _) = start(folder, "--no-kafka --log-limit=64MiB local").await;
    let refusal = kcctl(&url, &format!("{replicate} --topic-per-table"), 1).await;
    // Both connectors are rejected, and the planner replaces that with one finding of its own.
    assert!(
        refusal.matches("a topic per table").count() == 1 && refusal.contains("--ordered"),
        "{refusal}"
    );
    kcctl(&url, &replicate, 0).await;
    let loaded = copy.sql(FIRST_ROW).await;

    server.kill().unwrap();
    std::fs::write(
        folder.join("local"),
        format!("{NO_ADMIN_PORT}rest.advertised.host.name=other"),
    )
    .unwrap();
    let (mut server, url, _) = start(folder, "--no-kafka local").await;
    copy_a_row(&source, &copy).await;
    kcctl(&url, &format!("verify {name}-source --sink {name}-sink"), 0).await;

    drain(&mut server, &url, &name).await;
    assert!(server.terminate(TIMEOUT).await.unwrap().success());
    let (server, url, _) = start(folder, "kafka").await;
    kcctl(&url, &format!("resume connector {name}-source"), 0).await;
    copy_a_row(&source, &copy).await;
    assert_eq!(copy.sql(FIRST_ROW).await, loaded, "{}", server.output().unwrap());
    kcctl(&url, &format!("delete pipeline {name} --yes"), 0).await;
    assert_eq!(source.sql(RESOURCES).await.trim(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_refuses_brokers_workers_and_nodes() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    std::fs::write(folder.join("local"), NO_ADMIN_PORT).unwrap();
    let (_server, _, grpc) = start(folder, "--no-kafka local").await;
    let worker = format!("{}control.plane.endpoints={grpc}", kafka_worker(&services));
    std::fs::write(folder.join("kafka"), worker).unwrap();
    let join = format!("--node-id=2 --join={grpc}");

    for (arguments, message) in [
        ("", "`--no-kafka` runs ordered copies"),
        ("local", "`--no-kafka` runs ordered copies"),
        ("--no-kafka kafka", "`bootstrap.servers` cannot be combined"),
        ("--no-kafka --import", "`--import` needs Kafka"),
        (&format!("--no-kafka {join}"), ALONE),
    ] {
        let mut refused = spawn(
            folder,
            "towpath",
            &format!("server {NODE} --data-dir=other {arguments}"),
        );
        let code = refused.wait(TIMEOUT).await.unwrap().code();
        let output = refused.output().unwrap();
        assert!(code == Some(64) && output.contains(message), "{output}");
    }
    let node = format!("{NODE} --data-dir=node {join}");
    for (name, arguments) in [("towpath-worker", "kafka"), ("towpath-control-plane", &node)] {
        let mut refused = spawn(folder, name, arguments);
        refused.wait_for_line(ALONE, TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_names_the_variables_that_it_ignores() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("local"), NO_ADMIN_PORT).unwrap();
    let mut command = program("towpath");
    command
        .current_dir(&folder)
        .args(format!("server {NODE} --no-kafka local").split(' '))
        .env("CONNECT_CONFIG_PROVIDERS", "env")
        .env("CONNECT_PORT", "tcp://kubernetes-service.invalid:8083");
    let mut server = Process::spawn(command, folder.path().join("output")).unwrap();
    let line = server
        .wait_for_line("no effect with `--no-kafka`", TIMEOUT)
        .await
        .unwrap();
    assert!(
        line.contains("CONNECT_CONFIG_PROVIDERS") && !line.contains("CONNECT_PORT"),
        "{line}"
    );
}
