//! Opens additional connections to the server that accepted a session.

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use towpath_database::iam::IamLogin;
use towpath_database::tls;

use crate::url::Host;
use crate::watchdog::{self, Probe, ProbeResult};

const ACCESS_DENIED: u16 = 1045;
/// Queries that identify one run of a server. The upper bits of `UUID_SHORT()` are the server's start time. The second
/// query is for servers without that function.
pub(super) const IDENTITY_QUERIES: [&str; 2] = [
    "SELECT CONCAT_WS(' ', @@hostname, @@port, @@GLOBAL.server_id, UUID_SHORT() >> 24)",
    "SELECT CONCAT_WS(' ', @@hostname, @@port, @@GLOBAL.server_id)",
];

#[derive(Clone)]
pub(super) struct Server {
    opts: Opts,
    iam: Option<IamLogin>,
    /// The first of the [`IDENTITY_QUERIES`] that the server supports, and its result.
    pub(super) identity: Option<(&'static str, String)>,
}

impl Server {
    pub(super) async fn new(opts: Opts, host: &Host, iam: Option<IamLogin>) -> Self {
        let addresses = Some(watchdog::addresses(host).await).filter(|found| !found.is_empty());
        let opts = OptsBuilder::from_opts(opts)
            .resolved_ips(addresses)
            .init(Vec::<String>::new())
            // Set these two options, which the client would otherwise query from the server.
            .max_allowed_packet(Some(1 << 20))
            .wait_timeout(Some(60));
        Self {
            opts: opts.into(),
            iam,
            identity: None,
        }
    }

    pub(super) async fn kill(&self, id: u32) -> Result<(), Error> {
        let mut conn = self.connect().await?;
        // Check that this is the same server, because after a restart, or behind a load balancer, the ID can belong to
        // another client.
        let is_same_server = match &self.identity {
            Some((query, identity)) => {
                conn.query_first::<String, _>(*query).await?.as_ref() == Some(identity)
            }
            None => true,
        };
        if is_same_server {
            conn.query_drop(format!("KILL CONNECTION {id}")).await?;
        }
        conn.disconnect().await
    }

    async fn connect(&self) -> Result<Conn, Error> {
        let mut opts = OptsBuilder::from_opts(self.opts.clone());
        // If no new IAM token can be fetched, use the old one, which may still be valid.
        if let Some(iam) = &self.iam
            && let Ok(token) = Box::pin(iam.token()).await
        {
            opts = opts.pass(Some(token.expose()));
        }
        Conn::new(opts).await
    }
}

#[async_trait]
impl Probe for Server {
    async fn log_in(&self) -> ProbeResult {
        match self.connect().await {
            Ok(_) => ProbeResult::Responded,
            Err(error) => probe_result(&error),
        }
    }
}

fn probe_result(error: &Error) -> ProbeResult {
    match error {
        Error::Server(server) if server.code == ACCESS_DENIED => ProbeResult::Denied,
        Error::Server(_) => ProbeResult::Responded,
        // A TLS error shows that the server has responded, because TLS starts only after the server's greeting.
        _ if tls::openssl_error(error).is_some() => ProbeResult::Denied,
        _ => ProbeResult::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use openssl::error::ErrorStack;

    use super::*;

    #[test]
    fn tls_error_is_not_an_outage() {
        let expired = Error::Other(Box::new(ErrorStack::get()));
        assert_eq!(probe_result(&expired), ProbeResult::Denied);
        let refused = Error::from(io::Error::from(io::ErrorKind::ConnectionRefused));
        assert_eq!(probe_result(&refused), ProbeResult::Unreachable);
    }
}
