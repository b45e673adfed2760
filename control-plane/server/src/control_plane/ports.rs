//! The ports of a node: binds them before anything else starts, and serves them once the routes exist.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_transport::Protection;

use crate::config::{Config, ConfigError};
use crate::guard::{Guard, Port};
use crate::startup::{StartError, address_of, listen};
use crate::storage::Peers;
use crate::{authorize, router};

pub(super) struct Ports<'a> {
    config: &'a Config,
    pub(super) guard: Arc<Guard>,
    rest: Vec<(TcpListener, Protection)>,
    grpc: TcpListener,
    pub(super) rest_address: SocketAddr,
    pub(super) grpc_address: SocketAddr,
}

pub(super) struct Routes {
    pub(super) rest: Router,
    pub(super) grpc: Router,
    pub(super) peers: Option<Peers>,
}

impl<'a> Ports<'a> {
    pub(super) async fn bind(config: &'a Config) -> Result<Self, StartError> {
        let guard = Guard::new(&config.security).map_err(ConfigError::Security)?;
        let rest = listen_for_rest(config).await?;
        let grpc = listen("gRPC", &config.grpc_address).await?;
        Ok(Self {
            rest_address: address_of(&rest[0].0)?,
            grpc_address: address_of(&grpc)?,
            config,
            guard,
            rest,
            grpc,
        })
    }

    pub(super) fn serve(self, routes: Routes, parts: &mut JoinSet<()>, stop: &CancellationToken) {
        let config = self.config;
        let guard = self.guard;
        let mut serve = |port, routes, (listener, protection)| {
            warn_if_exposed(port, &listener, &protection, config);
            parts.spawn(authorize::server(&guard, port, routes, protection).run(listener, stop.clone()));
        };

        for listener in self.rest {
            let both = router::with_grpc(routes.rest.clone(), routes.grpc.clone());
            serve(Port::Rest, both, listener);
        }

        serve(Port::Grpc, routes.grpc, (self.grpc, config.security.protection()));
        if let Some(peers) = routes.peers {
            let routes = tonic::service::Routes::new(peers.service).into_axum_router();
            serve(Port::Peer, routes, (peers.listener, config.security.protection()));
        }
    }
}

/// Binds the REST listeners. Returns at least one.
async fn listen_for_rest(config: &Config) -> Result<Vec<(TcpListener, Protection)>, StartError> {
    let mut listeners = Vec::new();
    for (address, protection) in &config.rest_listeners {
        listeners.push((listen("REST", address).await?, protection.clone()));
    }
    if listeners.is_empty() {
        listeners.push((
            listen("REST", &config.rest_address).await?,
            config.security.protection(),
        ));
    }
    Ok(listeners)
}

fn warn_if_exposed(port: Port, listener: &TcpListener, protection: &Protection, config: &Config) {
    // The remedies do not apply to `towpath replicate`, which prints its own warning.
    if config.security.owner_token.is_some() {
        return;
    }

    let remedy =
        if matches!(port, Port::Rest) && protection.tls.is_none() && !config.rest_listeners.is_empty() {
            "use https in `listeners`"
        } else if protection.allows_plain_text {
            "remove `--allow-plain-text`"
        } else {
            "set `--tls-cert` and `--tls-ca`"
        };
    if let Ok(address) = listener.local_addr() {
        protection.warn_if_exposed(address, remedy);
    }
}
