//! Further connections to the server that accepted a session.

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use towpath_database::iam::IamLogin;

use crate::url::Host;
use crate::watchdog::{self, Probe};

#[derive(Clone)]
pub(super) struct Server {
    opts: Opts,
    iam: Option<IamLogin>,
}

impl Server {
    pub(super) async fn new(opts: Opts, host: &Host, iam: Option<IamLogin>) -> Self {
        let addresses = Some(watchdog::addresses(host).await).filter(|found| !found.is_empty());
        let opts = OptsBuilder::from_opts(opts)
            .resolved_ips(addresses)
            .init(Vec::<String>::new())
            // The client would query the server for these two.
            .max_allowed_packet(Some(1 << 20))
            .wait_timeout(Some(60));
        Self {
            opts: opts.into(),
            iam,
        }
    }

    pub(super) async fn kill(&self, id: u32) -> Result<(), Error> {
        let mut conn = self.connect().await?;
        conn.query_drop(format!("KILL CONNECTION {id}")).await?;
        conn.disconnect().await
    }

    async fn connect(&self) -> Result<Conn, Error> {
        let mut opts = OptsBuilder::from_opts(self.opts.clone());
        // Without a new token, the old one may still be valid.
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
    async fn responds(&self) -> bool {
        matches!(self.connect().await, Ok(_) | Err(Error::Server(_)))
    }
}
