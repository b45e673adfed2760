//! Dispatches a transaction's actions, and runs its inserts concurrently.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use towpath_connect::ConnectorError;
use towpath_copy::cells::Cells;
use towpath_copy::messages::{LoadRows, Problem};
use towpath_copy::sink::{Action, FaultKind, Mark, Place, TargetError};

use crate::catalog::{Catalog, Columns};
use crate::client::{Client, Request};
use crate::errors::{ForTable, Result, diverged};
use crate::inspection::cleanup::Cleanup;
use crate::inspection::views::ViewChecks;
use crate::inspection::{STORAGE_LOST, damage};
use crate::journal::{self, Trim};
use crate::state::State;
use crate::storage::Storage;
use crate::writer::inserts::Insert;

/// The most inserts in flight. The next insert is encoded meanwhile.
const MAX_INSERTS: usize = 4;
/// The size at which a load's insert is sent. Each insert becomes a part, which the server syncs and merges.
const MAX_LOAD_BYTES: usize = 8 << 20;
/// The most inserts of that size in flight, which bounds a load's memory.
const MAX_FULL_INSERTS: usize = 2;

/// The task's in-memory state. It is valid until an error that concerns the whole target.
pub(crate) struct Session {
    pub(crate) client: Arc<Client>,
    pub(crate) state: State,
    /// The extra time between inserts that lets the server's merges catch up.
    pub(crate) merge_delay: Duration,
    pub(crate) cleanup: Cleanup,
    pub(crate) view_checks: ViewChecks,
    /// The statements that have prepared history tables since the last inspection.
    pub(crate) prepared_histories: BTreeSet<String>,
    /// The catalog, if the open transaction has read it.
    catalog: Option<Arc<Catalog>>,
    /// The insert that collects a table's loaded rows, also across calls of [`Self::execute`].
    unsent_load: Option<(Place, Request)>,
    inserts: JoinSet<Result<()>>,
    trims: Vec<Trim>,
}

impl Session {
    /// Fences all earlier tasks, and completes the last commit's DDL.
    pub(crate) async fn open(client: &Arc<Client>) -> Result<Self> {
        journal::create(client).await?;
        let mut session = Self {
            client: Arc::clone(client),
            state: State::take_over(client).await?,
            merge_delay: Duration::ZERO,
            cleanup: Cleanup::new(),
            view_checks: ViewChecks::default(),
            prepared_histories: BTreeSet::new(),
            catalog: None,
            unsent_load: None,
            inserts: JoinSet::new(),
            trims: Vec::new(),
        };
        session.apply_switches().await?;
        session.undo_appends().await?;
        Ok(session)
    }

    pub(crate) async fn execute(&mut self, actions: &[Action]) -> Result<()> {
        if matches!(actions, [Action::Begin { .. }, Action::Load(..), ..]) {
            self.await_merges().await;
        }
        for action in actions {
            if !matches!(
                action,
                Action::Load(..)
                    | Action::Rollback
                    | Action::Index {
                        may_repeat_keys: false,
                        ..
                    }
            ) {
                self.flush().await?;
            }
            self.perform(action).await?;
        }

        if matches!(actions.last(), Some(Action::Load(..))) {
            return Ok(());
        }
        self.flush().await
    }

    async fn perform(&mut self, action: &Action) -> Result<()> {
        match action {
            Action::Begin { expected, token, .. } => {
                self.catalog = None;
                self.trims.clear();
                self.state.begin(*expected, *token)?;
            }
            Action::Create(place) => self.create(place).await?,
            Action::Load(place, loads) => self.load(place, loads).await?,
            Action::Index {
                staging,
                may_repeat_keys: true,
                ..
            } => self.remove_repeated_keys(staging).await?,
            Action::Index { .. } | Action::NoWait => {}
            Action::Write(sets) => self.write(sets).await?,
            Action::Prune(place, bounds) => self.prune(place, bounds).await?,
            Action::Alter(alterations) => self.alter(alterations).await?,
            Action::Rename(place, name) => self.rename(place, &name.name).await?,
            Action::Publish(publication) => self.publish(publication).await?,
            Action::Drop(place) => self.drop_table(place).await?,
            Action::SetAside(place) => self.set_aside(place),
            Action::Append(pages) => journal::append(&self.client, &mut self.state, pages).await?,
            Action::Trim(pages) => self.trims.push(Trim::new(pages.as_ref(), &mut self.state)),
            Action::Commit(checkpoint) => {
                self.state.commit(checkpoint).await?;
                self.apply_switches().await?;
                for trim in &self.trims {
                    trim.apply(&self.client, &self.state).await?;
                }
            }
            Action::Rollback => self.roll_back().await?,
        }
        Ok(())
    }

    /// Adds rows to the table's unsent insert, and starts each insert that is full.
    async fn load(&mut self, place: &Place, loads: &[LoadRows]) -> Result<()> {
        let rows: Vec<_> = loads.iter().map(|load| &load.rows).collect();
        self.make_room(place, &rows).await?;

        let storage = self.storage(place)?;
        if storage.key.is_empty() {
            self.mark([place]).await?;
        }
        if self.unsent_load.as_ref().is_some_and(|(other, _)| other != place) {
            self.start_load().await?;
        }

        for load in loads {
            let mut insert = match self.unsent_load.take() {
                Some((_, request)) => Insert::resume(place, &storage, request),
                None => Insert::new(self, place, &storage),
            };
            let mut cells = Cells::new(&load.rows);
            for _ in 0..load.count {
                insert.push_row(&mut cells, &mut self.state)?;
            }

            let is_full = insert.row_bytes() >= MAX_LOAD_BYTES;
            self.unsent_load = Some((place.clone(), insert.suspend()));
            if is_full {
                self.await_merges().await;
                self.await_inserts(MAX_FULL_INSERTS - 1).await?;
                self.start_load().await?;
            }
        }
        Ok(())
    }

    /// Applies the merge delay to a load, for which the sink ignores the commit interval.
    async fn await_merges(&self) {
        if !self.merge_delay.is_zero() {
            tokio::time::sleep(self.merge_delay).await;
        }
    }

    async fn start_load(&mut self) -> Result<()> {
        let Some((place, request)) = self.unsent_load.take() else {
            return Ok(());
        };
        let storage = self.storage(&place)?;
        Insert::resume(&place, &storage, request).start(self).await
    }

    /// Returns `outcome`, after a rollback if it is a table's fault.
    pub(crate) async fn roll_back_on_fault(&mut self, outcome: Result<()>) -> Result<()> {
        let Err(TargetError::Table(mut fault)) = outcome else {
            return outcome;
        };

        self.discard_inserts().await;
        // Check the fence first, so that a takeover or a lost database is not blamed on one table.
        self.state.check_fence().await?;
        let table = Mark {
            number: fault.number,
            role: fault.role,
        };

        // Inspect the storage, because the error code does not distinguish a damaged storage, which a reload repairs,
        // from a user's broken materialized view.
        if let (FaultKind::Rejected, Some(storage)) = (fault.kind, self.state.storage(table)) {
            let catalog = Catalog::read(&self.client).await?;
            let columns = Columns::read(&self.client, &self.client.storage_database).await?;
            if let Some(reason) = damage(storage, &catalog, &columns) {
                fault.kind = FaultKind::Diverged;
                fault.problem = Problem::new(reason, "");
            }
        }

        self.roll_back().await?;
        Err(fault.into())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.discard_inserts().await;
        self.state.roll_back();
        self.undo_appends().await
    }

    /// Waits for the inserts in flight and ignores their errors, because the replay will hit them again.
    async fn discard_inserts(&mut self) {
        self.unsent_load = None;
        while self.inserts.join_next().await.is_some() {}
    }

    pub(crate) fn storage(&self, place: &Place) -> Result<Arc<Storage>> {
        let storage = self.state.storage(place.mark()).cloned();
        storage.ok_or_else(|| diverged(place, STORAGE_LOST).into())
    }

    pub(crate) async fn catalog(&mut self) -> Result<Arc<Catalog>> {
        let catalog = match self.catalog.take() {
            Some(catalog) => catalog,
            None => Arc::new(Catalog::read(&self.client).await?),
        };
        Ok(Arc::clone(self.catalog.insert(catalog)))
    }

    /// Stores marks, so that these tables are reloaded unless the transaction commits.
    pub(crate) async fn mark(&mut self, places: impl IntoIterator<Item = &Place>) -> Result<()> {
        let mut marks: Vec<_> = places.into_iter().map(Place::mark).collect();
        marks.retain(|mark| self.state.needs_mark(*mark));
        if marks.is_empty() {
            return Ok(());
        }

        // Flush first, because writing the state would fail the guards of the inserts in flight.
        self.flush().await?;
        self.state.mark(&marks).await
    }

    /// Starts an insert. A later call, at the latest [`Self::flush`], returns its error.
    pub(crate) async fn start_insert(&mut self, place: &Place, request: Request) -> Result<()> {
        self.await_inserts(MAX_INSERTS - 1).await?;
        let client = Arc::clone(&self.client);
        let place = place.clone();
        self.inserts
            .spawn(async move { client.execute(request).await.for_table(&place) });
        // Yield, so that the request starts before this thread encodes the next one.
        tokio::task::yield_now().await;
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.start_load().await?;
        self.await_inserts(0).await
    }

    async fn await_inserts(&mut self, remaining: usize) -> Result<()> {
        while self.inserts.len() > remaining
            && let Some(joined) = self.inserts.join_next().await
        {
            joined.map_err(|cause| ConnectorError::bug("an insert did not finish").with_source(cause))??;
        }
        Ok(())
    }
}
