//! A test control plane on free ports, and its clients.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Method, Response, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_raft::ClusterStore;
use towpath_server::{Config, ControlPlane, Group, RunError, Storage};
use towpath_types::NodeId;

use crate::worker::{ScriptedWorker, WorkerOptions};

const ANY_PORT: &str = "127.0.0.1:0";
/// How long a test waits for a condition. Long enough for a machine that is busy with other tests.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
/// The default worker lease: long enough that no worker expires during a test, however busy the machine is.
pub(crate) const LONG_LEASE: Duration = Duration::from_secs(600);
/// The lease for tests that wait for it to expire. If the test stalls for this long, its healthy workers expire too.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(2);

pub(crate) struct Cluster {
    pub(crate) rest: SocketAddr,
    pub(crate) grpc: SocketAddr,
    lease: Duration,
    client: reqwest::Client,
    shutdown: CancellationToken,
    node: JoinSet<Result<(), RunError>>,
}

impl Cluster {
    pub(crate) async fn in_memory() -> Self {
        Self::start(Storage::Memory, LONG_LEASE).await
    }

    pub(crate) async fn with_short_lease() -> Self {
        Self::start(Storage::Memory, SHORT_LEASE).await
    }

    pub(crate) async fn on_disk(data_dir: &Path) -> Self {
        Self::on_disk_with_lease(data_dir, LONG_LEASE).await
    }

    pub(crate) async fn on_disk_with_lease(data_dir: &Path, lease: Duration) -> Self {
        let storage = Storage::Disk {
            data_dir: data_dir.to_owned(),
            node: NodeId(1),
            peer_address: ANY_PORT.to_owned(),
            advertised_host: None,
            group: Group::Alone,
            restore: None,
        };
        Self::start(storage, lease).await
    }

    pub(crate) async fn on(store: Arc<dyn ClusterStore>) -> Self {
        Self::start(Storage::Given(store), LONG_LEASE).await
    }

    async fn start(storage: Storage, lease: Duration) -> Self {
        let config = Config {
            rest_address: ANY_PORT.to_owned(),
            grpc_address: ANY_PORT.to_owned(),
            storage,
            lease,
            ..Config::in_memory()
        };
        let shutdown = CancellationToken::new();
        let running = ControlPlane::start(config, shutdown.clone()).await.unwrap();
        let (rest, grpc) = (running.rest_address, running.grpc_address);
        let mut node = JoinSet::new();
        node.spawn(running.join());
        Self {
            rest,
            grpc,
            lease,
            client: towpath_testkit::http::client(),
            shutdown,
            node,
        }
    }

    /// Starts a cluster with one worker that has every recorded plugin.
    pub(crate) async fn with_worker() -> (Self, ScriptedWorker) {
        let cluster = Self::in_memory().await;
        let worker = cluster.join("worker-1:8083").await;
        (cluster, worker)
    }

    pub(crate) async fn join(&self, id: &str) -> ScriptedWorker {
        let options = WorkerOptions {
            lease: self.lease,
            ..WorkerOptions::named(id)
        };
        ScriptedWorker::start(self.grpc, options).await
    }

    pub(crate) async fn stop(mut self) {
        self.shutdown.cancel();
        self.node.join_next().await.unwrap().unwrap().unwrap();
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.rest)
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.client.request(method, self.url(path))
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        Answer::from_response(self.request(Method::GET, path).send().await.unwrap()).await
    }

    pub(crate) async fn send(&self, method: Method, path: &str) -> Answer {
        Answer::from_response(self.request(method, path).send().await.unwrap()).await
    }

    pub(crate) async fn send_json(&self, method: Method, path: &str, body: &Value) -> Answer {
        self.send_text(method, path, body.to_string()).await
    }

    pub(crate) async fn send_text(
        &self,
        method: Method,
        path: &str,
        body: impl Into<reqwest::Body>,
    ) -> Answer {
        let request = self
            .request(method, path)
            .header("Content-Type", "application/json")
            .body(body);
        Answer::from_response(request.send().await.unwrap()).await
    }

    pub(crate) async fn create(&self, name: &str) -> Answer {
        self.send_json(
            Method::POST,
            "/connectors",
            &json!({"name": name, "config": source_config()}),
        )
        .await
    }

    /// Polls `path` with GET until the response satisfies `is_wanted`.
    pub(crate) async fn wait_for(&self, path: &str, is_wanted: impl Fn(&Answer) -> bool) -> Answer {
        let begun = tokio::time::Instant::now();
        loop {
            let answer = self.get(path).await;
            if is_wanted(&answer) {
                return answer;
            }
            assert!(begun.elapsed() < DEADLINE, "{path} still answers {answer:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the connector and exactly `tasks` tasks are RUNNING.
    pub(crate) async fn wait_until_running(&self, name: &str, tasks: usize) -> Answer {
        self.wait_for(&format!("/connectors/{name}/status"), |answer| {
            let states = answer.body["tasks"]
                .as_array()
                .map(Vec::as_slice)
                .unwrap_or_default();
            answer.body["connector"]["state"] == "RUNNING"
                && states.len() == tasks
                && states.iter().all(|task| task["state"] == "RUNNING")
        })
        .await
    }
}

pub(crate) fn source_config() -> Value {
    json!({"connector.class": "FileStreamSource", "tasks.max": "1", "file": "/data/in.txt", "topic": "rec-topic"})
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: reqwest::header::HeaderMap,
    pub(crate) text: String,
    /// The response body. Null if it is not JSON.
    pub(crate) body: Value,
}

impl Answer {
    pub(crate) async fn from_response(response: Response) -> Self {
        let (status, headers) = (response.status(), response.headers().clone());
        let text = response.text().await.unwrap();
        let body = serde_json::from_str(&text).unwrap_or_default();
        Self {
            status,
            headers,
            text,
            body,
        }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(crate) fn message(&self) -> &str {
        self.body["message"].as_str().unwrap_or_default()
    }

    /// Asserts an error response with this status and message, and no other fields.
    #[track_caller]
    pub(crate) fn assert_error(&self, status: u16, message: &str) {
        assert_eq!((self.status.as_u16(), self.message()), (status, message));
        assert_eq!(self.body, json!({"error_code": status, "message": message}));
        assert_eq!(self.header("content-type"), Some("application/json"));
    }
}
