//! PostgreSQL as the target of an ordered copy (`copy.ordered=true`). `towpath_copy` decides what to do; this module
//! turns its actions into SQL. Each sink has a schema of its own, for its state and its staging tables.
//!
//! Definitions are compared by creating the wanted object in a savepoint (a *probe*), and reading both from the catalog,
//! so the server decides what is equal.

mod changes;
mod columns;
mod dialect;
mod errors;
mod indexes;
mod inspection;
mod labels;
mod link;
mod load;
mod lookup;
mod pipeline;
mod publish;
mod sql;
pub(super) mod state;
mod tables;
mod takeover;
mod types;
pub(super) mod validation;
pub(super) mod verify;

use std::collections::HashMap;
use std::mem::discriminant;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::messages::UserType;
use towpath_copy::sink::{Action, Found, Inspection, Lookup, Place, Role, Stored, Target, TargetError};
use towpath_copy::translation::Dialect;

use self::columns::ActualColumn;
use self::dialect::PostgresDialect;
use self::indexes::Scope;
use self::link::Link;
use super::backlog::Backlog;
use super::faults::{ActionError, During, Step};
use super::predecessor::Predecessor;
use super::settings::OrderedSettings;

/// The locks that the server reserves for its connections. Those of its background processes remain for other sessions.
const SHARED_LOCKS: &str = "SELECT current_setting('max_locks_per_transaction')::bigint * current_setting('max_connections')::bigint";

pub(super) struct PostgresTarget {
    settings: OrderedSettings,
    session: Option<Session>,
    /// Whether the target has had this sink's schema since the task started.
    has_had_state: bool,
    max_locks: usize,
}

/// A connection, and what the sink remembers for as long as it lasts.
struct Session {
    settings: OrderedSettings,
    link: Link,
    /// The quoted name of the sink's schema.
    own: String,
    /// See [`takeover::locate`].
    predecessor: Option<Predecessor>,
    committed_token: i64,
    /// The token of the open transaction.
    token: i64,
    /// The scope of the IDs of types.
    origin: String,
    /// The columns of tables that have taken rows since their last DDL and the last rollback.
    columns: HashMap<(u64, Role), Vec<ActualColumn>>,
    /// The enums that got labels in the open transaction, which cannot use those.
    extended_enums: Vec<UserType>,
    may_have_unused_types: bool,
    /// By table number.
    backlogs: HashMap<u64, Backlog>,
}

#[async_trait]
impl Target for PostgresTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            settings: OrderedSettings::for_connector(connector, config)?,
            session: None,
            has_had_state: false,
            max_locks: usize::MAX,
        })
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.session = None;
        let link = Link::open(&self.settings.connection)
            .await
            .map_err(errors::target_error)?;
        // A dump that is restored into a refilled database would add its rows to the sink's.
        if self.has_had_state
            && !state::exists(&link, &self.settings.schema)
                .await
                .map_err(errors::target_error)?
        {
            return Err(ConnectorError::retriable(format!(
        "schema \"{}\", which has the copy's state, has vanished from the target; restore the target, or restart \
                 this task to copy all tables again",
        self.settings.schema
    )).into());
        }
        let stored = state::open(&link, &self.settings.schema)
            .await
            .map_err(errors::target_error)?;
        self.has_had_state = true;
        let locks = link.value(SHARED_LOCKS).await.map_err(errors::target_error)?;
        self.max_locks = locks.and_then(|text| text.parse().ok()).unwrap_or(usize::MAX);
        self.session = Some(Session {
            settings: self.settings.clone(),
            predecessor: takeover::locate(&link, &self.settings)
                .await
                .map_err(errors::target_error)?,
            link,
            own: sql::quoted(&self.settings.schema),
            committed_token: stored.token,
            token: stored.token,
            origin: String::new(),
            columns: HashMap::new(),
            extended_enums: Vec::new(),
            may_have_unused_types: true,
            backlogs: HashMap::new(),
        });
        Ok(stored)
    }

    fn max_locks(&self) -> usize {
        self.max_locks
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let session = self.session()?;
        let runs = Vec::from_iter(actions.chunk_by(|one, next| discriminant(one) == discriminant(next)));
        for run in runs {
            if let Err(error) = session.perform(run).await {
                return Err(session.recover(error).await);
            }
        }
        Ok(())
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        Arc::new(PostgresDialect)
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let session = self.session()?;
        match session.find(lookup, found).await {
            Ok(()) => Ok(()),
            Err(error) => Err(session.recover(error).await),
        }
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        self.session()?.inspect(tables).await
    }

    async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            session.link.close().await;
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

impl Session {
    /// Performs actions of one kind. Those of a first copy are collected, so that their tables share round trips.
    async fn perform(&mut self, run: &[Action]) -> Result<(), ActionError> {
        let (mut created, mut loaded, mut indexed, mut published) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for action in run {
            self.may_have_unused_types |= matches!(
                action,
                Action::Create(_) | Action::Alter(_) | Action::Publish(_) | Action::Drop(_)
            );
            if matches!(
                action,
                Action::Alter(_) | Action::Rename(..) | Action::Drop(_) | Action::SetAside(_)
            ) {
                // A renamed type also changes the statements of other tables.
                self.columns.clear();
            }
            match action {
                Action::Begin {
                    expected,
                    token,
                    origin,
                    ..
                } => {
                    self.origin.clone_from(origin);
                    self.begin(*expected, *token).await?;
                }
                Action::Create(place) => created.push(place),
                Action::Load(place, loads) => loaded.push((place, loads.as_slice())),
                Action::Index { staging, is_reload } => {
                    indexed.push((staging, Scope::after_load(&staging.definition, *is_reload)));
                }
                Action::Publish(publication) => published.push(publication),
                Action::Write(sets) => self.write(sets).await?,
                Action::Prune(place, predicate) => {
                    self.prune(place, predicate).await.during(Step::Prune, place)?;
                }
                Action::Alter(alterations) => self.alter(alterations).await?,
                Action::Rename(place, name) => self.rename(place, name).await.during(Step::Rename, place)?,
                Action::Drop(place) => self.drop_table(place).await.during(Step::Drop, place)?,
                Action::SetAside(place) => self.set_aside(place).await.during(Step::Rename, place)?,
                Action::Commit(checkpoint) => self.commit(checkpoint).await?,
                Action::Rollback => self.rollback().await?,
            }
        }
        self.create(&created).await?;
        self.load(&loaded).await?;
        self.index_loads(&indexed).await?;
        self.publish(&published).await
    }
}
