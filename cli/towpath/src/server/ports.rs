//! Decides where the server listens and how its ports are protected, from the node's flags and the worker
//! configuration. No port may bypass a login that either of them configures.

use std::net::SocketAddr;

use towpath_config::worker_config::Listener;
use towpath_server::{Config, Group, ResolvedSettings, Storage};
use towpath_transport::{Protection, all_interfaces};
use towpath_types::SettingError;
use towpath_worker::WorkerSettings;
use tracing::{info, warn};

use crate::planes::restrict_to_process;

const LISTENERS: &str = "listeners";
const ADMIN_LISTENER: &str = "worker.admin.listener";
const ENDPOINTS: &str = "control.plane.endpoints";

#[derive(Debug)]
pub(super) struct NodePorts {
    pub(super) config: Config,
    /// The host by which the worker must address the node, if not by the gRPC listen address.
    pub(super) certified_host: Option<String>,
}

/// Returns the node's configuration, and adapts the worker's settings to it.
pub(super) fn configure(
    node: ResolvedSettings,
    worker: &mut WorkerSettings,
) -> Result<NodePorts, SettingError> {
    if let Some(unmet) = &worker.security.unmet {
        return Err(unmet.clone());
    }

    let mut config = Config {
        reports_start: true,
        ..node.config
    };
    // The node serves `listeners`, so the worker does not.
    let listeners = std::mem::take(&mut worker.rest_listeners);
    let protection = |listener: &Listener| worker.security.protection(listener.scheme);
    config.rest_listeners = listeners.iter().map(|at| (address(at), protection(at))).collect();
    if listeners.is_empty() {
        // Apply the protection of the default `listeners` value to the node's REST address, because it may still need a
        // login or CORS.
        let login = worker.listeners.first().map(protection);
        let login = login.filter(|login| !login.is_open() || login.cors.is_some());
        config
            .rest_listeners
            .extend(login.map(|login| (config.rest_address.clone(), login)));
    }

    let certified_host = certified_host(&config);
    let is_protected = config.rest_listeners.iter().any(|(_, rules)| !rules.is_open());
    match (config.security.tls.is_some(), is_protected) {
        (true, true) => {
            return Err(SettingError::new(
                "--tls-cert",
                "cannot be combined with https or a login in the worker configuration, because each would leave a \
                 port that bypasses the other: remove those keys, and use `--access-file` for logins",
            ));
        }
        (true, false) => use_node_tls(&mut config, worker)?,
        (false, true) => close_cluster_ports(&mut config, worker)?,
        (false, false) => use_plain_text(&config, worker)?,
    }

    if worker.config.get(ENDPOINTS).is_none() {
        worker.control_plane_endpoints.clear();
    }
    if node.requires_tls {
        worker.refuse_plain_text()?;
    }
    Ok(NodePorts {
        config,
        certified_host,
    })
}

/// Returns the advertised host of a node with `--tls-cert`, because its certificate need not cover loopback.
fn certified_host(config: &Config) -> Option<String> {
    let Storage::Disk {
        node,
        advertised_host,
        group,
        ..
    } = &config.storage
    else {
        return None;
    };
    config.security.tls.as_ref()?;
    let listed = match group {
        Group::Members(members) | Group::Managed { members, .. } => members.get(node),
        Group::Alone | Group::Join(_) => None,
    };
    let listed = listed.and_then(|member| Some(member.api_address.rsplit_once(':')?.0.to_owned()));
    listed.or_else(|| advertised_host.clone())
}

fn use_node_tls(config: &mut Config, worker: &WorkerSettings) -> Result<(), SettingError> {
    let security = &config.security;
    if !worker.security.dialer.has_tls() && !security.allows_plain_text {
        return Err(SettingError::new(
            "--tls-cert",
            "needs a certificate for this server's worker too: set `control.plane.ssl.keystore.location` and \
             `control.plane.ssl.truststore.location` in the worker configuration",
        ));
    }
    if security.access_file.is_none() {
        warn!("TLS is on, but without `--access-file` any client that connects may do anything");
    }
    for (address, protection) in &mut config.rest_listeners {
        info!(%address, "`--tls-cert` turns on TLS for this address in `{LISTENERS}`");
        *protection = Protection {
            tls: security.tls.clone(),
            allows_plain_text: security.allows_plain_text,
            passwords: None,
            cors: worker.security.cors.clone(),
        };
    }
    Ok(())
}

/// Keeps other processes out of the gRPC and peer ports, through which they could bypass the REST login.
fn close_cluster_ports(config: &mut Config, worker: &mut WorkerSettings) -> Result<(), SettingError> {
    let remedy = "to form a cluster, remove https and the login from the worker configuration, and use `--tls-cert` \
                  and `--access-file`";
    if !config.storage.is_alone() || config.security.access_file.is_some() {
        let problem = format!("protects only the REST port: {remedy}");
        return Err(SettingError::new(LISTENERS, problem));
    }
    worker.security.dialer = restrict_to_process(&mut config.security)
        .map_err(|error| SettingError::new(LISTENERS, format!("needs a temporary certificate: {error}")))?;
    let port = config.grpc_address.rsplit(':').next().unwrap_or_default();
    config.grpc_address = format!("127.0.0.1:{port}");
    info!(
        remedy,
        "the REST API is protected, so the gRPC and peer ports accept no other process"
    );
    Ok(())
}

fn use_plain_text(config: &Config, worker: &mut WorkerSettings) -> Result<(), SettingError> {
    if worker.security.dialer.has_tls() {
        return Err(SettingError::new(
            "control.plane.ssl.*",
            "turns on TLS for the worker, but this server's node has none: set `--tls-cert` and `--tls-ca`",
        ));
    }
    // If the REST API listens on all interfaces, so does the admin port by default, because anyone who can use the API
    // may also scrape the worker's metrics.
    let rest = config.rest_listeners.first();
    let rest = rest.map_or(&config.rest_address, |(address, _)| address);
    if let Some(admin) = &mut worker.admin_listener
        && let Ok(rest) = rest.parse::<SocketAddr>()
        && rest.ip().is_unspecified()
        && worker.config.get(ADMIN_LISTENER).is_none()
    {
        admin.set_ip(rest.ip());
    }
    Ok(())
}

fn address(listener: &Listener) -> String {
    let port = listener.port;
    match listener.host.as_str() {
        "" => SocketAddr::new(all_interfaces(), port).to_string(),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}
