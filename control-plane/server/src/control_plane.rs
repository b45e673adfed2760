//! The life cycle of a node: it builds its components, listens, runs until it is told to stop, and then drains.
//!
//! Shutdown order:
//! 1. Wait until the majority can spare this node, if a supervisor manages the group. Then finish the backfill requests
//!    in progress, and transfer leadership, if this node is the leader.
//! 2. Stop accepting requests, and end worker sessions and watches.
//! 3. Wait for in-flight requests, up to the drain deadline.
//! 4. Stop the reconcile loop and close the store.

mod ports;
mod services;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_raft::{ClusterStore, Role, StoreMetrics, Timing};

use self::ports::{Ports, Routes};
use self::services::{grpc_services, report_replication, report_serving};
use crate::app::Node;
use crate::config::{Config, ConfigError, check_election_timeout, checked_lease};
use crate::embedding::Embedding;
use crate::forward::Forward;
use crate::guard::{Guard, Permit};
use crate::metrics::{MeteredStore, Metrics, MetricsWriter};
use crate::scheduler::Scheduler;
use crate::sessions::{NoProbe, TcpPorts, WorkerPorts};
use crate::startup::StartError;
use crate::{grpc, router, storage};

/// Why a node stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("a server task ended unexpectedly")]
    Ended,
    /// The store failed. Its state may be wrong, so the node must stop serving requests.
    #[error("the store of the cluster state has stopped: {reason}")]
    Store { reason: String },
    #[error("a part of the control plane panicked")]
    Panicked(#[source] tokio::task::JoinError),
}

/// A node of the control plane.
#[derive(Debug)]
pub struct ControlPlane;

/// A running node. Dropping it aborts the node; use [`Running::join`] for a graceful shutdown.
#[derive(Debug)]
pub struct Running {
    pub rest_address: SocketAddr,
    pub grpc_address: SocketAddr,
    node: Arc<Node>,
    parts: JoinSet<()>,
    streams: TaskTracker,
    store: Arc<dyn ClusterStore>,
    guard: Arc<Guard>,
    drain_deadline: Duration,
    embedding: Arc<Embedding>,
    metrics: Metrics,
    /// Cancelled to request a shutdown.
    shutdown: CancellationToken,
    /// Cancelled to stop the node's background tasks.
    stop: CancellationToken,
}

impl ControlPlane {
    /// Starts a node, which is ready for requests when this returns. To stop it, cancel `shutdown` and await
    /// [`Running::join`].
    ///
    /// # Errors
    /// Fails if an address is in use or the store cannot be opened.
    pub async fn start(config: Config, shutdown: CancellationToken) -> Result<Running, StartError> {
        // Validate the lease before opening any port or store.
        checked_lease(config.lease)?;
        check_election_timeout(config.election_timeout)?;
        let security = &config.security;
        let stop = CancellationToken::new();
        let ports = Ports::bind(&config).await?;
        let rest_address = ports.rest_address;
        let grpc_address = ports.grpc_address;
        let opened = open_storage(&config, &ports).await?;
        let measured = MeteredStore::new(opened.cluster);
        let store: Arc<dyn ClusterStore> = Arc::clone(&measured) as _;
        let scheduler = Scheduler::new(
            Arc::clone(&store),
            config.lease,
            config.placement.clone(),
            worker_ports(&config),
            stop.clone(),
        )?;
        if let Some(source) = ports.guard.tenant_source() {
            scheduler.directory().tenants.read_from(source);
        }
        let lacks_kafka = &scheduler.directory().lacks_kafka;
        lacks_kafka.store(config.lacks_kafka, Ordering::Relaxed);
        let embedding = Arc::new(Embedding::new(!config.reports_start));
        let node = Node::new(
            Arc::clone(&store),
            scheduler.directory(),
            Arc::clone(&embedding),
            security.authority.clone(),
            stop.clone(),
        );
        let metrics = Metrics::new(&measured, scheduler.directory(), security.tls.clone());
        let streams = scheduler.streams();
        let sessions = scheduler.service();
        let api = grpc::GrpcApi::new(Arc::clone(&node), streams.clone(), stop.clone());
        let mut parts = JoinSet::new();
        parts.spawn(scheduler.run());
        parts.spawn(Arc::clone(&node).run(Permit::for_node(ports.guard.audit())));
        let forward = Forward::new(Arc::clone(&store), security.dialer());
        let rest = || router::router(Arc::clone(&node), forward.clone());
        let (services, health) = grpc_services(api, sessions)?;
        report_serving(&health).await;
        parts.spawn(report_replication(health, Arc::clone(&store), stop.clone()));
        let routes = Routes {
            rest: metrics.instrument_rest(rest()),
            grpc: metrics.instrument_grpc(router::grpc_port(services, rest(), forward.clone())),
            peers: opened.peers,
        };
        let guard = Arc::clone(&ports.guard);
        ports.serve(routes, &mut parts, &stop);
        parts.spawn(metrics.clone().export(stop.clone()));
        if let Some(tls) = security.tls.clone() {
            parts.spawn(tls.warn_before_expiry(stop.clone()));
        }
        if let Some(joining) = opened.joining {
            parts.spawn(joining.run(stop.clone()));
        }

        tracing::info!(rest = %rest_address, grpc = %grpc_address, "control plane is listening");
        Ok(Running {
            rest_address,
            grpc_address,
            node,
            parts,
            streams,
            store,
            guard,
            drain_deadline: config.drain_deadline,
            embedding,
            metrics,
            shutdown,
            stop,
        })
    }
}

async fn open_storage(config: &Config, ports: &Ports<'_>) -> Result<storage::Opened, StartError> {
    if config.lacks_kafka && !config.storage.is_alone() {
        return Err(ConfigError::NeedsKafka.into());
    }
    let timing = Timing::with_election_timeout(config.election_timeout);
    let dialer = config.security.dialer();
    let logins = ports.guard.group_logins();
    let opened = storage::open(&config.storage, ports.grpc_address, dialer, timing, logins).await?;
    // Refuse to run without Kafka if the group has several members. It may have grown while it still used Kafka.
    if config.lacks_kafka && opened.cluster.members().len() > 1 {
        return Err(ConfigError::NeedsKafka.into());
    }
    Ok(opened)
}

impl Running {
    /// Signals that the embedding process has finished starting. See [`Config::reports_start`].
    pub fn started(&self) {
        self.embedding.mark_started();
    }

    /// Returns the embedding process's state, for use after [`Self::join`] has taken the node.
    pub fn embedding(&self) -> Arc<Embedding> {
        Arc::clone(&self.embedding)
    }

    /// Returns a bearer token with the `editor` role for the embedding process. Only the first call returns one, and
    /// only if there is an access file. No other node knows the token, so it works only while this node is the leader.
    pub fn issue_own_token(&self) -> Option<String> {
        self.guard.issue_own_token()
    }

    /// Returns a function that reads the ID of this node's Raft group, which a joining node learns only later.
    pub fn group_id_reader(&self) -> Arc<dyn Fn() -> Option<String> + Send + Sync> {
        let store = Arc::clone(&self.store);
        Arc::new(move || store.group_id())
    }

    /// Adds the metrics of this process's worker to `/metrics`, for as long as the caller keeps `worker`.
    pub fn include_worker_metrics(&self, worker: &MetricsWriter) {
        self.metrics.include_worker(worker);
    }

    /// Returns a function that writes what `/metrics` serves.
    pub fn metrics_writer(&self) -> MetricsWriter {
        let metrics = self.metrics.clone();
        Arc::new(move |out| metrics.write_served(out))
    }

    /// Waits until the store has failed, as on a full disk. It does not recover.
    pub async fn store_failed(&self) -> RunError {
        store_failure(self.store.metrics()).await
    }

    /// Waits until a shutdown is requested or a component fails, then drains.
    ///
    /// # Errors
    /// Fails if a component stopped unexpectedly.
    pub async fn join(mut self) -> Result<(), RunError> {
        // Biased, so that a task that exits because of a shutdown or a store failure is not reported as the cause.
        let outcome = tokio::select! {
            biased;
            () = self.shutdown.cancelled() => Ok(()),
            failure = store_failure(self.store.metrics()) => Err(failure),
            Some(ended) = self.parts.join_next() => Err(ended.map_or_else(RunError::Panicked, |()| RunError::Ended)),
        };

        if outcome.is_ok() {
            tokio::select! {
                () = self.store.wait_until_spare() => {}
                _ = store_failure(self.store.metrics()) => {}
            }

            let changes = tokio::time::timeout(self.drain_deadline, self.node.finish_pipeline_changes());
            if changes.await.is_err() {
                tracing::warn!(
                    "a change of a pipeline is still in progress, so its request must be repeated"
                );
            }
            let backfills = tokio::time::timeout(self.drain_deadline, self.node.finish_backfills());
            if backfills.await.is_err() {
                tracing::warn!("a backfill request is still in progress, so the next leader must finish it");
            }
            // Transfer leadership while this node still serves requests, so that it can forward them to the new leader.
            self.store.hand_over().await;
        }

        self.stop.cancel();
        self.streams.close();
        let drained = tokio::time::timeout(self.drain_deadline, async {
            self.streams.wait().await;
            while self.parts.join_next().await.is_some() {}
        });
        if drained.await.is_err() {
            let streams = self.streams.len();
            let parts = self.parts.len();
            tracing::warn!(
                streams,
                parts,
                "the drain deadline has passed: aborting the remaining streams and tasks"
            );
        }

        self.parts.shutdown().await;
        self.store.shutdown().await;
        tracing::info!("control plane has stopped");
        outcome
    }
}

async fn store_failure(mut metrics: watch::Receiver<StoreMetrics>) -> RunError {
    let reason = match metrics.wait_for(|now| now.role == Role::Stopped).await {
        Ok(now) => now.failure.clone(),
        Err(_) => None,
    };
    RunError::Store {
        reason: reason.unwrap_or_else(|| "the error above this one says why".to_owned()),
    }
}

fn worker_ports(config: &Config) -> Arc<dyn WorkerPorts> {
    if config.probes_workers {
        Arc::new(TcpPorts)
    } else {
        Arc::new(NoProbe)
    }
}
