//! Starts a control plane and a worker in this process, and stops them in order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_kafka_api::KafkaClients;
use towpath_runtime::unit::Environment;
use towpath_server::{Config, ControlPlane, RunError, Running, Security, StartError, Storage};
use towpath_transport::{Authority, AuthorityError, Dialer, Protection, Subject};
use towpath_worker::{RunningWorker, Worker, WorkerError, WorkerSettings};

/// How long the worker may take to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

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
}

pub(crate) struct PlanesOptions {
    pub(crate) rest_listeners: Vec<(String, Protection)>,
    pub(crate) grpc_address: String,
    pub(crate) settings: WorkerSettings,
    pub(crate) clients: Arc<dyn KafkaClients>,
    /// The control plane's storage.
    pub(crate) storage: Storage,
    /// Whether `/health` reports the process as starting until [`Planes::started`] is called.
    pub(crate) reports_start: bool,
}

/// A running control plane and worker.
pub(crate) struct Planes {
    pub(crate) rest_address: SocketAddr,
    pub(crate) grpc_address: SocketAddr,
    /// The dialer for connecting to `grpc_address`.
    pub(crate) dialer: Dialer,
    control_plane: Running,
    worker: RunningWorker,
    stop_control_plane: CancellationToken,
}

impl Planes {
    /// Starts both and waits until the worker is registered.
    pub(crate) async fn start(mut options: PlanesOptions) -> Result<Self, PlanesError> {
        let stop_control_plane = CancellationToken::new();
        let (mut security, mut dialer) = (Security::default(), Dialer::default());
        if options
            .rest_listeners
            .iter()
            .any(|(_, protection)| !protection.is_open())
        {
            // Secure the gRPC port too. Otherwise any local user could use it to bypass the REST login.
            dialer = restrict_to_process(&mut security)?;
        }
        options.settings.security.dialer = dialer.clone();
        let config = Config {
            security,
            rest_listeners: options.rest_listeners,
            grpc_address: options.grpc_address,
            storage: options.storage,
            reports_start: options.reports_start,
            ..Config::in_memory()
        };
        let control_plane = ControlPlane::start(config, stop_control_plane.clone()).await?;
        let (rest_address, grpc_address) = (control_plane.rest_address, control_plane.grpc_address);
        // The control plane's REST API serves the whole process, so the worker needs no admin listener.
        options.settings.admin_listener = None;
        options.settings.control_plane_endpoints = vec![grpc_address.to_string()];
        let worker = Worker {
            settings: options.settings,
            clients: options.clients,
        };
        let mut worker = worker.start()?;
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
            control_plane,
            worker,
            stop_control_plane,
        })
    }

    pub(crate) fn environment(&self) -> &Environment {
        self.worker.environment()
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

    #[tokio::test(flavor = "multi_thread")]
    async fn health_check_fails_until_startup_completes() {
        let broker = Broker::start(None, &[]).unwrap();
        let config = crate::dev::worker_config(broker.bootstrap_servers());
        let settings = WorkerSettings::new(config, WorkerKind::Distributed).unwrap();
        let planes = Planes::start(PlanesOptions {
            rest_listeners: vec![("127.0.0.1:0".to_owned(), Protection::default())],
            grpc_address: "127.0.0.1:0".to_owned(),
            clients: crate::kafka::clients(&settings.config),
            settings,
            storage: Storage::Memory,
            reports_start: true,
        })
        .await
        .unwrap();
        assert_eq!(
            health(planes.rest_address).await,
            "HTTP/1.1 503 Service Unavailable"
        );
        planes.started();
        assert_eq!(health(planes.rest_address).await, "HTTP/1.1 200 OK");
        planes.stop().await.unwrap();
    }
}
