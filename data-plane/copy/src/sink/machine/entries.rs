//! Applies a batch's transactions, loads and commit.

use super::Machine;
use super::casts::Cast;
use super::catalog::OTHER_REFRESH;
use super::faults::Interruption;
use crate::messages::entry::Kind;
use crate::messages::{
    Batch, Change, Commit, Layout, LoadBegin, LoadChanges, LoadEnd, LoadRows, Operation, Problem, Prune,
    StagingPhase,
};
use crate::sink::cascades::{Planner, World};
use crate::sink::merge::Route;
use crate::sink::state::TableCopy;
use crate::sink::target::{Action, FaultKind, Place, Role, TableFault};

/// The memory that the merger needs for a change, apart from its rows.
const CHANGE_OVERHEAD_BYTES: usize = 200;

/// For each of a batch's layouts, the tables that take its changes, once they are known.
type Routes = Vec<Option<Vec<(Route, Option<Cast>)>>>;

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
            if !matches!(
                kind,
                Kind::Transaction(_) | Kind::LoadRows(_) | Kind::LoadChanges(_)
            ) {
                // The entry can move tables from one world to another.
                if self.group.cascades.has_pending() {
                    self.flush();
                }
                self.group.cascades.forget_plans();
            }
            match kind {
                Kind::Start(start) => self.start(start),
                _ if self.stream.refused_origin.is_some() => {}
                Kind::Catalog(catalog) => self.receive_catalog(catalog)?,
                Kind::Transaction(replayed) if replayed.position <= self.stream.position => {}
                Kind::Transaction(transaction) => {
                    self.changes(World::Following, &transaction.changes, &layouts, &mut routes)?;
                }
                Kind::Prune(prune) => self.prune(&prune),
                Kind::LoadBegin(begin) => self.begin_load(begin)?,
                Kind::LoadRows(rows) => self.load_rows(rows)?,
                Kind::LoadChanges(changes) => self.load_changes(&changes, &layouts)?,
                Kind::LoadEnd(end) => self.end_load(end),
            }
        }
        if let Some(commit) = commit.filter(|_| self.stream.refused_origin.is_none()) {
            self.reach(commit)?;
        }
        Ok(())
    }

    fn reach(&mut self, commit: Commit) -> Result<(), Interruption> {
        let (group, stream) = (&mut self.group, &mut self.stream);
        group.written.clear();
        (group.has_cascaded, group.catalog_count, stream.early_catalogs) = (false, 0, 0);
        if commit.position < stream.position {
            return Ok(());
        }
        if stream.is_unconfirmed && commit.lineage != 0 && commit.lineage != stream.lineage {
            return Err(Interruption::Fork);
        }
        (stream.position, stream.lineage, stream.is_unconfirmed) = (commit.position, commit.lineage, false);
        if commit.time != 0 {
            stream.time = commit.time;
        }
        Ok(())
    }

    pub(super) fn places(&self, world: World, id: u64) -> Vec<Place> {
        self.tables
            .with_id(id)
            .map(|table| table.places(world))
            .unwrap_or_default()
    }

    fn changes(
        &mut self,
        world: World,
        changes: &[Change],
        layouts: &[Layout],
        routes: &mut Routes,
    ) -> Result<(), TableFault> {
        routes.resize_with(layouts.len(), || None);
        for change in changes {
            let index = change.layout as usize;
            let (layout, cascades) = (&layouts[index], &self.group.cascades);
            if change.operation() == Operation::Cascade {
                self.cascade(world, layout.table, change, routes);
                continue;
            }
            if cascades.has_pending() && !cascades.admits_change(world, layout, change) {
                self.flush();
                routes.fill_with(|| None);
            }
            if routes[index].is_none() {
                let found = routes[index].insert(Vec::new());
                for place in self.places(world, layout.table) {
                    found.push((
                        self.group.merger.route(&place, layout)?,
                        self.cast(&place, layout)?,
                    ));
                    self.mark_written(&place);
                }
            }
            for (route, cast) in routes[index].iter().flatten() {
                let converted = cast
                    .as_ref()
                    .map(|cast| self.cast_change(cast, change))
                    .transpose()?;
                self.group.unwritten_bytes += memory_bytes(change);
                let change = converted.as_ref().unwrap_or(change);
                if !self.group.cascades.hold(world, layout.table, change) {
                    self.group.merger.push(route, change)?;
                }
            }
        }
        Ok(())
    }

    fn cascade(&mut self, world: World, table: u64, change: &Change, routes: &mut Routes) {
        let planner = Planner {
            tables: &self.tables,
            foldings: &self.foldings,
            world,
        };
        let Some(cascade) = self.group.cascades.prepare(&planner, table, change) else {
            return;
        };
        if !self.group.cascades.admits(&cascade) {
            self.flush();
            routes.fill_with(|| None);
        }
        self.group.has_cascaded |= world == World::Following;
        self.group.unwritten_bytes += memory_bytes(change);
        self.group.cascades.push(cascade);
    }

    fn mark_written(&mut self, place: &Place) {
        self.group.locks.add_write(place);
        if place.role == Role::Visible {
            self.group.written.insert(place.number);
        }
    }

    fn prune(&mut self, prune: &Prune) {
        if prune.position < self.stream.position {
            return;
        }
        for place in self.places(World::Following, prune.table) {
            if self
                .tables
                .get(place.number)
                .is_some_and(TableCopy::keeps_expressions)
            {
                self.mark_written(&place);
                self.push(Action::Prune(place, prune.predicate.clone()));
            } else {
                self.tables.update(place.number, |table| match place.role {
                    Role::Visible => OTHER_REFRESH.clone_into(&mut table.progress.reload_reason),
                    Role::Staging => table.discard_load(),
                });
            }
        }
    }

    fn begin_load(&mut self, begin: LoadBegin) -> Result<(), TableFault> {
        let layout = begin.layout.unwrap_or_default();
        // The source has not ended its previous load. The upkeep replaces that staging table, and the sink asks again.
        if let Some(unfinished) = self.receiver(layout.table) {
            self.tables.update(unfinished.number, TableCopy::discard_load);
        }
        let table = self.tables.with_id(layout.table);
        let waiting = table.filter(|table| table.progress.phase() == StagingPhase::Empty);
        let Some(staging) = waiting.and_then(|table| table.place(Role::Staging)) else {
            return Ok(());
        };
        if staging.definition.layout() != layout {
            return Err(staging.fault(
                FaultKind::Diverged,
                Problem::new("a load does not fit its definition", ""),
            ));
        }
        self.schedule.mark_load_begun(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.progress.set_phase(StagingPhase::Rows);
            (table.progress.loaded_rows, table.progress.estimated_rows) = (0, begin.estimated_rows);
            table.progress.family = begin.family;
            table.reset_load_counts();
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

    fn load_rows(&mut self, rows: LoadRows) -> Result<(), TableFault> {
        let Some(staging) = self.receiver(rows.table) else {
            return Ok(());
        };
        let rows = self.cast_rows(&staging, rows)?;
        self.schedule.mark_load_progress(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.progress.loaded_rows += u64::from(rows.count);
        });
        self.group.unwritten_bytes += rows.rows.len();
        self.queue_rows(staging, rows);
        Ok(())
    }

    fn load_changes(&mut self, load: &LoadChanges, layouts: &[Layout]) -> Result<(), TableFault> {
        let world = World::Family(load.family);
        let has_rows = |table: &TableCopy| {
            table.progress.phase() == StagingPhase::Rows && table.progress.family == load.family
        };
        if let Some(table) = self.tables.with_id(load.table).filter(|table| has_rows(table)) {
            // A cascade can reach any member of a family.
            let numbers = if load.family == 0 {
                vec![table.progress.number]
            } else {
                self.tables.numbers(has_rows)
            };
            for number in numbers {
                self.finish_rows(number, StagingPhase::Changes);
            }
        }
        // Rows that changed while the snapshot began arrive as inserts.
        if let Some(staging) = self.receiver(load.table) {
            self.tables.update(staging.number, |table| {
                let rows = &mut table.progress.loaded_rows;
                for change in &load.changes {
                    match change.operation() {
                        Operation::Insert => *rows += 1,
                        Operation::Delete => *rows = rows.saturating_sub(1),
                        Operation::Truncate => *rows = 0,
                        Operation::Unspecified | Operation::Update | Operation::Cascade => {}
                    }
                }
            });
        }
        self.changes(world, &load.changes, layouts, &mut Vec::new())
    }

    fn end_load(&mut self, end: LoadEnd) {
        let Some(staging) = self.receiver(end.table) else {
            return;
        };
        if !self.tables.get(staging.number).is_some_and(TableCopy::needs_load) {
            // The table is live, and was loaded only to relay cascades.
            return self.tables.update(staging.number, TableCopy::discard_load);
        }
        if !end.is_aborted {
            return self.finish_rows(staging.number, StagingPhase::Following);
        }
        self.schedule.delay_load(staging.number, self.now);
        self.tables.update(staging.number, |table| {
            table.discard_load();
            table.progress.stream_problem = end.problem.or(table.progress.stream_problem.take());
        });
    }

    /// Moves a load to a phase in which its table takes changes.
    fn finish_rows(&mut self, number: u64, phase: StagingPhase) {
        self.tables.update(number, |table| {
            if table.progress.phase() == StagingPhase::Rows
                && let Some(staging) = table.place(Role::Staging)
            {
                self.group.locks.add_load();
                self.group.actions.push(Action::Index {
                    staging,
                    is_reload: table.visible.is_some(),
                });
            }
            table.progress.set_phase(phase);
        });
    }
}

fn memory_bytes(change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES + change.old.as_deref().map_or(0, <[u8]>::len) + change.new.len()
}
