//! PostgreSQL as the target of an ordered copy (`copy.ordered=true`). This crate turns the actions of `towpath_copy`
//! into SQL. Each sink has its own schema for its state and staging tables.
//!
//! To compare an object with its wanted definition, the sink creates a *probe*: a temporary object with that
//! definition, in a savepoint. It then compares the catalog entries of the two objects.

mod builds;
mod cache;
mod changes;
mod columns;
mod comparison;
mod concurrent;
mod database;
mod dialect;
mod errors;
mod fence;
mod indexes;
mod integrity;
mod journal;
mod labels;
mod link;
mod load;
mod locks;
mod lookup;
mod pipeline;
mod plugin;
mod publish;
mod schema;
mod session;
mod sql;
mod state;
mod tables;
mod takeover;
mod types;
mod validation;
mod verify;

use std::sync::Arc;

use async_trait::async_trait;
use futures::try_join;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::sink::{
    Action, Found, Inspection, Jobs, Lookup, Page, Pages, Place, Stored, Target, TargetError,
};
use towpath_copy::translation::Dialect;
use towpath_sql_target::comparison::Moves;
use towpath_sql_target::settings::OrderedSettings;

use self::database::Database;
use self::dialect::PostgresDialect;
use self::link::Link;
use self::session::Session;
use self::session::jobs::Job;

/// The query that estimates how many locks one transaction can take. It does not count the share of background
/// processes, which is left for other sessions.
const SHARED_LOCKS: &str = "SELECT current_setting('max_locks_per_transaction')::bigint * current_setting('max_connections')::bigint";

#[expect(missing_debug_implementations, reason = "it holds a login")]
pub struct PostgresTarget {
    settings: OrderedSettings,
    session: Option<Session>,
    job: Option<Job>,
    moves: Moves,
    /// Whether this task has seen the sink's schema. If so, a missing schema is an error and is not recreated.
    has_had_state: bool,
    max_locks: usize,
}

#[async_trait]
impl Target for PostgresTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            settings: OrderedSettings::for_connector(connector, config)?,
            session: None,
            job: None,
            moves: Moves::default(),
            has_had_state: false,
            max_locks: usize::MAX,
        })
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.session = None;
        self.cancel().await;
        let link = Link::open(&self.settings.connection)
            .await
            .map_err(errors::target_error)?;
        let (has_state, locks, predecessor) = try_join!(
            state::exists(&link, &self.settings.schema),
            link.value(SHARED_LOCKS),
            takeover::locate(&link, &self.settings),
        )
        .map_err(errors::target_error)?;

        // Wait if the sink's schema has vanished, because a restore may be in progress. Copying the tables again now
        // would duplicate the restored rows.
        if self.has_had_state && !has_state {
            return Err(ConnectorError::retriable(format!(
        "schema \"{}\", which has the copy's state, has vanished from the target; restore the target, or restart \
                 the copy to load all tables again",
        self.settings.schema
    )).into());
        }

        if !has_state {
            state::create(&link, &self.settings.schema)
                .await
                .map_err(errors::target_error)?;
        }
        let stored = state::open(&link, &self.settings.schema)
            .await
            .map_err(errors::target_error)?;
        self.has_had_state = true;
        self.max_locks = locks.and_then(|text| text.parse().ok()).unwrap_or(usize::MAX);

        let db = Database::new(link, &self.settings);
        self.session = Some(Session::new(db, predecessor, stored.token));
        Ok(stored)
    }

    fn max_locks(&self) -> usize {
        self.max_locks
    }

    fn streams_loads(&self) -> bool {
        true
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        self.moves.record(actions);
        self.session()?.execute(actions).await
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        Arc::new(PostgresDialect)
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        self.session()?.find(lookup, found).await
    }

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, TargetError> {
        self.session()?.read_journal(pages).await
    }

    fn jobs(&mut self) -> Option<&mut dyn Jobs> {
        Some(self)
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        let has_job = !self.is_ready();
        let session = self.session()?;
        let mut inspection = session.inspect(tables).await?;
        if has_job {
            inspection.findings.extend(session.find_job_blocker().await?);
        }
        Ok(inspection)
    }

    async fn close(&mut self) {
        // Drop the job instead of calling `cancel`, which could terminate a successor's job. The server ends this job
        // when it notices the closed connection.
        self.job = None;
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}

impl PostgresTarget {
    fn session(&mut self) -> Result<&mut Session, ConnectorError> {
        self.session
            .as_mut()
            .ok_or_else(|| ConnectorError::retriable("the target is not connected"))
    }
}
