//! Starts a control plane and a worker in this process, and stops them in order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_kafka_api::KafkaClients;
use towpath_runtime::unit::Environment;
use towpath_server::{
    Config, ControlPlane, MetricsWriter, OwnerToken, RunError, Running, Security, StartError, Storage,
};
use towpath_transport::{Authority, AuthorityError, Dialer, Protection, Subject, Tls};
use towpath_worker::{RunningWorker, Worker, WorkerError, WorkerSettings};

use crate::addresses::local;

/// How long the worker may take to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The worker lease when the control plane stores its state on disk. It is long because no other worker could take
/// over, so a short lease would only stop the tasks when the disk is slow.
const DISK_LEASE: Duration = Duration::from_secs(20);
/// The drain deadline when the control plane stores its state on disk. It is short because the worker stops first, so
/// checks in progress cannot finish and would only delay Ctrl-C.
const DISK_DRAIN_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanesError {
    #[error("the control plane cannot start")]
    ControlPlane(#[from] StartError),
    #[error("the worker cannot start")]
    Worker(#[from] WorkerError),
    #[error("the worker did not register with its control plane within {} s", REGISTRATION_TIMEOUT.as_secs())]
    NotRegistered,
    #[error("the connection between the planes cannot be secured")]
    Tls(#[from] AuthorityError),
    #[error("nothing was started: {0}")]
    Preparation(String),
}

pub(crate) struct PlanesOptions {
    /// The addresses of the REST API. If empty, no other process can use the API.
    pub(crate) rest_listeners: Vec<(String, Protection)>,
    pub(crate) grpc_address: String,
    pub(crate) settings: WorkerSettings,
    pub(crate) clients: Arc<dyn KafkaClients>,
    /// The control plane's storage.
    pub(crate) storage: Storage,
    /// Whether `/health` reports the process as starting until [`Planes::started`] is called.
    pub(crate) reports_start: bool,
    pub(crate) owner_token: Option<OwnerToken>,
}

/// A running control plane and worker. The addresses are those at which this machine reaches them.
pub(crate) struct Planes {
    pub(crate) rest_address: SocketAddr,
    pub(crate) grpc_address: SocketAddr,
    /// The dialer for connecting to `grpc_address`.
    pub(crate) dialer: Dialer,
    /// The certificate for `grpc_address`, if that port is restricted to this process.
    pub(crate) tls: Option<Tls>,
    /// Set if other machines can use the API without a login, or must send its token in plain text.
    pub(crate) exposure_warning: Option<String>,
    control_plane: Running,
    worker: RunningWorker,
    /// The control plane serves these metrics for as long as they are kept here.
    _worker_metrics: MetricsWriter,
    stop_control_plane: CancellationToken,
}

impl Planes {
    /// Starts the control plane and the worker, and waits until the worker is registered.
    pub(crate) async fn start(options: PlanesOptions) -> Result<Self, PlanesError> {
        Self::start_with(options, |_, _| std::future::ready(Ok(()))).await
    }

    /// Like [`Self::start`], but `prepare` can use the gRPC API before the worker runs any stored connector.
    pub(crate) async fn start_with<F: Future<Output = Result<(), String>>>(
        mut options: PlanesOptions,
        prepare: impl FnOnce(SocketAddr, Option<Tls>) -> F,
    ) -> Result<Self, PlanesError> {
        let stop_control_plane = CancellationToken::new();
        let has_token = options.owner_token.is_some();
        let mut security = Security {
            owner_token: options.owner_token,
            ..Security::default()
        };
        let mut dialer = Dialer::default();
        let listeners = &options.rest_listeners;
        if has_token || listeners.is_empty() || listeners.iter().any(|(_, protection)| !protection.is_open())
        {
            // Secure the gRPC port too. Otherwise any local user could use it to bypass the REST login.
            dialer = restrict_to_process(&mut security)?;
        }
        options.settings.security.dialer = dialer.clone();
        let tls = security.tls.clone();

        let mut config = Config {
            security,
            rest_address: "127.0.0.1:0".to_owned(),
            rest_listeners: options.rest_listeners.clone(),
            grpc_address: options.grpc_address,
            storage: options.storage,
            reports_start: options.reports_start,
            lacks_kafka: options.settings.runtime.lacks_kafka,
            ..Config::in_memory()
        };
        if matches!(config.storage, Storage::Disk { .. }) {
            config.lease = DISK_LEASE;
            config.drain_deadline = DISK_DRAIN_DEADLINE;
        }

        let control_plane = ControlPlane::start(config, stop_control_plane.clone()).await?;
        let is_grpc_open = has_token || tls.is_none();
        let exposed = exposed_addresses(&control_plane, &options.rest_listeners, is_grpc_open).await;
        let exposure_warning = (!exposed.is_empty()).then(|| {
            let lack = if has_token { "TLS" } else { "a login" };
            let addresses = exposed.join(" and ");
            format!("the API listens on {addresses}, without {lack}; let only trusted clients reach it")
        });
        let rest_address = local(control_plane.rest_address);
        let grpc_address = local(control_plane.grpc_address);

        prepare(grpc_address, tls.clone())
            .await
            .map_err(PlanesError::Preparation)?;

        // The control plane's REST API serves the whole process, so the worker needs no admin listener.
        options.settings.admin_listener = None;
        options.settings.control_plane_endpoints = vec![grpc_address.to_string()];
        let worker = Worker {
            settings: options.settings,
            clients: options.clients,
        };
        let mut worker = worker.start()?;
        let worker_metrics: MetricsWriter = Arc::new(worker.metrics_writer());
        control_plane.include_worker_metrics(&worker_metrics);

        if tokio::time::timeout(REGISTRATION_TIMEOUT, worker.wait_registered())
            .await
            .is_err()
        {
            return Err(PlanesError::NotRegistered);
        }

        Ok(Self {
            rest_address,
            grpc_address,
            dialer,
            tls,
            exposure_warning,
            control_plane,
            worker,
            _worker_metrics: worker_metrics,
            stop_control_plane,
        })
    }

    /// Makes the API refuse changes of settings, unless they come from `towpath replicate` itself.
    pub(crate) fn reserve_settings(&self) {
        self.control_plane.embedding().reserve_settings(Vec::new());
    }

    pub(crate) fn environment(&self) -> &Environment {
        self.worker.environment()
    }

    /// Returns a function that writes the metrics of both planes.
    pub(crate) fn metrics_writer(&self) -> MetricsWriter {
        self.control_plane.metrics_writer()
    }

    /// Waits until the control plane can no longer store its state.
    pub(crate) async fn store_failed(&self) -> RunError {
        self.control_plane.store_failed().await
    }

    /// Marks startup as complete, so that `/health` reports the process as healthy.
    pub(crate) fn started(&self) {
        self.control_plane.started();
    }

    /// Stops the worker, whose tasks commit and close, then the control plane.
    pub(crate) async fn stop(self) -> Result<(), RunError> {
        self.worker.stop().await;
        self.stop_control_plane.cancel();
        self.control_plane.join().await
    }
}

/// Returns the addresses that are not loopback and whose listeners require no login.
async fn exposed_addresses(
    node: &Running,
    listeners: &[(String, Protection)],
    is_grpc_open: bool,
) -> Vec<String> {
    let mut open = Vec::new();
    for (index, (address, protection)) in listeners.iter().enumerate() {
        if protection.requires_login() {
            continue;
        }
        // The node reports the bound address of its first listener only.
        if index == 0 {
            open.push(node.rest_address);
        } else if let Ok(resolved) = tokio::net::lookup_host(address).await {
            open.extend(resolved.take(1));
        }
    }
    if is_grpc_open {
        open.push(node.grpc_address);
    }

    open.retain(|address| !address.ip().is_loopback());
    open.iter().map(SocketAddr::to_string).collect()
}

/// Gives the node's gRPC and peer ports a certificate that only this process trusts, and returns the worker's dialer.
pub(crate) fn restrict_to_process(security: &mut Security) -> Result<Dialer, AuthorityError> {
    let authority = Authority::generate()?;
    security.tls = Some(authority.in_process_tls(Subject::from_name("node:1"))?);
    let worker = authority.in_process_tls(Subject::from_name("worker:*"))?;
    Ok(Dialer::to_node(worker))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use towpath_config::worker_config::WorkerKind;

    use super::*;
    use crate::kafka::Broker;

    /// Returns the status line of the response to `GET /health`.
    async fn health(address: SocketAddr) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = b"GET /health HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer.lines().next().unwrap_or_default().to_owned()
    }

    async fn start(broker: &Broker, rest_listeners: Vec<(String, Protection)>) -> Planes {
        let config = crate::dev::worker_config(broker.bootstrap_servers());
        let settings = WorkerSettings::new(config, WorkerKind::Distributed).unwrap();
        Planes::start(PlanesOptions {
            rest_listeners,
            grpc_address: "127.0.0.1:0".to_owned(),
            clients: crate::kafka::clients(&settings.config),
            settings,
            storage: Storage::Memory,
            reports_start: true,
            owner_token: None,
        })
        .await
        .unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn listener_without_a_login_is_reported_next_to_one_with_a_login() {
        let broker = Broker::start(None, &[]).unwrap();
        let authority = Authority::generate().unwrap();
        let mutual_tls = Protection {
            tls: Some(authority.in_process_tls(Subject::from_name("node:1")).unwrap()),
            ..Protection::default()
        };

        for (host, is_reported) in [("127.0.0.1", false), ("0.0.0.0", true)] {
            let listeners = vec![
                ("0.0.0.0:0".to_owned(), mutual_tls.clone()),
                (format!("{host}:0"), Protection::default()),
            ];
            let planes = start(&broker, listeners).await;
            assert_eq!(planes.exposure_warning.is_some(), is_reported, "{host}");
            planes.stop().await.unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn health_check_fails_until_startup_completes() {
        let broker = Broker::start(None, &[]).unwrap();
        let planes = start(&broker, vec![("127.0.0.1:0".to_owned(), Protection::default())]).await;
        assert_eq!(
            health(planes.rest_address).await,
            "HTTP/1.1 503 Service Unavailable"
        );
        planes.started();
        assert_eq!(health(planes.rest_address).await, "HTTP/1.1 200 OK");
        planes.stop().await.unwrap();
    }
}
