//! Handlers for worker registration, reconnection, draining and removal.

use std::collections::BTreeMap;

use towpath_types::{Epoch, ProcessId, UnitId, WorkerId};

use super::events::Happened;
use super::units::mark_unassigned;
use super::{Effect, Handled};
use crate::{ApplyError, ClusterState, Holder, Leaving, Registration, RemovalReason, Reporter, Worker};

/// The maximum number of drained workers remembered after their lease expired. Most of them never return.
const MAX_DRAINED: usize = 1_000;

impl ClusterState {
    /// Registers a worker session. Rejects the registration if the worker has started another session since this
    /// connection was last known to be alive.
    pub(super) fn register_worker(&mut self, registration: &Registration) -> Handled {
        let Registration {
            worker: id, session, ..
        } = registration;
        let (revision, _) = self.next();
        let known = self.tables.workers.get(id);
        let is_new_session = known.is_none_or(|known| known.session != *session);
        let may_replace = known.is_none_or(|known| registration.replaces.may_replace(&known.session));
        if is_new_session && !may_replace {
            return Err(ApplyError::SessionOver {
                worker: id.clone(),
                session: session.clone(),
            });
        }

        let worker = Worker {
            session: session.clone(),
            process: registration.process.clone(),
            address: registration.address.as_str().into(),
            version: registration.version.clone(),
            labels: registration.labels.clone(),
            plugins: registration.plugins.clone(),
            draining: self.stays_draining(registration),
            settled: known.is_some_and(|known| {
                // With different plugins or labels, the worker may be eligible for units that it could not run before.
                known.settled && known.plugins == registration.plugins && known.labels == registration.labels
            }),
        };
        if known == Some(&worker) {
            return Ok(Effect::NOTHING);
        }

        let has_joined = known.is_none_or(|known| known.process != worker.process);
        // A process that shuts down gracefully is removed before the next one registers.
        let has_crashed = known.is_some() && has_joined;

        let mut happened = Vec::from_iter(has_joined.then_some(Happened::WorkerJoined));
        if has_crashed {
            happened.extend(self.note_crash(id));
        }

        self.tables.workers.insert(id.clone(), worker);
        self.tables.drained.remove(id);
        self.index.touch(id, revision);
        if is_new_session {
            let held = registration
                .held
                .iter()
                .map(|held| (&held.unit, held.epoch))
                .collect();
            self.settle_held(registration, &held);
            self.settle_leaving(registration, &held);
            self.settle_others(registration, &held);
        }

        Ok(Effect {
            happened,
            ..Effect::LAYOUT
        })
    }

    /// Whether the worker stays draining. A reconnecting process does; a new process does not.
    fn stays_draining(&self, registration: &Registration) -> bool {
        let process = registration.process.as_ref();
        match self.tables.workers.get(&registration.worker) {
            Some(known) => {
                known.draining
                    && (known.session == registration.session
                        || registration.resumes.as_ref() == Some(&known.session)
                        || (process.is_some() && known.process.as_ref() == process))
            }
            None => process.is_some() && self.tables.drained.get(&registration.worker) == process,
        }
    }

    /// Reconciles the units assigned to the worker: those still running continue, and the others are restarted.
    fn settle_held(&mut self, registration: &Registration, held: &BTreeMap<&UnitId, Epoch>) {
        let (_, epoch) = self.next();
        for id in self.index.held(&registration.worker) {
            let unit = self
                .tables
                .unit_mut(id)
                .expect("the index names units that exist");
            let current = unit.epoch;
            let holder = unit.holder.as_mut().expect("the index names units that are held");
            holder.session = registration.session.clone();
            match held.get(id) {
                Some(run) if (holder.fence..=current).contains(run) => holder.fence = *run,
                Some(_) | None => {
                    holder.fence = epoch;
                    unit.epoch = epoch;
                    mark_unassigned(unit);
                }
            }
        }
    }

    /// Reconciles the units that the worker was asked to stop: those no longer running are released.
    fn settle_leaving(&mut self, registration: &Registration, held: &BTreeMap<&UnitId, Epoch>) {
        for id in self.index.leaving(&registration.worker).clone() {
            if held.contains_key(&id) {
                let leaving = self
                    .tables
                    .leaving
                    .get_mut(&id)
                    .expect("the index names units that are leaving");
                leaving.session = registration.session.clone();
            } else {
                self.complete_release(&id);
            }
        }
    }

    /// Reconciles units that the worker still runs but no longer holds, because its lease expired. A unit that has not
    /// been changed or reassigned since continues; any other must stop before another worker starts it.
    fn settle_others(&mut self, registration: &Registration, held: &BTreeMap<&UnitId, Epoch>) {
        let Registration { worker, session, .. } = registration;
        let (revision, epoch) = self.next();

        for (&id, &run) in held {
            if self.tables.leaving.contains_key(id) {
                continue;
            }
            let unit = self.tables.unit_mut(id);
            if unit.as_ref().is_some_and(|unit| unit.holder.is_some()) {
                continue;
            }

            match unit {
                Some(unit) if unit.epoch == run => {
                    unit.headed_for = None;
                    unit.holder = Some(Holder {
                        worker: worker.clone(),
                        session: session.clone(),
                        fence: run,
                    });
                    self.index.add_held(worker, id.clone(), revision);
                }
                Some(_) | None => {
                    let leaving = Leaving {
                        worker: worker.clone(),
                        session: session.clone(),
                        // Set the fence above the epoch of the worker's run, to reject all of that run's commits:
                        // another worker may have run the unit since.
                        fence: epoch,
                        last_run: run.min(epoch),
                        release: epoch,
                    };
                    self.tables.leaving.insert(id.clone(), leaving);
                    self.index.add_leaving(worker, id.clone(), revision);
                }
            }
        }
    }

    /// Removes a worker and frees its units immediately. The proposer has already waited as long as the worker may take
    /// to stop them.
    pub(super) fn remove_worker(&mut self, from: &Reporter, reason: RemovalReason) -> Handled {
        self.reporting_worker(from)?;
        let happened = match reason {
            RemovalReason::Crashed => self.note_crash(&from.worker),
            RemovalReason::LeaseExpired | RemovalReason::Left => Vec::new(),
        };
        let worker = self.tables.workers.remove(&from.worker);

        let drained = worker.filter(|worker| worker.draining && reason != RemovalReason::Left);
        if let Some(process) = drained.and_then(|worker| worker.process) {
            self.tables.drained.insert(from.worker.clone(), process);
            if self.tables.drained.len() > MAX_DRAINED {
                self.tables.drained.pop_first();
            }
        }

        let (held, leaving) = self.index.remove_worker(&from.worker);
        for id in held {
            let unit = self
                .tables
                .unit_mut(&id)
                .expect("the index names units that exist");
            unit.holder = None;
            mark_unassigned(unit);
        }

        for id in leaving {
            self.tables.leaving.remove(&id);
            self.tables.unit_mut(&id).into_iter().for_each(mark_unassigned);
        }
        Ok(Effect {
            happened,
            ..Effect::LAYOUT
        })
    }

    pub(super) fn set_draining(
        &mut self,
        id: &WorkerId,
        process: Option<&ProcessId>,
        draining: bool,
    ) -> Handled {
        let is_meant = |worker: &&mut Worker| process.is_none() || worker.process.as_ref() == process;
        let Some(worker) = self.tables.workers.get_mut(id).filter(is_meant) else {
            return Err(ApplyError::WorkerNotFound { worker: id.clone() });
        };
        if worker.draining == draining {
            return Ok(Effect::NOTHING);
        }
        worker.draining = draining;
        worker.settled = false;
        Ok(Effect::LAYOUT)
    }
}
