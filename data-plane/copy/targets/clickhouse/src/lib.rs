//! ClickHouse as the target of an ordered copy. `towpath_copy` decides what to do; this crate turns its actions into
//! HTTP requests.
//!
//! A table's rows are in its *storage*, a `ReplacingMergeTree` in a separate database, to which every change adds a
//! version or a tombstone. Users query a view that reads the storage with `FINAL`. Views change only after a commit, so
//! publishing, renaming and dropping can be rolled back. Inserts cannot, but most are safe to replay. Before one that is
//! not, the sink stores a [`Mark`].
//!
//! `session` directs the actions to `changes`, `tables`, `history` and `inspection`. They write through `writer`, which
//! owns the inserts in flight and the `state`. `storage` describes the tables, and derives their SQL.

mod catalog;
mod changes;
mod client;
mod dialect;
mod errors;
mod history;
mod inspection;
mod journal;
mod keys;
mod layouts;
mod lookup;
mod names;
mod numbers;
mod pace;
mod plugin;
mod rows;
mod server;
mod session;
mod settings;
mod sql;
mod state;
mod storage;
mod tables;
mod types;
mod validation;
mod values;
mod verify;
mod writer;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::sink::{
    Action, Atomicity, Found, Inspection, Lookup, Mark, Page, Pages, Place, Stored, Target,
};
use towpath_copy::translation::Dialect;

use self::client::Client;
use self::dialect::ClickHouseDialect;
use self::errors::Result;
pub use self::plugin::plugins;
use self::session::Session;

/// The least time between commits of changes. Each commit adds a part to every changed table.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// Applies an ordered copy to one ClickHouse server.
pub struct ClickHouseTarget {
    client: Arc<Client>,
    dialect: Arc<ClickHouseDialect>,
    session: Option<Session>,
}

#[async_trait]
impl Target for ClickHouseTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            client: Client::new(connector, config)?,
            dialect: Arc::default(),
            session: None,
        })
    }

    async fn open(&mut self) -> Result<Stored> {
        self.session = None;
        self.dialect = server::probe(&self.client).await?;
        server::create_databases(&self.client).await?;
        let session = self.session.insert(Session::open(&self.client).await?);
        Ok(session.state().to_stored()?)
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        self.dialect.clone()
    }

    fn atomicity(&self) -> Atomicity {
        Atomicity::None
    }

    fn commit_interval(&self) -> Duration {
        let delay = self.session.as_ref().map(Session::merge_delay);
        COMMIT_INTERVAL + delay.unwrap_or_default()
    }

    fn streams_loads(&self) -> bool {
        true
    }

    fn marks(&self) -> Vec<Mark> {
        self.session
            .iter()
            .flat_map(|session| session.state().marks())
            .collect()
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<()> {
        self.session()?.execute(actions).await
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<()> {
        self.session()?.find(lookup, found).await
    }

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>> {
        Ok(journal::read(&self.client, pages).await?)
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        self.session()?.inspect(tables).await
    }

    async fn close(&mut self) {
        self.session = None;
    }
}

impl ClickHouseTarget {
    fn session(&mut self) -> Result<&mut Session, ConnectorError> {
        let session = self.session.as_mut();
        session.ok_or_else(|| ConnectorError::retriable("the target is not connected"))
    }
}

impl fmt::Debug for ClickHouseTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClickHouseTarget").finish_non_exhaustive()
    }
}
