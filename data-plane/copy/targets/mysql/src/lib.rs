//! MySQL and MariaDB as the target of an ordered copy. All tables, and the sink's state, are in the URL's database.
//!
//! DDL commits implicitly in MySQL, which has four consequences:
//! - The sink never runs DDL while it has uncommitted rows.
//! - Before DDL, the sink stores a *mark* for the table, and the next checkpoint removes it. A table that is still
//!   marked after a crash is reloaded.
//! - A table that must be replaced together with other tables' changes is locked until both are done; see [`swaps`].
//! - Stale tasks are fenced with a named lock, which outlasts transactions.
//!
//! The sink recognizes its own tables, columns and indexes by their SQL comments.

mod alterations;
mod catalog;
mod changes;
mod comparison;
mod dialect;
mod errors;
mod grants;
mod inspection;
mod journal;
mod link;
mod locks;
mod lookup;
mod names;
mod plugin;
mod publish;
mod registry;
mod session;
mod sql;
mod staging;
mod state;
mod swaps;
mod tables;
mod transaction;
mod validation;
mod values;
mod verify;

use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::sink::{
    Action, Atomicity, Found, Inspection, Jobs, Lookup, Mark, Page, Pages, Place, Stored, Target, TargetError,
};
use towpath_copy::translation::Dialect;
use towpath_sql_target::comparison::Moves;
use towpath_sql_target::settings::OrderedSettings;

use self::dialect::MySqlDialect;
use self::errors::target_error;
use self::link::Link;
use self::session::Session;
use self::session::jobs::Job;
use self::transaction::Transaction;

#[expect(missing_debug_implementations, reason = "it holds a login")]
pub struct MySqlTarget {
    settings: OrderedSettings,
    session: Option<Session>,
    job: Option<Job>,
    moves: Moves,
    dialect: Arc<MySqlDialect>,
    /// Whether this task has seen the state table. If so, a missing table is an error and is not recreated.
    has_had_state: bool,
}

#[async_trait]
impl Target for MySqlTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            settings: OrderedSettings::for_connector(connector, config)?,
            session: None,
            job: None,
            moves: Moves::default(),
            dialect: Arc::default(),
            has_had_state: false,
        })
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.close().await;
        let mut link = Link::open(&self.settings).await.map_err(target_error)?;
        self.dialect = catalog::read_dialect(&mut link).await.map_err(target_error)?;
        locks::take_lock(&mut link).await.map_err(target_error)?;
        locks::end_job(&mut link).await.map_err(target_error)?;
        locks::end_gate(&mut link).await.map_err(target_error)?;

        let (stored, marks) = match state::read(&mut link).await.map_err(target_error)? {
            Some(state) => state,
            None if self.has_had_state => {
                let message = format!(
                    "table \"{}\", which has the copy's state, has vanished from the target or is empty; restore the \
                     target, or restart the copy to load all tables again",
                    link.names().state_table()
                );
                return Err(ConnectorError::retriable(message).into());
            }
            None => {
                state::create(&mut link).await.map_err(target_error)?;
                Default::default()
            }
        };

        journal::create_table(&mut link).await.map_err(target_error)?;
        link.run("COMMIT").await.map_err(target_error)?;

        self.has_had_state = true;
        let transaction = Transaction::resume(stored.token, marks);
        let mut session = Session::new(link, transaction, &self.settings);
        session.resume_swaps().await.map_err(swaps::unfinished)?;
        self.session = Some(session);
        Ok(stored)
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        self.dialect.clone()
    }

    fn atomicity(&self) -> Atomicity {
        Atomicity::Rows
    }

    fn streams_loads(&self) -> bool {
        true
    }

    fn marks(&self) -> Vec<Mark> {
        self.session.iter().flat_map(Session::marks).collect()
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        self.moves.record(actions);
        self.session()?.execute(actions).await
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        self.session()?.find(lookup, found).await
    }

    fn jobs(&mut self) -> Option<&mut dyn Jobs> {
        Some(self)
    }

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, TargetError> {
        Ok(self.session()?.read_journal(pages).await.map_err(target_error)?)
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        self.session()?.inspect(tables).await
    }

    async fn close(&mut self) {
        self.cancel().await;
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}

impl MySqlTarget {
    fn session(&mut self) -> Result<&mut Session, ConnectorError> {
        self.session
            .as_mut()
            .ok_or_else(|| ConnectorError::retriable("the target is not connected"))
    }
}
