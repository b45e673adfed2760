//! A worker that is told to drain keeps draining until it is undrained or its process ends, even across reconnects, and
//! gets no new units meanwhile.

use std::collections::BTreeMap;

use towpath_state::{Applied, Assignment, Change, ClusterState, Outcome, RemovalReason, Worker};
use towpath_types::{ProcessId, Revision, WorkerId};

use super::Check;

#[derive(Debug, Default)]
pub(crate) struct Drains {
    draining: BTreeMap<WorkerId, Option<ProcessId>>,
    /// The revision of the last committed change.
    revision: Revision,
}

impl Drains {
    /// Checks a committed change. `state` already has this change applied.
    pub(crate) fn written(&mut self, change: &Change, outcome: &Outcome, state: &ClusterState) -> Check {
        let Ok(applied) = outcome else { return Ok(()) };
        self.note(change, state);
        let before = std::mem::replace(&mut self.revision, applied.revision);
        // An assignment that did not raise the revision was stale and changed nothing.
        if let Change::AssignUnits { assignments } = change
            && applied.revision > before
        {
            self.gives_nothing(assignments, applied, state)?;
        }
        for worker in self.draining.keys() {
            if state.workers().get(worker).is_some_and(|known| !known.draining) {
                return Err(format!("{worker} was told to drain and drains no more"));
            }
        }
        Ok(())
    }

    fn note(&mut self, change: &Change, state: &ClusterState) {
        match change {
            Change::SetDraining {
                worker,
                draining,
                process,
            } => {
                let known = state.workers().get(worker);
                let is_meant = |known: &&Worker| process.is_none() || known.process == *process;
                if let Some(known) = known.filter(is_meant) {
                    self.draining.remove(worker);
                    if *draining {
                        self.draining.insert(worker.clone(), known.process.clone());
                    }
                }
            }
            Change::RegisterWorker(registration) => {
                let worker = &registration.worker;
                let is_another = |process: &Option<ProcessId>| *process != registration.process;
                if self.draining.get(worker).is_some_and(is_another) {
                    self.draining.remove(worker);
                }
            }
            Change::RemoveWorker {
                from,
                reason: RemovalReason::Left,
            } => {
                self.draining.remove(&from.worker);
            }
            _ => {}
        }
    }

    fn gives_nothing(&self, assignments: &[Assignment], applied: &Applied, state: &ClusterState) -> Check {
        let to_draining = assignments
            .iter()
            .filter(|assignment| self.draining.contains_key(&assignment.worker));
        for Assignment { unit, worker } in to_draining {
            // A unit that was already on the worker has an older epoch.
            let is_new = state
                .unit(unit)
                .is_some_and(|unit| unit.epoch.get() == applied.revision.get());
            if is_new && state.owner_of(unit) == Some(worker) {
                return Err(format!("{worker} drains, and is given {unit}"));
            }
        }
        Ok(())
    }
}
