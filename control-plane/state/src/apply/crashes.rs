//! Counts a worker's crash against its connectors, and withholds and retries them. [`crate::crashes`] has the policy.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_types::{ConnectorName, Epoch, Revision, TargetState, UnitId, UnitState, WorkerId};

use super::Effect;
use super::events::Happened;
use super::units::mark_unassigned;
use crate::crashes::Crashes;
use crate::{ClusterState, Connector, Unit, UnitStatus, previous_release};

impl ClusterState {
    /// Records that a registered worker's process has died. Call this before its units are freed or restarted.
    pub(super) fn note_crash(&mut self, worker: &WorkerId) -> Vec<Happened> {
        // The nodes of the previous release would not apply any of this.
        if self.protocol() == previous_release::PROTOCOL || self.was_stopping(worker) {
            return Vec::new();
        }

        let address = Arc::clone(&self.tables.workers[worker].address);
        let candidates = self.possible_causes(worker);
        let (_, epoch) = self.next();

        // If there are suspects, the crash counts only against them.
        let has_suspect = candidates.iter().any(|name| self.crashes_mut(name).is_suspect());
        let mut suspects = Vec::new();
        for name in candidates {
            let crashes = self.crashes_mut(&name);
            crashes.note_worker(&address);
            if crashes.is_suspect() || !has_suspect {
                crashes.count(epoch);
            }
            if crashes.is_suspect() {
                crashes.avoided = Some(Arc::clone(&address));
                suspects.push(name);
            }
        }

        self.review_waiting_suspects(!suspects.is_empty());
        suspects.retain(|name| !self.can_try_other_worker(name, worker));
        self.divide_suspects(&suspects, &address)
    }

    /// Whether a suspect should move instead of waiting, because the worker may be the faulty one.
    fn can_try_other_worker(&self, name: &ConnectorName, worker: &WorkerId) -> bool {
        let connector = &self.tables.connectors[name];
        connector.crashes.as_ref().is_some_and(Crashes::points_to_worker)
            && self.obstacle(connector, Some(worker)).is_none()
    }

    /// Reconsiders the withheld suspects after a crash that none of them has caused.
    fn review_waiting_suspects(&mut self, has_other_suspect: bool) {
        let (_, epoch) = self.next();
        for connector in self.tables.connectors.values_mut() {
            let is_waiting = connector.is_withheld() && !connector.unit.is_failed();
            let Some(crashes) = connector.crashes.as_mut().filter(|_| is_waiting) else {
                continue;
            };

            if crashes.acquit() {
                connector.retry(epoch);
            } else if has_other_suspect {
                // There may be several culprits. Restart the wait, to see whether the crashes end once all are withheld.
                crashes.since = epoch;
            } else {
                crashes.waits = 0;
            }
        }
    }

    /// Whether the worker was draining, or still stopping a withheld connector. Such a crash is no new evidence: a
    /// connector with several tasks can crash several workers at once.
    fn was_stopping(&self, worker: &WorkerId) -> bool {
        let mut leaving = self.index.leaving(worker).iter();
        self.tables.workers[worker].draining
            || leaving.any(|id| self.tables.unit(id).is_some_and(|unit| unit.is_withheld))
    }

    /// Returns the connectors that may have caused a crash. Those that started last come first.
    fn possible_causes(&self, worker: &WorkerId) -> Vec<ConnectorName> {
        let held = self.index.held(worker).iter();
        let names: BTreeSet<&ConnectorName> = held
            .filter(|id| self.may_have_caused_crash(id))
            .map(UnitId::connector_name)
            .collect();

        let mut names: Vec<ConnectorName> = names.into_iter().cloned().collect();
        names.sort_by_key(|name| {
            let crashes = self.tables.connectors[name].crashes.as_ref();
            Reverse(crashes.map(|crashes| crashes.since))
        });
        names
    }

    fn may_have_caused_crash(&self, id: &UnitId) -> bool {
        let connector = &self.tables.connectors[id.connector_name()];
        // A paused task still starts and reads ahead.
        if connector.target == TargetState::Stopped {
            return false;
        }

        // Workers that die together count once, so the unit must have started after the last crash.
        let crashes = connector.crashes.as_ref();
        crashes.is_none_or(|crashes| self.unit(id).is_some_and(|unit| unit.epoch >= crashes.since))
    }

    /// Withholds the second half of the suspects, or the only one.
    fn divide_suspects(&mut self, suspects: &[ConnectorName], worker: &Arc<str>) -> Vec<Happened> {
        if let [only] = suspects {
            let is_failed = self.crashes_mut(only).has_waited_fully();
            return self.withhold(only, is_failed, worker);
        }

        // The halves take turns to wait, so they share the length of the wait.
        let waits = suspects.iter().map(|name| self.crashes_mut(name).waits).max();
        for name in suspects {
            self.crashes_mut(name).waits = waits.unwrap_or_default();
        }

        let second_half = &suspects[suspects.len() / 2..];
        second_half
            .iter()
            .flat_map(|name| self.withhold(name, false, worker))
            .collect()
    }

    /// Revokes all units of a connector, because a sink's other tasks would take over the record that caused the crash.
    fn withhold(&mut self, name: &ConnectorName, is_failed: bool, worker: &Arc<str>) -> Vec<Happened> {
        let (_, epoch) = self.next();
        let trace: Arc<str> = self.crashes_mut(name).trace(is_failed).into();
        let state = if is_failed {
            UnitState::Failed
        } else {
            UnitState::Unassigned
        };

        let tasks = (0..).take(self.tables.connectors[name].tasks.len());
        let tasks = tasks.map(|number| UnitId::task(name, number));
        let mut happened = Vec::new();
        for id in std::iter::once(UnitId::Connector(name.clone())).chain(tasks) {
            let unit = self.tables.unit_mut(&id).expect("the connector has this unit");
            let status = UnitStatus {
                state,
                worker_id: Arc::clone(worker),
                version: unit.status.as_ref().and_then(|status| status.version.clone()),
                trace: Some(Arc::clone(&trace)),
            };
            happened.push(Happened::Reported {
                unit: id.clone(),
                before: unit.status.replace(status.clone()),
                after: status,
            });

            unit.is_withheld = true;
            unit.headed_for = None;
            let holder = unit.holder.take();
            let last_run = std::mem::replace(&mut unit.epoch, epoch);
            self.revoke(id, holder, last_run);
        }
        happened
    }

    /// Retries the connectors that were withheld, and forgets the crashes of the others.
    pub(super) fn expire_crashes(&mut self, names: &[ConnectorName], as_of: Revision) -> Effect {
        let (_, epoch) = self.next();
        let mut effect = Effect::NOTHING;

        for name in names {
            let Some(connector) = self.tables.connectors.get_mut(name) else {
                continue;
            };
            let Some(crashes) = &mut connector.crashes else {
                continue;
            };
            if crashes.since.get() > as_of.get() {
                continue;
            }

            if connector.unit.is_withheld {
                crashes.waits += 1;
            } else {
                // The avoided worker gets its share of the units again.
                for worker in self.tables.workers.values_mut() {
                    worker.settled &= crashes.avoided.as_ref() != Some(&worker.address);
                }
                connector.crashes = None;
            }
            connector.retry(epoch);
            effect = Effect::LAYOUT;
        }
        effect
    }

    /// Clears the count of a source that has committed new offsets, because it is not stuck. With several tasks,
    /// another one could be.
    pub(super) fn note_progress(&mut self, name: &ConnectorName) {
        if let Some(connector) = self.tables.connectors.get_mut(name)
            && let [task] = &connector.tasks[..]
            && !task.unit.is_withheld
            && let Some(crashes) = &mut connector.crashes
        {
            crashes.clear();
        }
    }

    fn crashes_mut(&mut self, name: &ConnectorName) -> &mut Crashes {
        let connector = self.tables.connectors.get_mut(name).expect("the caller found it");
        connector.crashes.get_or_insert_default()
    }
}

impl Connector {
    /// Lets the withheld units start. The crashes still count, so one more crash withholds them again.
    pub(super) fn retry(&mut self, epoch: Epoch) {
        self.retry_instance(epoch);
        for task in &mut self.tasks {
            stop_withholding(&mut task.unit);
        }
    }

    pub(super) fn retry_instance(&mut self, epoch: Epoch) {
        if self.is_withheld()
            && let Some(crashes) = &mut self.crashes
        {
            crashes.since = epoch;
        }
        stop_withholding(&mut self.unit);
    }
}

fn stop_withholding(unit: &mut Unit) {
    if std::mem::take(&mut unit.is_withheld) {
        mark_unassigned(unit);
    }
}
