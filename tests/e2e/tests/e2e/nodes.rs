//! A control plane of several nodes, and a worker that knows all of them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_testkit::{LONG_LEASE, Process, free_port, wait_for_count, wait_until};

use crate::programs::program;
use crate::rest::Rest;

pub(crate) const READY: Duration = Duration::from_secs(30);

/// The REST, gRPC and peer ports.
type Ports = [u16; 3];

pub(crate) struct Node {
    pub(crate) number: usize,
    pub(crate) rest: Rest,
    pub(crate) grpc_port: u16,
    pub(crate) process: Process,
    ports: Ports,
}

/// The processes of a multi-node control plane and its worker. Dropping it kills them.
pub(crate) struct Group {
    pub(crate) nodes: Vec<Node>,
    worker: Process,
    folder: TempDir,
    arguments: Vec<String>,
}

impl Group {
    /// Starts three nodes as the initial members of a group.
    pub(crate) async fn start(kafka: &str) -> Self {
        Self::start_with(kafka, &[]).await
    }

    /// Like [`Self::start`], with extra arguments for each node.
    pub(crate) async fn start_with(kafka: &str, arguments: &[&str]) -> Self {
        Self::launch(kafka, arguments, |_| None).await
    }

    /// Like [`Self::start`], but limits the first node's file size to `blocks` blocks of 512 bytes.
    pub(crate) async fn start_limited(kafka: &str, blocks: u32) -> Self {
        Self::launch(kafka, &[], |number| (number == 1).then_some(blocks)).await
    }

    async fn launch(kafka: &str, extra: &[&str], limit: impl Fn(usize) -> Option<u32>) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let ports: Vec<Ports> = (0..3).map(|_| [(); 3].map(|()| free_port().unwrap())).collect();
        let members: Vec<String> = ports
            .iter()
            .zip(1..)
            .map(|([_, grpc, peer], number)| format!("{number}=127.0.0.1:{peer}/{grpc}"))
            .collect();
        let mut arguments = vec![format!("--initial-members={}", members.join(","))];
        arguments.extend(extra.iter().map(ToString::to_string));
        let numbered = ports.iter().zip(1..);
        let nodes = numbered.map(|(ports, number)| {
            let command = limited(limit(number));
            spawn_node(command, folder.path(), number, *ports, &arguments)
        });
        let nodes = nodes.collect();
        let worker = spawn_worker(folder.path(), kafka, &ports);
        let group = Self {
            nodes,
            worker,
            folder,
            arguments,
        };
        group.wait_ready().await;
        group
    }

    /// Waits until every node responds and has caught up. A node forwards requests while it is still behind.
    pub(crate) async fn wait_ready(&self) {
        let mut latest = 0;
        for node in &self.nodes {
            node.wait_plugins().await;
            latest = latest.max(node.applied_index().await);
        }
        for node in &self.nodes {
            let waited = wait_for_count("the applied index", READY, latest, || node.applied_index()).await;
            waited.unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
        }
    }

    /// Starts an additional local node with these arguments.
    pub(crate) fn spawn(&self, number: usize, arguments: &[String]) -> Node {
        let ports = [(); 3].map(|()| free_port().unwrap());
        spawn_node(control_plane(), self.folder.path(), number, ports, arguments)
    }

    /// Restarts a node that has exited, with its existing data. It does not wait, because there may be no majority.
    pub(crate) fn restart(&mut self, index: usize) {
        let Node { number, ports, .. } = self.nodes[index];
        self.start_again(index, number, ports, &self.arguments.clone());
    }

    /// Like [`Self::restart`], with additional arguments.
    pub(crate) fn restart_with(&mut self, index: usize, arguments: &[String]) {
        let Node { number, ports, .. } = self.nodes[index];
        let arguments = [&self.arguments[..], arguments].concat();
        self.start_again(index, number, ports, &arguments);
    }

    /// Like [`Self::restart`], but on a peer port that the other nodes do not know.
    pub(crate) fn restart_unreachable(&mut self, index: usize) {
        let Node { number, ports, .. } = self.nodes[index];
        let [rest, grpc, _] = ports;
        let moved = [rest, grpc, free_port().unwrap()];
        self.start_again(index, number, moved, &self.arguments.clone());
        self.nodes[index].ports = ports;
    }

    fn start_again(&mut self, index: usize, number: usize, ports: Ports, arguments: &[String]) {
        self.nodes[index] = spawn_node(control_plane(), self.folder.path(), number, ports, arguments);
    }

    /// The leader's index in `nodes`.
    pub(crate) async fn leading(&self) -> usize {
        let number = self.leader().await;
        let found = self.nodes.iter().position(|node| node.number == number);
        found.expect("the leader is one of the nodes")
    }

    /// The leader's node ID, as reported by the nodes.
    pub(crate) async fn leader(&self) -> usize {
        let leader = || {
            let members = self.nodes.iter().find_map(kcctl_members)?;
            let leader = members
                .into_iter()
                .find(|member| member["leader"] == json!(true))?;
            usize::try_from(leader["node"].as_u64()?).ok()
        };
        let is_led = || async { leader().ok_or_else(|| "there is none".to_owned()) };
        wait_until("a leader", READY, is_led).await.unwrap()
    }

    pub(crate) fn file(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The node's data directory.
    pub(crate) fn data(&self, index: usize) -> PathBuf {
        self.path(&format!("node-{}", self.nodes[index].number))
    }

    /// What the worker has logged.
    pub(crate) fn worker_log(&self) -> String {
        self.worker.output().expect("the worker's log can be read")
    }
}

impl Node {
    pub(crate) async fn wait_plugins(&self) {
        let ready = || async {
            let Ok(answer) =
                towpath_testkit::http::get(format!("{}/connector-plugins", self.rest.base)).await
            else {
                return false;
            };
            let plugins: Value = answer.json().await.unwrap_or_default();
            plugins.as_array().is_some_and(|plugins| !plugins.is_empty())
        };
        let waited = wait_until("the node to know the plugins", READY, ready).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
    }

    async fn applied_index(&self) -> u64 {
        let response = towpath_testkit::http::get(format!("{}/metrics", self.rest.base)).await;
        let metrics = response.unwrap().text().await.unwrap();
        let index = metrics
            .lines()
            .find_map(|line| line.strip_prefix("towpath_log_applied_index "));
        index.expect("every node has this metric").parse().unwrap()
    }

    pub(crate) fn log(&self) -> String {
        self.process.output().expect("the node's log can be read")
    }
}

pub(crate) fn control_plane() -> Command {
    program("towpath-control-plane")
}

/// Simulates a full disk with a file size limit, which makes writes fail in the same way.
fn limited(blocks: Option<u32>) -> Command {
    let Some(blocks) = blocks else {
        return control_plane();
    };
    let mut command = Command::new("sh");
    let script = format!(r#"trap "" XFSZ; ulimit -f {blocks}; exec "$0" "$@""#);
    command.arg("-c").arg(script).arg(control_plane().get_program());
    command.envs([LONG_LEASE]);
    command
}

fn spawn_node(
    mut command: Command,
    folder: &Path,
    number: usize,
    ports: Ports,
    arguments: &[String],
) -> Node {
    let [rest, grpc, peer] = ports;
    command
        .arg(format!("--node-id={number}"))
        .arg(format!("--rest-address=127.0.0.1:{rest}"))
        .arg(format!("--grpc-address=127.0.0.1:{grpc}"))
        .arg(format!("--peer-address=127.0.0.1:{peer}"))
        .arg("--data-dir")
        .arg(folder.join(format!("node-{number}")))
        .args(arguments)
        .env("NO_COLOR", "1");
    let log = folder.join(format!("node-{number}.log"));
    Node {
        number,
        rest: Rest::new(format!("http://127.0.0.1:{rest}")),
        grpc_port: grpc,
        process: Process::spawn(command, log).expect("the node starts"),
        ports,
    }
}

fn spawn_worker(folder: &Path, kafka: &str, ports: &[Ports]) -> Process {
    let endpoints: Vec<String> = ports
        .iter()
        .map(|[_, grpc, _]| format!("127.0.0.1:{grpc}"))
        .collect();
    let properties = folder.join("worker.properties");
    let text = format!(
        "bootstrap.servers={kafka}\ngroup.id=group\ncontrol.plane.endpoints={}\nworker.admin.listener=127.0.0.1:0\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=500\n",
        endpoints.join(",")
    );
    std::fs::write(&properties, text).expect("the folder can be written to");
    let mut command = program("towpath-worker");
    command.arg(&properties).env("NO_COLOR", "1");
    Process::spawn(command, folder.join("worker.log")).expect("the worker starts")
}

pub(crate) fn kcctl(node: &Node, arguments: &[&str]) -> std::process::Output {
    let mut command = program("kcctl");
    command.arg(format!("--cluster=grpc://127.0.0.1:{}", node.grpc_port));
    command.args(arguments).output().expect("kcctl runs")
}

pub(crate) fn kcctl_members(node: &Node) -> Option<Vec<Value>> {
    let output = kcctl(node, &["cluster", "members", "-o", "json"]);
    output
        .status
        .success()
        .then(|| serde_json::from_slice(&output.stdout).expect("a JSON array"))
}

pub(crate) fn source(file: &str, topic: &str) -> Value {
    json!({ "connector.class": "FileStreamSource", "tasks.max": "1", "file": file, "topic": topic })
}
