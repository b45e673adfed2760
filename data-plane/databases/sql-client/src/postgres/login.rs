//! Chooses one of the URL's hosts, and logs in to it.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use postgres_openssl::MakeTlsConnector;
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, Error, NoTls};
use towpath_database::tls::{TlsMode, openssl_error};

use super::{errors, options};
use crate::connection::Connection;
use crate::error::DbError;
use crate::watchdog::{self, Probe, ProbeResult};

/// The server that accepted a session.
pub(super) struct Server {
    /// `None` if TLS is disabled.
    pub(super) tls: Option<MakeTlsConnector>,
    config: Config,
    addresses: Vec<IpAddr>,
    connection: Connection,
}

/// Tries the hosts in order, or randomly with `loadBalanceHosts`. The client library could try them itself, but it does
/// not report which host it chose.
pub(super) async fn open(
    connection: &Connection,
    driver: &mut JoinSet<()>,
) -> Result<(Client, Server), DbError> {
    let settings = options::tls(connection)?;
    let mut common = options::config(connection, settings.mode)?;
    if let Some(password) = connection.login_password().await? {
        common.password(password.expose());
    }
    let tls = match settings.mode {
        TlsMode::Off => None,
        _ => Some(options::tls_connector(&settings).await?),
    };

    let mut hosts: Vec<_> = connection.url.hosts.iter().collect();
    if connection.properties.flag("loadBalanceHosts") == Some(true) {
        let order = RandomState::new();
        hosts.sort_by_key(|host| order.hash_one((&host.name, host.port)));
    }

    let (wanted, otherwise) = options::servers(connection)?;
    let mut last_error = DbError::Setting("`connection.url` names no host".to_owned());
    for kind in std::iter::once(wanted).chain(otherwise) {
        for host in &hosts {
            let mut config = common.clone();
            config.host(host.name.as_str()).port(host.port);
            // PostgreSQL has no TLS on a Unix socket.
            let tls = tls.clone().filter(|_| !host.is_socket());
            match connect(config.clone().target_session_attrs(kind), tls.clone(), driver).await {
                Ok(client) => {
                    let server = Server {
                        tls,
                        config,
                        addresses: watchdog::addresses(host).await,
                        connection: connection.clone(),
                    };
                    return Ok((client, server));
                }
                Err(error) => {
                    last_error = errors::while_connecting(
                        error,
                        &connection.url.to_string(),
                        connection.rejection_advice(),
                    );
                }
            }
        }
    }
    Err(last_error)
}

async fn connect(
    config: &Config,
    tls: Option<MakeTlsConnector>,
    driver: &mut JoinSet<()>,
) -> Result<Client, Error> {
    // The connection's result can be dropped, because errors also surface through the client's requests.
    match tls {
        None => {
            let (client, connection) = config.connect(NoTls).await?;
            driver.spawn(async move { drop(connection.await) });
            Ok(client)
        }
        Some(tls) => {
            let (client, connection) = config.connect(tls).await?;
            driver.spawn(async move { drop(connection.await) });
            Ok(client)
        }
    }
}

impl Server {
    async fn log_in_with(&self, config: Config) -> ProbeResult {
        let mut driver = JoinSet::new();
        let outcome = connect(&config, self.tls.clone(), &mut driver).await.map(drop);
        driver.join_next().await;
        let Err(error) = outcome else {
            return ProbeResult::Responded;
        };
        match error.code() {
            // Class 28 is "invalid authorization specification".
            Some(state) if state.code().starts_with("28") => ProbeResult::Denied,
            Some(_) => ProbeResult::Responded,
            // A TLS error shows that the server has responded, because TLS starts only after the server has agreed to
            // it.
            None if openssl_error(&error).is_some() => ProbeResult::Denied,
            None => ProbeResult::Unreachable,
        }
    }
}

#[async_trait]
impl Probe for Server {
    async fn log_in(&self) -> ProbeResult {
        let mut config = self.config.clone();
        // If no new IAM token can be fetched, use the old one. Even a rejection shows that the server responds.
        if let Ok(Some(password)) = self.connection.login_password().await {
            config.password(password.expose());
        }
        if self.addresses.is_empty() {
            return self.log_in_with(config).await;
        }
        let mut attempts = FuturesUnordered::new();
        for address in &self.addresses {
            let mut config = config.clone();
            config.hostaddr(*address);
            attempts.push(self.log_in_with(config));
        }
        while let Some(result) = attempts.next().await {
            if result != ProbeResult::Unreachable {
                return result;
            }
        }
        ProbeResult::Unreachable
    }
}
