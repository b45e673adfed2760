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
mod publish;
mod sql;
pub(super) mod state;
mod tables;
mod types;
pub(super) mod validation;
pub(super) mod verify;

use std::collections::HashMap;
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
use super::settings::OrderedSettings;

pub(super) struct PostgresTarget {
    settings: OrderedSettings,
    session: Option<Session>,
    /// Whether the target has had this sink's schema since the task started.
    has_had_state: bool,
}

/// A connection, and what the sink remembers for as long as it lasts.
struct Session {
    settings: OrderedSettings,
    link: Link,
    /// The quoted name of the sink's schema.
    own: String,
    committed_token: i64,
    /// The token of the open transaction.
    token: i64,
    /// The scope of the IDs of types.
    origin: String,
    /// The columns of tables that have taken rows since the last DDL or rollback.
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
        self.session = Some(Session {
            settings: self.settings.clone(),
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

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let session = self.session()?;
        for action in actions {
            if let Err(error) = session.perform(action).await {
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
    async fn perform(&mut self, action: &Action) -> Result<(), ActionError> {
        if !matches!(
            action,
            Action::Begin { .. } | Action::Load(..) | Action::Write(_) | Action::Commit(_)
        ) {
            // A renamed type also changes the statements of other tables.
            self.columns.clear();
            self.may_have_unused_types = true;
        }
        match action {
            Action::Begin {
                expected,
                token,
                origin,
                ..
            } => {
                self.origin.clone_from(origin);
                self.begin(*expected, *token).await
            }
            Action::Create(place) => self.create(place).await.during(Step::Create, place),
            Action::Load(place, loads) => self.load(place, loads).await,
            Action::Index { staging, is_reload } => {
                let scope = if *is_reload && !staging.definition.key.is_empty() {
                    Scope::for_changes(&staging.definition)
                } else {
                    Scope::All
                };
                self.build_indexes(staging, scope)
                    .await
                    .map(drop)
                    .during(Step::Index, staging)
            }
            Action::Write(sets) => self.write(sets).await,
            Action::Prune(place, predicate) => self.prune(place, predicate).await.during(Step::Prune, place),
            Action::Alter(alterations) => self.alter(alterations).await,
            Action::Rename(place, name) => self.rename(place, name).await.during(Step::Rename, place),
            Action::Publish(publication) => self.publish(publication).await,
            Action::Drop(place) => self.drop_table(place).await.during(Step::Drop, place),
            Action::SetAside(place) => self.set_aside(place).await.during(Step::Rename, place),
            Action::Commit(checkpoint) => Ok(self.commit(checkpoint).await?),
            Action::Rollback => Ok(self.rollback().await?),
        }
    }
}
