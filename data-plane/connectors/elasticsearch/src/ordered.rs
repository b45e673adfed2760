//! Elasticsearch and OpenSearch as the target of an ordered copy (`copy.ordered=true`). `towpath_copy` decides what to do;
//! this module turns its actions into requests.
//!
//! Readers use an alias for each table. The stored state names the index behind it, and aliases move only after a commit,
//! so whatever replaces, renames or drops an index can be rolled back. Document writes cannot: they are either
//! repeatable, or preceded by a mark, which has the table reloaded unless a commit follows.

mod aliases;
mod bulk;
mod changes;
mod cluster;
mod documents;
mod errors;
mod indexes;
mod inspection;
mod names;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod validation;
pub(crate) mod verify;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_copy::sink::{
    Action, Atomicity, FaultKind, Found, Inspection, Lookup, Mark, Place, Stored, Target, TargetError,
};
use towpath_copy::translation::Dialect;

use self::bulk::Queue;
use self::cluster::Cluster;
use self::errors::{Concerning, Result, diverged};
use self::state::State;

/// Applies an ordered copy to the indexes of one search engine.
pub struct SearchTarget {
    cluster: Arc<Cluster>,
    session: Option<Session>,
}

/// What the sink remembers for as long as it is the state's only writer.
struct Session {
    cluster: Arc<Cluster>,
    state: State,
    queue: Queue,
    /// For each index, the ID of a document that the session has written and not deleted.
    witnesses: HashMap<String, String>,
}

#[async_trait]
impl Target for SearchTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self, ConnectorError> {
        Ok(Self {
            cluster: Cluster::new(connector, config)?,
            session: None,
        })
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        self.cluster.names.clone()
    }

    fn atomicity(&self) -> Atomicity {
        Atomicity::None
    }

    fn marks(&self) -> Vec<Mark> {
        self.session
            .iter()
            .flat_map(|session| session.state.marks())
            .collect()
    }

    async fn open(&mut self) -> Result<Stored> {
        self.session = None;
        let mut session = Session {
            cluster: Arc::clone(&self.cluster),
            state: State::take_over(&self.cluster).await?,
            queue: Queue::default(),
            witnesses: HashMap::new(),
        };
        session.switch_aliases().await?;
        let stored = session.state.to_stored().await?;
        self.session = Some(session);
        Ok(stored)
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<()> {
        let session = self.session()?;
        for action in actions {
            if let Err(mut error) = session.perform(action).await {
                if matches!(action, Action::Load(..) | Action::Write(_) | Action::Alter(_)) {
                    error = session.diagnose(error).await;
                }
                return session.fail(error).await;
            }
        }
        Ok(())
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<()> {
        let session = self.session()?;
        match session.find(lookup, found).await.concerning(&lookup.place) {
            Ok(()) => Ok(()),
            Err(error) => {
                let error = session.diagnose(error).await;
                session.fail(error).await
            }
        }
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        self.session()?.inspect(tables).await
    }

    async fn close(&mut self) {
        self.session = None;
    }
}

impl fmt::Debug for SearchTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SearchTarget").finish_non_exhaustive()
    }
}

impl SearchTarget {
    fn session(&mut self) -> Result<&mut Session, ConnectorError> {
        self.session
            .as_mut()
            .ok_or_else(|| ConnectorError::retriable("the target is not connected"))
    }
}

impl Session {
    async fn perform(&mut self, action: &Action) -> Result<()> {
        match action {
            Action::Begin { expected, token, .. } => self.state.begin(*expected, *token)?,
            Action::Create(place) => self.create(place).await.concerning(place)?,
            Action::Load(place, loads) => self.load(place, loads).await?,
            Action::Index { .. } => {}
            Action::Write(sets) => {
                let mut tables = HashSet::new();
                for set in sets {
                    if !tables.insert(set.place.mark()) {
                        self.flush().await?;
                    }
                    self.write(set).await.concerning(&set.place)?;
                }
            }
            Action::Prune(place, _) => return Err(diverged(place, "a partition was dropped").into()),
            Action::Alter(alterations) => {
                for alteration in alterations {
                    self.alter(alteration).await.concerning(&alteration.place)?;
                }
            }
            Action::Rename(place, name) => self.rename(place, &name.name).await.concerning(place)?,
            Action::Publish(publication) => self.publish(publication).await?,
            Action::Drop(place) => self.drop_index(place).await.concerning(place)?,
            Action::SetAside(place) => self.set_aside(place).await.concerning(place)?,
            Action::Commit(checkpoint) => {
                self.state.commit(checkpoint).await?;
                self.switch_aliases().await?;
            }
            Action::Rollback => self.roll_back().await?,
        }
        self.flush().await
    }

    /// Has the table reloaded instead of parked if its index was deleted, or recreated by a write with guessed mappings.
    async fn diagnose(&self, mut error: TargetError) -> TargetError {
        if let TargetError::Table(fault) = &mut error
            && let Some(index) = self.state.index(Mark {
                number: fault.number,
                role: fault.role,
            })
            && let Ok(settings) = self.cluster.settings(&index.name).await
            && !self.state.is_intact(index, &settings)
        {
            (fault.kind, fault.problem) = (FaultKind::Diverged, errors::vanished());
        }
        error
    }

    /// Ends the transaction. An error is one table's only if the state can still be written.
    async fn fail(&mut self, error: TargetError) -> Result<()> {
        if matches!(error, TargetError::Table(_)) {
            self.state.save().await?;
            self.roll_back().await?;
        }
        Err(error)
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.queue = Queue::default();
        if self.state.roll_back() {
            // The transaction's indexes count towards the shard limit.
            self.delete_unused(&self.cluster.aliases().await?).await;
        }
        Ok(())
    }
}
