//! The server's control plane node. It has its own threads, so that busy tasks cannot delay elections or heartbeats.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::runtime::Runtime;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use towpath_server::{ControlPlane, Embedding, RunError};

use super::ServerError;
use super::ports::NodePorts;
use crate::addresses::local;
use crate::takeover::ClusterIdReader;

/// The number of runtime threads, which is the same as in `towpath-control-plane`.
const THREADS: usize = 2;

/// A running node.
pub(super) struct Node {
    pub(super) rest_address: SocketAddr,
    /// The node's gRPC address (`host:port`) for clients in this process, which connect with the worker's dialer.
    pub(super) endpoint: String,
    /// The bearer token for clients in this process, if there is an access file.
    pub(super) token: Option<String>,
    pub(super) cluster_id: ClusterIdReader,
    pub(super) embedding: Arc<Embedding>,
    shutdown: CancellationToken,
    running: JoinSet<Result<(), RunError>>,
    _threads: Threads,
}

/// A runtime that may be dropped inside another runtime.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Node {
    /// Starts the node, without waiting for a quorum. If the node fails later, it cancels `failed`.
    pub(super) async fn start(ports: NodePorts, failed: CancellationToken) -> Result<Self, ServerError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("control-plane")
            .enable_all()
            .build()
            .map_err(ServerError::Threads)?;
        let handle = runtime.handle().clone();
        let threads = Threads(Some(runtime));

        let shutdown = CancellationToken::new();
        let mut starting = JoinSet::new();
        starting.spawn_on(ControlPlane::start(ports.config, shutdown.clone()), &handle);
        let node = joined(starting.join_next().await)??;

        let endpoint = match ports.certified_host {
            Some(host) => format!("{host}:{}", node.grpc_address.port()),
            None => local(node.grpc_address).to_string(),
        };
        let rest_address = node.rest_address;
        let embedding = node.embedding();
        let token = node.issue_own_token();
        let cluster_id = node.group_id_reader();

        let mut running = JoinSet::new();
        let run = async move {
            let _ends_the_server = failed.drop_guard();
            node.join().await
        };
        running.spawn_on(run, &handle);
        Ok(Self {
            rest_address,
            endpoint,
            token,
            cluster_id,
            embedding,
            shutdown,
            running,
            _threads: threads,
        })
    }

    /// Stops the node gracefully. Returns its error if it had already failed.
    pub(super) async fn stop(mut self) -> Result<(), RunError> {
        self.shutdown.cancel();
        joined(self.running.join_next().await)?
    }
}

fn joined<T>(outcome: Option<Result<T, JoinError>>) -> Result<T, RunError> {
    outcome.ok_or(RunError::Ended)?.map_err(RunError::Panicked)
}
