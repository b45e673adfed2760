//! Moves connectors from Kafka Connect to Towpath and back, using the same worker configuration and the same connector
//! configurations for both.

mod formats;
mod import;
mod jdbc_source;
mod live;
mod ownership;
mod shadow;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_testkit::{Process, Service, Services, free_port, wait_until, wait_until_eq};

use crate::programs::program;
use crate::rest::Rest;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Simulates a Kafka Connect user's machine, which runs one worker at a time, of either kind, from the same
/// configuration file.
struct Machine {
    folder: TempDir,
    /// The REST API at the worker's `listeners` address.
    rest: Rest,
    running: Vec<Process>,
    starts: usize,
    control_plane: [String; 3],
}

impl Machine {
    fn new(kafka: &str, name: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [port, rest, grpc, admin] = [(); 4].map(|()| free_port().unwrap());
        let file = format!(
            "bootstrap.servers={kafka}\n\
             group.id={name}\n\
             listeners=http://127.0.0.1:{port}\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\n\
             config.storage.topic={name}-configs\n\
             config.storage.replication.factor=1\n\
             offset.storage.topic={name}-offsets\n\
             offset.storage.replication.factor=1\n\
             offset.storage.partitions=5\n\
             status.storage.topic={name}-status\n\
             status.storage.replication.factor=1\n\
             plugin.discovery=hybrid_warn\n\
             control.plane.endpoints=127.0.0.1:{grpc}\n\
             worker.admin.listener=127.0.0.1:{admin}\n"
        );
        std::fs::write(folder.path().join("worker.properties"), file).unwrap();
        Self {
            rest: Rest::new(format!("http://127.0.0.1:{port}")),
            running: Vec::new(),
            starts: 0,
            control_plane: [
                format!("--rest-address=127.0.0.1:{rest}"),
                format!("--grpc-address=127.0.0.1:{grpc}"),
                "--peer-address=127.0.0.1:0".to_owned(),
            ],
            folder,
        }
    }

    fn spawn(&mut self, mut command: Command) {
        command.current_dir(self.folder.path());
        self.starts += 1;
        let log = self.folder.path().join(format!("{}.log", self.starts));
        self.running.push(Process::spawn(command, log).unwrap());
    }

    async fn start_java(&mut self) {
        let services = concat!(env!("CARGO_MANIFEST_DIR"), "/../services");
        let mut command = Command::new(services);
        command
            .args(["kafka-tool", "org.apache.kafka.connect.cli.ConnectDistributed"])
            .arg(self.folder.path().join("worker.properties"))
            // Pass this flag so that the launcher does not prepend its own `--bootstrap-server`. The Java class ignores
            // all arguments after its configuration file.
            .args(["--bootstrap-server", "none"]);
        self.spawn(command);
        self.wait_ready().await;
    }

    async fn start_towpath(&mut self) {
        self.start_towpath_with(&[]).await;
    }

    async fn start_towpath_with(&mut self, node_flags: &[&str]) {
        let mut control_plane = program("towpath-control-plane");
        control_plane
            .args(&self.control_plane)
            .args(node_flags)
            .arg("--data-dir")
            .arg(self.folder.path().join("control-plane"));
        self.spawn(control_plane);
        let mut worker = program("towpath-worker");
        worker.arg(self.folder.path().join("worker.properties"));
        self.spawn(worker);
        self.wait_ready().await;
    }

    /// Polls `/health`, as a readiness probe does.
    async fn wait_ready(&self) {
        let healthy = || async {
            let answer = towpath_testkit::http::get(format!("{}/health", self.rest.base)).await;
            answer.is_ok_and(|answer| answer.status().is_success())
        };
        if let Err(error) = wait_until("the worker's port to be healthy", TIMEOUT, healthy).await {
            panic!("{error}\n{}", self.logs());
        }
    }

    /// Sends SIGTERM to each process, starting with the worker.
    async fn stop(&mut self) {
        while let Some(mut process) = self.running.pop() {
            process.terminate(TIMEOUT).await.unwrap();
        }
    }

    fn logs(&self) -> String {
        let log = |number| std::fs::read_to_string(self.folder.path().join(format!("{number}.log")));
        (1..=self.starts).filter_map(|number| log(number).ok()).collect()
    }

    fn config(&self, class: &str, file: &str, more: (&str, &str)) -> Value {
        let mut config = json!({ "connector.class": class, "file": self.folder.path().join(file) });
        config[more.0] = json!(more.1);
        config
    }
}

fn lines(count: usize) -> String {
    (0..count).map(|number| format!("{number}\n")).collect()
}

async fn wait_lines(machine: &Machine, output: &Path, count: usize) {
    let copied = || async { std::fs::read_to_string(output).unwrap_or_default() };
    let waited = wait_until_eq("each line once", TIMEOUT, lines(count), copied).await;
    if let Err(error) = waited {
        panic!("{error}\n{}", machine.logs());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn source_and_sink_migrate_back_and_forth_between_kafka_connect_and_towpath() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = format!("moving-{}", towpath_testkit::process_tag());
    let mut machine = Machine::new(services.kafka_bootstrap(), &name);
    let (input, output) = (
        machine.folder.path().join("in.txt"),
        machine.folder.path().join("out.txt"),
    );
    let source = machine.config("FileStreamSource", "in.txt", ("topic", &name));
    let sink = machine.config("FileStreamSink", "out.txt", ("topics", &name));
    let names = [format!("{name}-source"), format!("{name}-sink")];

    std::fs::write(&input, lines(100)).unwrap();
    machine.start_java().await;
    machine.rest.create(&names[0], source.clone()).await;
    machine.rest.create(&names[1], sink.clone()).await;
    wait_lines(&machine, &output, 100).await;
    machine.stop().await;

    std::fs::write(&input, lines(200)).unwrap();
    machine.start_towpath().await;
    // A script that creates connectors through the worker's port still works.
    machine.rest.create(&names[0], source).await;
    machine.rest.create(&names[1], sink).await;
    wait_lines(&machine, &output, 200).await;
    machine.stop().await;

    std::fs::write(&input, lines(300)).unwrap();
    machine.start_java().await;
    wait_lines(&machine, &output, 300).await;
    machine.stop().await;

    std::fs::write(&input, lines(400)).unwrap();
    machine.start_towpath().await;
    wait_lines(&machine, &output, 400).await;
    for name in &names {
        let path = format!("/connectors/{name}");
        assert_eq!(machine.rest.call(Method::DELETE, &path, None).await.0, 204);
    }
    machine.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_workers_start_with_configs_that_differ_only_in_listeners() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = format!("listeners-{}", towpath_testkit::process_tag());
    let mut machine = Machine::new(services.kafka_bootstrap(), &name);
    let file = machine.folder.path().join("worker.properties");
    // Remove the admin listener, which Kafka Connect's configuration files do not have.
    let text = std::fs::read_to_string(&file).unwrap();
    let lines = text
        .lines()
        .filter(|line| !line.starts_with("worker.admin.listener"));
    let text: String = lines.map(|line| format!("{line}\n")).collect();
    std::fs::write(&file, &text).unwrap();
    machine.start_towpath().await;

    let first = machine.rest.base.clone();
    machine.rest = Rest::new(format!("http://127.0.0.1:{}", free_port().unwrap()));
    let other = machine.folder.path().join("other.properties");
    std::fs::write(&other, text.replace(&first, &machine.rest.base)).unwrap();
    let mut worker = program("towpath-worker");
    worker.arg(&other);
    machine.spawn(worker);
    machine.wait_ready().await;
    // The root names the version and the commit, as Kafka Connect does.
    assert!(machine.rest.get("/").await["version"].is_string());
    machine.stop().await;
}
