//! Elasticsearch and OpenSearch as the target of an ordered copy (`copy.ordered=true`). `towpath_copy` decides what to
//! do; this crate turns its actions into requests.
//!
//! Applications query each table through an alias. Aliases move only after a commit, so replacing, renaming or dropping
//! an index can be rolled back. Document writes cannot be rolled back, but most are safe to replay. Before one that is
//! not, the sink stores a [`Mark`]. If the transaction then does not commit, the marked table is reloaded.

mod aliases;
mod bulk;
mod caveats;
mod changes;
mod cluster;
mod documents;
mod embedding;
mod errors;
mod indexes;
mod inspection;
mod journal;
mod names;
mod state;
mod templates;
mod validation;
mod vectors;
mod verify;
mod withdrawals;
mod writer;

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::config_def::KeyResult;
use towpath_connect::target::TargetDeclaration;
use towpath_connect::{ConfigMap, ConfigWarning, ConnectorError, TopicPartition};
use towpath_copy::keys::EMBED_ONLY;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{
    Action, Atomicity, Checkpoint, FaultKind, Found, Inspection, Lookup, Mark, Page, Pages, Place,
    ProgressReporter, Role, Stored, TableCopy, TableFault, Target, TargetError, TargetPlugin,
};
use towpath_copy::translation::Dialect;
use towpath_copy::verify::TargetReader;

use self::cluster::Cluster;
use self::embedding::Roots;
use self::errors::{ForTable, Result, diverged};
use self::journal::JournalWriter;
use self::state::State;
use self::templates::TemplateWatch;
use self::withdrawals::Withdrawals;
use self::writer::Writer;

/// The configuration key for the start of all index and alias names.
pub const PREFIX: &str = "copy.index.prefix";

/// Whether a sink's configuration has `copy.embed.only=true`.
pub fn is_embed_only(config: &ConfigMap) -> bool {
    config
        .get(EMBED_ONLY)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Applies an ordered copy to the indexes of one search engine.
pub struct SearchTarget {
    cluster: Arc<Cluster>,
    session: Option<Session>,
}

/// The task's in-memory state. It is valid until another task takes over the copy.
struct Session {
    cluster: Arc<Cluster>,
    state: State,
    writer: Writer,
    /// The tables that embed rows, as of the last commit.
    roots: Roots,
    journal: JournalWriter,
    templates: TemplateWatch,
    withdrawals: Withdrawals,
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

    fn takes_stale_deletes(&self) -> bool {
        true
    }

    fn streams_loads(&self) -> bool {
        true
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
            writer: Writer::new(&self.cluster),
            roots: Roots::default(),
            journal: JournalWriter::default(),
            templates: TemplateWatch::default(),
            withdrawals: Withdrawals::default(),
        };
        aliases::switch_aliases(&self.cluster, &mut session.state).await?;
        session.state.apply_trims().await?;
        let stored = session.state.to_stored().await?;
        // Ignore a state that cannot be decoded, because the caller reports it.
        if let Ok(decoded) = stored.decode() {
            session.roots.update(&decoded.tables, &session.state);
            session.withdrawals.plan(&decoded.tables);
        }
        self.session = Some(session);
        Ok(stored)
    }

    fn set_progress_reporter(&mut self, reporter: ProgressReporter) {
        if let Some(session) = &mut self.session {
            session.writer.set_progress_reporter(reporter);
        }
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<()> {
        let session = self.session()?;
        for action in actions {
            if let Err(mut error) = session.perform(action).await {
                if matches!(
                    action,
                    Action::Load(..) | Action::Write(_) | Action::Alter(_) | Action::Commit(_)
                ) {
                    error = session.reclassify(error).await;
                }
                return session.fail(error).await;
            }
        }
        Ok(())
    }

    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<()> {
        let session = self.session()?;
        let outcome = changes::find(&session.cluster, &mut session.state, lookup, found).await;
        match outcome.for_table(&lookup.place) {
            Ok(()) => Ok(()),
            Err(error) => {
                let error = session.reclassify(error).await;
                session.fail(error).await
            }
        }
    }

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>> {
        Ok(journal::read(&self.cluster, pages).await?)
    }

    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        let Session {
            cluster,
            state,
            writer,
            templates,
            withdrawals,
            ..
        } = self.session()?;
        let rejection = withdrawals.apply(cluster, state).await?;
        let mut inspection = inspection::inspect(cluster, state, writer, tables).await?;
        inspection.findings.extend(rejection);
        inspection
            .findings
            .extend(templates.inspect(cluster, state, tables).await);
        Ok(inspection)
    }

    async fn close(&mut self) {
        self.session = None;
    }
}

#[async_trait]
impl TargetPlugin for SearchTarget {
    fn declaration() -> TargetDeclaration {
        TargetDeclaration::search()
    }

    async fn validate(config: &ConfigMap, _results: &mut [KeyResult]) -> Vec<ConfigWarning> {
        validation::warnings(config).await
    }

    async fn reset(
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ConnectorError> {
        state::reset(config, offsets).await
    }

    async fn reader(config: &ConfigMap) -> Result<Box<dyn TargetReader>, ConnectorError> {
        verify::open(config)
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
        let Self {
            cluster,
            state,
            writer,
            roots,
            journal,
            withdrawals,
            ..
        } = self;

        match action {
            Action::Begin { expected, token, .. } => {
                state.begin(*expected, *token)?;
                writer.begin(roots.watch());
            }
            Action::Create(place) => indexes::create(cluster, state, place).await.for_table(place)?,
            Action::Load(place, loads) => changes::load(cluster, state, writer, place, loads).await?,
            Action::Index { .. } | Action::NoWait => {}
            Action::Write(sets) => {
                let mut tables = HashSet::new();
                for set in sets {
                    if !tables.insert(set.place.mark()) {
                        writer.flush(state).await?;
                    }
                    changes::write(cluster, state, writer, set)
                        .await
                        .for_table(&set.place)?;
                }
            }
            Action::Prune(place, _) => return Err(diverged(place, "a partition was dropped").into()),
            Action::Alter(alterations) => {
                // Alter embedded tables first, so that the rewrite of a root can already join them.
                let mut alterations = Vec::from_iter(alterations);
                alterations.sort_by_key(|alteration| !alteration.definition.embeddings.is_empty());
                for alteration in alterations {
                    indexes::alter(cluster, state, writer, alteration)
                        .await
                        .for_table(&alteration.place)?;
                }
            }
            Action::Rename(place, name) => indexes::rename(cluster, state, place, &name.name)
                .await
                .for_table(place)?,
            Action::Publish(publication) => indexes::publish(cluster, state, publication).await?,
            Action::Drop(place) => indexes::drop_index(cluster, state, place)
                .await
                .for_table(place)?,
            Action::SetAside(place) => indexes::set_aside(cluster, state, place).await.for_table(place)?,
            Action::Append(pages) => journal.append(cluster, state, pages).await?,
            Action::Trim(pages) => state.trim(pages.as_ref()),
            Action::Commit(checkpoint) => {
                let changed = changed_tables(checkpoint)?;
                Box::pin(roots.update_documents(cluster, state, writer, checkpoint, &changed)).await?;
                state.commit(checkpoint).await?;
                aliases::switch_aliases(cluster, state).await?;
                state.apply_trims().await?;
                if !changed.is_empty() {
                    withdrawals.plan(&changed);
                    // The next inspection reports a rejected step.
                    withdrawals.apply(cluster, state).await?;
                }
            }
            Action::Rollback => self.roll_back().await?,
        }

        self.writer.flush(&mut self.state).await
    }

    /// Turns a table's error into a reload if only a new index can help. The table would otherwise stay parked.
    async fn reclassify(&mut self, mut error: TargetError) -> TargetError {
        if let TargetError::Table(fault) = &mut error
            && let Some(problem) = self.reason_to_reload(fault).await
        {
            fault.kind = FaultKind::Diverged;
            fault.problem = problem;
        }
        error
    }

    async fn reason_to_reload(&mut self, fault: &TableFault) -> Option<Problem> {
        let table = Mark {
            number: fault.number,
            role: fault.role,
        };
        let index = self.state.index(table)?.clone();
        let settings = self.cluster.settings(&index.name).await.ok()?;
        if !self.state.is_intact(&index, &settings) {
            return Some(errors::index_lost());
        }
        // Check the template only for loads and embedded rows. They are retried in the same index, which a corrected
        // template does not affect.
        let keeps_index = fault.role == Role::Staging || self.roots.contains(fault.number);
        let is_stuck = fault.kind == FaultKind::Rejected && keeps_index;
        (is_stuck
            && indexes::has_outdated_template(&self.cluster, &mut self.state, &index)
                .await
                .ok()?)
        .then(|| Problem::new("its index template has changed", ""))
    }

    /// Returns `error`, after a rollback if it concerns one table. Saving the state first detects a fenced task or a
    /// cluster-wide failure, which must not be blamed on that table.
    async fn fail(&mut self, error: TargetError) -> Result<()> {
        if matches!(error, TargetError::Table(_)) {
            self.state.save().await?;
            self.roll_back().await?;
        }
        Err(error)
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.writer.discard();
        if self.state.roll_back() {
            // Delete the indexes that the transaction created, because they count towards the shard limit.
            aliases::delete_unused(&self.cluster, &self.state, &self.cluster.aliases().await?).await;
        }
        Ok(())
    }
}

fn changed_tables(checkpoint: &Checkpoint) -> Result<Vec<TableCopy>> {
    let changed = Stored {
        stream: checkpoint.stream.clone(),
        tables: Vec::from_iter(checkpoint.tables.iter().map(|table| table.state.clone())),
        ..Stored::default()
    };
    Ok(changed.decode()?.tables)
}
