//! The worker's ports, which are opened before anything else runs. If the session breaks and these ports are closed,
//! the control plane considers the worker dead. They therefore stay open until all connectors and tasks have ended.

use std::net::{Ipv6Addr, SocketAddr, TcpListener};

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_transport::{Protection, all_interfaces};
use tracing::warn;

use crate::metrics::Metrics;
use crate::rest::{self, ControlPlane};
use crate::{WorkerError, WorkerSettings, admin};

const ADMIN_LISTENER: &str = "worker.admin.listener";

#[derive(Debug)]
pub(crate) struct Ports {
    /// The admin port, which serves health and metrics.
    admin: Option<TcpListener>,
    /// The `listeners`, which serve health, metrics and the REST API.
    rest: Vec<(TcpListener, Protection)>,
}

/// Keeps the ports open even if their server tasks end.
#[derive(Debug)]
pub(crate) struct HeldPorts {
    _listeners: Vec<TcpListener>,
}

impl Ports {
    /// Opens the ports. Fails if a port that the user has configured cannot be opened.
    pub(crate) fn open(settings: &WorkerSettings) -> Result<Self, WorkerError> {
        Ok(Self {
            rest: rest::bind(&settings.rest_listeners, &settings.security)?,
            admin: match settings.admin_listener {
                Some(address) => open_admin(address, settings)?,
                None => None,
            },
        })
    }

    fn all(&self) -> impl Iterator<Item = &TcpListener> {
        self.rest.iter().map(|(listener, _)| listener).chain(&self.admin)
    }

    /// Returns the ports on which the control plane can probe `/health`, which it does without TLS or credentials.
    pub(crate) fn numbers(&self) -> Vec<u32> {
        let open = self.rest.iter().filter(|(_, protection)| protection.is_open());
        let addresses = open
            .map(|(listener, _)| listener)
            .chain(&self.admin)
            .filter_map(|listener| listener.local_addr().ok());
        addresses.map(|address| u32::from(address.port())).collect()
    }

    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref()?.local_addr().ok()
    }

    pub(crate) fn hold(&self) -> HeldPorts {
        HeldPorts {
            _listeners: self
                .all()
                .filter_map(|listener| listener.try_clone().ok())
                .collect(),
        }
    }

    /// Serves all ports until stopped.
    pub(crate) fn serve(
        self,
        metrics: Metrics,
        control_plane: ControlPlane,
        tasks: &mut JoinSet<()>,
        runtime: &Handle,
        stop: &CancellationToken,
    ) {
        for listener in self.rest {
            let metrics = metrics.clone();
            let control_plane = control_plane.clone();
            let served = admin::serve(listener, rest::router(control_plane, metrics), stop.clone());
            tasks.spawn_on(served, runtime);
        }

        if let Some(listener) = self.admin {
            let served = admin::serve(
                (listener, Protection::default()),
                admin::router(metrics),
                stop.clone(),
            );
            tasks.spawn_on(served, runtime);
        }
    }
}

/// Opens the admin port. Returns `None` if the default port is unavailable, usually because another worker has it.
fn open_admin(
    mut address: SocketAddr,
    settings: &WorkerSettings,
) -> Result<Option<TcpListener>, WorkerError> {
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        address.set_ip(all_interfaces());
    }

    match admin::bind(address) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if settings.config.get(ADMIN_LISTENER).is_none() => {
            warn!(
                %address,
                %error,
                "the admin port cannot be opened, so health and metrics are not served there; `{ADMIN_LISTENER}` chooses \
                 another one"
            );
            Ok(None)
        }
        Err(source) => Err(WorkerError::AdminPort { address, source }),
    }
}
