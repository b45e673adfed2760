//! MySQL and MariaDB as the target of an ordered copy. All tables, and the sink's state, are in the URL's database.
//!
//! DDL commits implicitly. So it never follows uncommitted rows, its tables are marked until the next commit, and the
//! fence is a named lock, which outlasts transactions. Comments identify the sink's tables, columns and indexes.

mod catalog;
mod changes;
mod dialect;
mod errors;
mod inspection;
mod link;
mod lookup;
mod publish;
mod requests;
mod sql;
pub(super) mod state;
mod tables;
pub(super) mod validation;
mod values;
pub(super) mod verify;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::sink::{
    Action, Atomicity, Found, Inspection, Lookup, Mark, Place, Stored, Target, TargetError,
};
use towpath_copy::translation::Dialect;

use self::dialect::MySqlDialect;
use self::errors::target_error;
use self::inspection::Watch;
use self::link::Link;
use super::faults::{ActionError, During, Step, TableError};
use super::predecessor::Predecessor;
use super::settings::OrderedSettings;

pub(super) struct MySqlTarget {
    settings: OrderedSettings,
    session: Option<Session>,
    dialect: Arc<MySqlDialect>,
    /// Whether the target has had this sink's state since the task started.
    has_had_state: bool,
}

/// A connection that holds the sink's lock, and what the sink remembers for as long as it lasts.
struct Session {
    link: Link,
    predecessor: Option<Predecessor>,
    committed_token: i64,
    /// The token of the open transaction.
    token: i64,
    marks: BTreeSet<Mark>,
    /// The tables with uncommitted changes, and whether each is known to have a row after them.
    written: HashMap<Mark, bool>,
    /// The numbers of the staging tables that have been rebuilt for a swap.
    rebuilt: BTreeSet<u64>,
    /// The size of the load of each staging table that this session has created, by number.
    loaded_bytes: HashMap<u64, usize>,
    watch: Watch,
}

#[async_trait]
impl Target for MySqlTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            settings: OrderedSettings::for_connector(connector, config)?,
            session: None,
            dialect: Arc::default(),
            has_had_state: false,
        })
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.close().await;
        let mut link = Link::open(&self.settings).await.map_err(target_error)?;
        self.dialect = link.dialect().await.map_err(target_error)?;
        link.take_lock().await.map_err(target_error)?;
        let (stored, marks) = match link.read_state().await.map_err(target_error)? {
            Some(state) => state,
            None if self.has_had_state => {
                let message = format!(
                    "table \"{}\", which has the copy's state, has vanished from the target or is empty; restore the \
                     target, or restart this task to copy all tables again",
                    link.own
                );
                return Err(ConnectorError::retriable(message).into());
            }
            None => {
                link.create_state().await.map_err(target_error)?;
                Default::default()
            }
        };
        link.run("COMMIT").await.map_err(target_error)?;
        self.has_had_state = true;
        self.session = Some(Session {
            link,
            predecessor: self.settings.predecessor.clone(),
            committed_token: stored.token,
            token: stored.token,
            marks,
            written: HashMap::new(),
            rebuilt: BTreeSet::new(),
            loaded_bytes: HashMap::new(),
            watch: Watch::default(),
        });
        Ok(stored)
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        self.dialect.clone()
    }

    fn atomicity(&self) -> Atomicity {
        Atomicity::Rows
    }

    fn marks(&self) -> Vec<Mark> {
        Vec::from_iter(self.session.iter().flat_map(|session| &session.marks).copied())
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let session = self.session()?;
        match session.perform_all(actions).await {
            Ok(()) => Ok(()),
            Err(error) => Err(session.recover(error).await),
        }
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let session = self.session()?;
        match session
            .link
            .find(lookup, found)
            .await
            .during(Step::Write, &lookup.place)
        {
            Ok(()) => Ok(()),
            Err(error) => Err(session.recover(error).await),
        }
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        let session = self.session()?;
        match session.inspect(tables).await {
            Ok(inspection) => Ok(inspection),
            Err(error) => Err(session.recover(error).await),
        }
    }

    async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            session.link.close().await;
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

impl Session {
    async fn perform_all(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        let groups = Vec::from_iter(actions.chunk_by(|one, next| {
            matches!(
                (one, next),
                (Action::Create(_), Action::Create(_)) | (Action::Publish(_), Action::Publish(_))
            )
        }));
        for group in groups {
            let is_queued = matches!(
                group[0],
                Action::Load(..) | Action::Index { .. } | Action::Write(_) | Action::Commit(_)
            );
            if !is_queued {
                self.link.flush().await?;
            }
            self.perform(group).await?;
        }
        self.link.flush().await
    }

    /// Performs or queues one action, several creations, or publications that take effect together.
    async fn perform(&mut self, group: &[Action]) -> Result<(), ActionError> {
        match &group[0] {
            Action::Begin { expected, token, .. } => self.begin(*expected, *token).await,
            Action::Create(_) => self.create(group).await,
            Action::Load(place, loads) => self.load(place, loads).await,
            // A table has the indexes that changes need from its creation.
            Action::Index { .. } => Ok(()),
            Action::Write(sets) => {
                for set in sets {
                    self.write(set).await?;
                }
                Ok(())
            }
            Action::Prune(place, _) => {
                Err(TableError::diverged("a partition was dropped")).during(Step::Prune, place)
            }
            Action::Alter(alterations) => {
                for alteration in alterations {
                    self.alter(alteration)
                        .await
                        .during(Step::Alter, &alteration.place)?;
                }
                Ok(())
            }
            Action::Rename(place, name) => self.rename(place, &name.name).await.during(Step::Rename, place),
            Action::Publish(_) => self.publish(group).await,
            Action::Drop(place) => self.drop_table(place).await.during(Step::Drop, place),
            Action::SetAside(place) => self.set_aside(place).await.during(Step::Rename, place),
            Action::Commit(checkpoint) => self.commit(checkpoint).await,
            Action::Rollback => Ok(self.rollback().await?),
        }
    }
}
