//! An index of the units that each worker holds or must release, which avoids scanning all units. It is derived, never
//! persisted.

use std::collections::{BTreeMap, BTreeSet};

use towpath_types::{Revision, UnitId, WorkerId};

use crate::Connector;
use crate::state::Tables;

#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    workers: BTreeMap<WorkerId, WorkerUnits>,
    pub(crate) layout: Revision,
    pub(crate) pin_changes: u64,
    pub(crate) failure_changes: u64,
}

#[derive(Debug, Clone, Default)]
struct WorkerUnits {
    held: BTreeSet<UnitId>,
    leaving: BTreeSet<UnitId>,
    /// The revision at which this worker's assignment last changed.
    changed: Revision,
}

static NO_UNITS: BTreeSet<UnitId> = BTreeSet::new();

impl Index {
    pub(crate) fn from_tables(tables: &Tables) -> Self {
        let mut index = Self {
            workers: BTreeMap::new(),
            layout: tables.revision,
            pin_changes: 0,
            failure_changes: 0,
        };

        for worker in tables.workers.keys() {
            index.touch(worker, tables.revision);
        }
        for (name, connector) in &tables.connectors {
            if let Some(holder) = &connector.unit.holder {
                index.add_held(&holder.worker, UnitId::Connector(name.clone()), tables.revision);
            }
            for (number, task) in (0..).zip(&connector.tasks) {
                if let Some(holder) = &task.unit.holder {
                    index.add_held(&holder.worker, UnitId::task(name, number), tables.revision);
                }
            }
        }

        for (unit, leaving) in &tables.leaving {
            index.add_leaving(&leaving.worker, unit.clone(), tables.revision);
        }

        index
    }

    pub(crate) fn held(&self, worker: &WorkerId) -> &BTreeSet<UnitId> {
        self.workers.get(worker).map_or(&NO_UNITS, |units| &units.held)
    }

    pub(crate) fn leaving(&self, worker: &WorkerId) -> &BTreeSet<UnitId> {
        self.workers.get(worker).map_or(&NO_UNITS, |units| &units.leaving)
    }

    pub(crate) fn changed(&self, worker: &WorkerId) -> Revision {
        self.workers
            .get(worker)
            .map_or(Revision(0), |units| units.changed)
    }

    pub(crate) fn touch(&mut self, worker: &WorkerId, at: Revision) {
        self.units(worker, at);
    }

    /// Marks the assignment as changed for every worker that holds a unit of this connector.
    pub(crate) fn touch_holders(&mut self, connector: &Connector, at: Revision) {
        let units = std::iter::once(&connector.unit).chain(connector.tasks.iter().map(|task| &task.unit));
        for holder in units.filter_map(|unit| unit.holder.as_ref()) {
            self.touch(&holder.worker, at);
        }
    }

    pub(crate) fn add_held(&mut self, worker: &WorkerId, unit: UnitId, at: Revision) {
        self.units(worker, at).held.insert(unit);
    }

    pub(crate) fn remove_held(&mut self, worker: &WorkerId, unit: &UnitId, at: Revision) {
        self.units(worker, at).held.remove(unit);
    }

    pub(crate) fn add_leaving(&mut self, worker: &WorkerId, unit: UnitId, at: Revision) {
        self.units(worker, at).leaving.insert(unit);
    }

    pub(crate) fn remove_leaving(&mut self, worker: &WorkerId, unit: &UnitId, at: Revision) {
        self.units(worker, at).leaving.remove(unit);
    }

    /// Returns the units that the worker held, and those it had yet to release.
    pub(crate) fn remove_worker(&mut self, worker: &WorkerId) -> (BTreeSet<UnitId>, BTreeSet<UnitId>) {
        let units = self.workers.remove(worker).unwrap_or_default();
        (units.held, units.leaving)
    }

    fn units(&mut self, worker: &WorkerId, at: Revision) -> &mut WorkerUnits {
        let units = self.workers.entry(worker.clone()).or_default();
        units.changed = at;
        units
    }
}
