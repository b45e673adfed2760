//! The security settings of the worker configuration: TLS to the control plane, and Kafka Connect's settings for TLS
//! and authentication on `listeners`. Nothing is ever served with less protection than is configured.

mod basic_auth;
mod ssl;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use towpath_config::validation::OverridePolicy;
use towpath_config::worker_config::{Listener, Membership, Scheme, WorkerConfig};
use towpath_connect::ConfigMap;
use towpath_connect::hosts::{ALLOWED_HOSTS, AllowedHosts};
use towpath_transport::{Cors, Dialer, PasswordFile, Protection, Tls};
use towpath_types::SettingError;

use crate::WorkerSettings;

const ENDPOINTS: &str = "control.plane.endpoints";

#[derive(Debug, Clone, Default)]
pub struct WorkerSecurity {
    /// Connects to the control plane, with TLS if configured.
    pub dialer: Dialer,
    https: Option<Tls>,
    passwords: Option<PasswordFile>,
    /// The origins that may call the REST API from a browser.
    pub cors: Option<Arc<Cors>>,
    /// Why the TLS or authentication settings of `listeners` cannot be applied. If set, the listeners are not opened.
    pub unmet: Option<SettingError>,
}

impl WorkerSecurity {
    pub(crate) fn read(config: &WorkerConfig) -> Result<Self, SettingError> {
        let dialer = dialer(config.file())?;
        match Self::for_listeners(config) {
            Ok(security) => Ok(Self { dialer, ..security }),
            // Only log the error in a cluster, where a worker can still run tasks without its own REST API.
            Err(error) if matches!(config.membership, Membership::Cluster(_)) => {
                tracing::error!(%error, "this worker's `listeners` stay closed; the control plane's REST API has its own settings");
                Ok(Self {
                    dialer,
                    unmet: Some(error),
                    ..Self::default()
                })
            }
            Err(error) => Err(error),
        }
    }

    fn for_listeners(config: &WorkerConfig) -> Result<Self, SettingError> {
        let has_https =
            |listeners: &[Listener]| listeners.iter().any(|listener| listener.scheme == Scheme::Https);
        if config.admin_listeners.as_deref().is_some_and(has_https) {
            return Err(SettingError::new(
                "admin.listeners",
                "is not supported with https: remove it, and use roles to limit who may change log levels",
            ));
        }

        let file = config.file();
        let headers = &config.http_headers;
        let java_options = std::env::var_os("KAFKA_OPTS").unwrap_or_default();
        Ok(Self {
            https: has_https(&config.listeners)
                .then(|| ssl::for_listeners(file))
                .transpose()?,
            passwords: basic_auth::passwords(file, &java_options.to_string_lossy())?,
            cors: Cors::new(&headers.allow_origin, &headers.allow_methods).map(Arc::new),
            ..Self::default()
        })
    }

    /// Returns the TLS and authentication requirements for a listener with this scheme.
    pub fn protection(&self, scheme: Scheme) -> Protection {
        Protection {
            tls: self.https.clone().filter(|_| scheme == Scheme::Https),
            allows_plain_text: false,
            passwords: self.passwords.clone(),
            cors: self.cors.clone(),
        }
    }
}

impl WorkerSettings {
    /// Enforces `--require-tls`.
    ///
    /// # Errors
    /// If a port or the connection to the control plane would use plain text.
    pub fn refuse_plain_text(&self) -> Result<(), SettingError> {
        if let Some(unmet) = &self.security.unmet {
            return Err(unmet.clone());
        }

        let remedy = if !self.security.dialer.has_tls() {
            "set `control.plane.ssl.keystore.location` and `control.plane.ssl.truststore.location`"
        } else if self
            .rest_listeners
            .iter()
            .any(|listener| listener.scheme == Scheme::Http)
        {
            "use only https in `listeners`"
        } else if self
            .admin_listener
            .is_some_and(|address| !address.ip().is_loopback())
        {
            "keep `worker.admin.listener` on loopback, and use `listeners` for health and metrics"
        } else {
            return Ok(());
        };

        Err(SettingError::new(
            "--require-tls",
            format!("forbids plain text: {remedy}"),
        ))
    }

    pub(crate) fn warn_of_open_control_plane(&self) {
        if self.security.dialer.has_tls() {
            return;
        }

        let is_local = |address: &String| {
            let endpoint = self.security.dialer.endpoint(address).ok();
            let host = endpoint
                .as_ref()
                .and_then(|endpoint| endpoint.uri().host())
                .unwrap_or_default();
            host == "localhost"
                || host
                    .trim_matches(['[', ']'])
                    .parse()
                    .is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        if !self.control_plane_endpoints.iter().all(is_local) {
            tracing::warn!(
                "the control plane is reached in plain text over the network; `control.plane.ssl.*` turns on TLS"
            );
        }

        if self.security.https.is_some() || self.security.passwords.is_some() {
            tracing::warn!(
                "the worker's TLS and authentication settings protect only its `listeners`; the control plane's own ports are open until it has `--tls-cert` and `--access-file`"
            );
        }
    }
}

/// Enforces `connector.allowed.hosts`, and warns about settings that allow it to be bypassed.
pub(crate) fn limit_hosts(config: &WorkerConfig) -> towpath_connect::Result<()> {
    let Some(list) = config.file().get(ALLOWED_HOSTS) else {
        return Ok(());
    };
    list.parse::<AllowedHosts>()?.enforce();
    if config.defaults.override_policy == OverridePolicy::All {
        tracing::warn!(
            "`{ALLOWED_HOSTS}` does not apply to Kafka clients, except to their token endpoints; limit them with `connector.client.config.override.policy`"
        );
    }
    Ok(())
}

fn dialer(file: &ConfigMap) -> Result<Dialer, SettingError> {
    let endpoints = file.get(ENDPOINTS).unwrap_or_default().to_ascii_lowercase();
    match ssl::for_control_plane(file)? {
        Some(_) if endpoints.contains("http://") => Err(SettingError::new(
            ENDPOINTS,
            "has an http address although `control.plane.ssl.*` turns on TLS: write `host:port`",
        )),
        None if endpoints.contains("https://") => Err(SettingError::new(
            ENDPOINTS,
            "has an https address: set `control.plane.ssl.keystore.location` and `control.plane.ssl.truststore.location`",
        )),
        Some(tls) => Ok(Dialer::to_node(tls)),
        None => Ok(Dialer::default()),
    }
}
