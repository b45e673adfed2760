//! Applies a batch's transactions, loads and commit.

use super::Machine;
use super::faults::Interruption;
use crate::messages::entry::Kind;
use crate::messages::{
    Batch, Change, Commit, Layout, LoadBegin, LoadChanges, LoadEnd, LoadRows, Problem, Prune, StagingPhase,
};
use crate::sink::merge::Route;
use crate::sink::target::{Action, FaultKind, Place, Role, TableFault};

/// The memory that the merger needs for a change, apart from its rows.
const CHANGE_OVERHEAD_BYTES: usize = 200;

impl Machine {
    pub(super) fn apply(&mut self, batch: Batch) -> Result<(), Interruption> {
        let Batch {
            layouts,
            entries,
            commit,
            ..
        } = batch;
        let mut routes = Vec::new();
        for kind in entries.into_iter().filter_map(|entry| entry.kind) {
            if !matches!(kind, Kind::Transaction(_)) {
                routes.clear();
            }
            match kind {
                Kind::Start(start) => self.start(start),
                _ if self.stream.refused_origin.is_some() => {}
                Kind::Catalog(catalog) => self.catalog(catalog)?,
                Kind::Transaction(replayed) if replayed.position <= self.stream.position => {}
                Kind::Transaction(transaction) => {
                    self.changes(&transaction.changes, &layouts, &mut routes)?;
                }
                Kind::Prune(prune) => self.prune(&prune),
                Kind::LoadBegin(begin) => self.begin_load(begin)?,
                Kind::LoadRows(rows) => self.load_rows(rows),
                Kind::LoadChanges(changes) => self.load_changes(&changes, &layouts)?,
                Kind::LoadEnd(end) => self.end_load(end),
            }
        }
        if let Some(commit) = commit.filter(|_| self.stream.refused_origin.is_none()) {
            self.reach(commit);
        }
        Ok(())
    }

    fn reach(&mut self, commit: Commit) {
        self.group.written.clear();
        let stream = &mut self.stream;
        if commit.position < stream.position {
            return;
        }
        stream.position = commit.position;
        if commit.time != 0 {
            stream.time = commit.time;
        }
    }

    /// The visible and staging tables that take the transactions of a source table.
    fn followers(&self, id: u64) -> impl Iterator<Item = Place> + use<> {
        let table = self.tables.with_id(id);
        let place = |role| table.filter(|table| table.following(role).is_some())?.place(role);
        [Role::Visible, Role::Staging].map(place).into_iter().flatten()
    }

    /// Merges a transaction's changes. `routes` caches those of each layout.
    fn changes(
        &mut self,
        changes: &[Change],
        layouts: &[Layout],
        routes: &mut Vec<Option<Vec<Route>>>,
    ) -> Result<(), TableFault> {
        routes.resize_with(layouts.len(), || None);
        for change in changes {
            let index = change.layout as usize;
            if routes[index].is_none() {
                let found = routes[index].insert(Vec::new());
                for place in self.followers(layouts[index].table) {
                    found.push(self.group.merger.route(&place, &layouts[index])?);
                    self.mark_written(&place);
                }
            }
            for route in routes[index].iter().flatten() {
                self.merge(route, change)?;
            }
        }
        Ok(())
    }

    fn mark_written(&mut self, place: &Place) {
        if place.role == Role::Visible {
            self.group.written.insert(place.number);
        }
    }

    fn merge(&mut self, route: &Route, change: &Change) -> Result<(), TableFault> {
        let old = change.old.as_deref().unwrap_or_default();
        self.group.unwritten_bytes += CHANGE_OVERHEAD_BYTES + old.len() + change.new.len();
        self.group.merger.push(route, change)
    }

    fn prune(&mut self, prune: &Prune) {
        if prune.position >= self.stream.position {
            for place in self.followers(prune.table) {
                self.mark_written(&place);
                self.push(Action::Prune(place, prune.predicate.clone()));
            }
        }
    }

    fn begin_load(&mut self, begin: LoadBegin) -> Result<(), TableFault> {
        let layout = begin.layout.unwrap_or_default();
        let table = self.tables.with_id(layout.table);
        let waiting = table.filter(|table| table.progress.phase() == StagingPhase::Empty);
        let unfinished = self.receiver(layout.table);
        let Some(staging) = waiting
            .and_then(|table| table.place(Role::Staging))
            .or(unfinished.clone())
        else {
            return Ok(());
        };
        if staging.definition.layout() != layout {
            return Err(staging.fault(
                FaultKind::Diverged,
                Problem::new("a load does not fit its definition", ""),
            ));
        }
        if let Some(unfinished) = unfinished {
            self.push(Action::Drop(unfinished.clone()));
            self.push(Action::Create(unfinished));
        }
        self.schedule.mark_load_begun(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.progress.set_phase(StagingPhase::Rows);
            (table.progress.loaded_rows, table.progress.estimated_rows) = (0, begin.estimated_rows);
        });
        Ok(())
    }

    /// The staging table that is receiving a load of a source table.
    fn receiver(&self, id: u64) -> Option<Place> {
        self.tables
            .with_id(id)
            .filter(|table| table.is_receiving())?
            .place(Role::Staging)
    }

    fn load_rows(&mut self, rows: LoadRows) {
        let Some(staging) = self.receiver(rows.table) else {
            return;
        };
        self.schedule.mark_load_progress(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.progress.loaded_rows += u64::from(rows.count);
        });
        self.group.unwritten_bytes += rows.rows.len();
        // The merged changes concern other tables, so they can wait for more.
        match self.group.actions.last_mut() {
            Some(Action::Load(place, chunks)) if place.number == staging.number => chunks.push(rows),
            Some(_) | None => self.group.actions.push(Action::Load(staging, vec![rows])),
        }
    }

    fn load_changes(&mut self, load: &LoadChanges, layouts: &[Layout]) -> Result<(), TableFault> {
        let Some(staging) = self.receiver(load.table) else {
            return Ok(());
        };
        self.finish_rows(&staging, StagingPhase::Changes);
        for changes in load.changes.chunk_by(|one, next| one.layout == next.layout) {
            let route = self
                .group
                .merger
                .route(&staging, &layouts[changes[0].layout as usize])?;
            changes.iter().try_for_each(|change| self.merge(&route, change))?;
        }
        Ok(())
    }

    fn end_load(&mut self, end: LoadEnd) {
        let Some(staging) = self.receiver(end.table) else {
            return;
        };
        if !end.is_aborted {
            return self.finish_rows(&staging, StagingPhase::Following);
        }
        self.schedule.delay_load(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.discard_load();
            table.progress.stream_problem = end.problem.or(table.progress.stream_problem.take());
        });
    }

    /// Moves a load to a phase in which its table takes changes.
    fn finish_rows(&mut self, staging: &Place, phase: StagingPhase) {
        self.tables.update(staging.number, |table| {
            if table.progress.phase() == StagingPhase::Rows {
                self.group.actions.push(Action::Index {
                    staging: staging.clone(),
                    is_reload: table.visible.is_some(),
                });
            }
            table.progress.set_phase(phase);
        });
    }
}
