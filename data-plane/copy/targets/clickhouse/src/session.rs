//! Directs each action to the module that performs it, and lends that module only the state that it needs.

use std::sync::Arc;
use std::time::Duration;

use towpath_copy::messages::Problem;
use towpath_copy::sink::{Action, FaultKind, Found, Inspection, Lookup, Mark, Place, TargetError};

use crate::catalog::{Catalog, Columns, damage};
use crate::changes;
use crate::changes::bounds::prune;
use crate::changes::positions::remove_repeated_keys;
use crate::client::Client;
use crate::errors::{ForTable, Result};
use crate::history::Histories;
use crate::inspection::Inspector;
use crate::journal::{self, Trim};
use crate::lookup::find_children;
use crate::pace::Pace;
use crate::state::State;
use crate::tables::alterations::alter;
use crate::tables::switches::apply_switches;
use crate::tables::widening::make_room;
use crate::tables::{Tables, drop_table, set_aside};
use crate::writer::Writer;

/// The task's in-memory state. It is valid until an error that concerns the whole target.
pub(crate) struct Session {
    writer: Writer,
    tables: Tables,
    histories: Histories,
    inspector: Inspector,
    pace: Pace,
    /// The deletions of journal pages that wait for the commit.
    trims: Vec<Trim>,
}

impl Session {
    /// Fences all earlier tasks, and completes the last commit's DDL.
    pub(crate) async fn open(client: &Arc<Client>) -> Result<Self> {
        journal::create(client).await?;
        let mut state = State::take_over(client).await?;
        apply_switches(&mut state).await?;
        changes::undo_appends(&mut state).await?;

        Ok(Self {
            writer: Writer::new(state),
            tables: Tables::default(),
            histories: Histories::default(),
            inspector: Inspector::new(),
            pace: Pace::default(),
            trims: Vec::new(),
        })
    }

    pub(crate) fn state(&self) -> &State {
        &self.writer.state
    }

    pub(crate) fn merge_delay(&self) -> Duration {
        self.pace.delay()
    }

    pub(crate) async fn execute(&mut self, actions: &[Action]) -> Result<()> {
        let outcome = self.perform_all(actions).await;
        self.roll_back_on_fault(outcome).await
    }

    pub(crate) async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<()> {
        let writer = &mut self.writer;
        let outcome = async {
            let storage = writer.state.require_storage(&lookup.place)?;
            writer.flush().await?;
            // Mark the table, because a replayed cascade could find rows that later changes have written.
            writer.mark([&lookup.place]).await?;
            let query = find_children(&writer.client, &storage, lookup, found);
            query.await.for_table(&lookup.place)
        };
        let outcome = outcome.await;
        self.roll_back_on_fault(outcome).await
    }

    pub(crate) async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        let state = &mut self.writer.state;
        self.inspector
            .inspect(state, &mut self.histories, &mut self.pace, tables)
            .await
    }

    async fn perform_all(&mut self, actions: &[Action]) -> Result<()> {
        if matches!(actions, [Action::Begin { .. }, Action::Load(..), ..]) {
            self.pace.await_merges().await;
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
                self.writer.flush().await?;
            }
            self.perform(action).await?;
        }

        if matches!(actions.last(), Some(Action::Load(..))) {
            return Ok(());
        }
        self.writer.flush().await
    }

    async fn perform(&mut self, action: &Action) -> Result<()> {
        let Self {
            writer,
            tables,
            histories,
            pace,
            trims,
            ..
        } = self;
        let state = &mut writer.state;
        match action {
            Action::Begin { expected, token, .. } => {
                tables.begin();
                trims.clear();
                state.begin(*expected, *token)?;
            }
            Action::Create(place) => tables.create(state, place).await?,
            Action::Load(place, loads) => {
                let rows: Vec<_> = loads.iter().map(|load| &load.rows).collect();
                make_room(writer, place, &rows).await?;
                writer.load(place, loads, pace).await?;
            }
            Action::Index {
                staging,
                may_repeat_keys: true,
                ..
            } => remove_repeated_keys(state, staging).await?,
            Action::Index { .. } | Action::NoWait => {}
            Action::Write(sets) => changes::write(writer, histories, tables, sets).await?,
            Action::Prune(place, bounds) => prune(writer, histories, place, bounds).await?,
            Action::Alter(alterations) => alter(writer, alterations).await?,
            Action::Rename(place, name) => tables.rename(state, place, &name.name).await?,
            Action::Publish(publication) => tables.publish(writer, histories, publication).await?,
            Action::Drop(place) => drop_table(writer, histories, place).await?,
            Action::SetAside(place) => set_aside(state, place),
            Action::Append(pages) => journal::append(&writer.client, state, pages).await?,
            Action::Trim(pages) => trims.push(Trim::new(pages.as_ref(), state)),
            Action::Commit(checkpoint) => {
                state.commit(checkpoint).await?;
                apply_switches(state).await?;
                for trim in trims {
                    trim.apply(&writer.client, state).await?;
                }
            }
            Action::Rollback => self.roll_back().await?,
        }
        Ok(())
    }

    /// Returns `outcome`, after a rollback if it is a table's fault.
    async fn roll_back_on_fault(&mut self, outcome: Result<()>) -> Result<()> {
        let Err(TargetError::Table(mut fault)) = outcome else {
            return outcome;
        };

        self.writer.discard_inserts().await;
        let Writer { client, state, .. } = &self.writer;
        // Check the fence first, so that a takeover or a lost database is not blamed on one table.
        state.check_fence().await?;
        let table = Mark {
            number: fault.number,
            role: fault.role,
        };

        // Inspect the storage, because the error code does not distinguish a damaged storage, which a reload repairs,
        // from a user's broken materialized view.
        if let (FaultKind::Rejected, Some(storage)) = (fault.kind, state.storage(table)) {
            let catalog = Catalog::read(client).await?;
            let columns = Columns::read(client, &client.storage_database).await?;
            if let Some(reason) = damage(storage, &catalog, &columns) {
                fault.kind = FaultKind::Diverged;
                fault.problem = Problem::new(reason, "");
            }
        }

        self.roll_back().await?;
        Err(fault.into())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.writer.discard_inserts().await;
        self.writer.state.roll_back();
        changes::undo_appends(&mut self.writer.state).await
    }
}
