//! Unit ownership: assignment, handover between workers, and status reports.

use std::sync::Arc;

use towpath_types::{Epoch, UnitId, UnitState, WorkerId};

use super::events::Happened;
use super::offsets::detail_of;
use super::{Changed, Effect, Handled};
use crate::{
    ApplyError, Assignment, ClusterState, Holder, Leaving, MAX_TRACE_BYTES, Pin, Reporter, Revocation, Stale,
    Unit, UnitReport, UnitStatus, Worker,
};

/// Requests a restart by giving the unit a new epoch. The status keeps its trace and version until the new run reports.
pub(super) fn request_restart(unit: &mut Unit, epoch: Epoch) {
    unit.epoch = epoch;
    if let (Some(_), Some(status)) = (&unit.holder, &mut unit.status) {
        status.state = UnitState::Restarting;
    }
}

/// Marks the unit as not running on any worker. A withheld unit keeps its status, which says why.
pub(crate) fn mark_unassigned(unit: &mut Unit) {
    if !unit.is_withheld
        && let Some(status) = &mut unit.status
    {
        status.state = UnitState::Unassigned;
        status.trace = None;
    }
}

impl ClusterState {
    /// Returns the sender's worker, or rejects the change unless it comes from the worker's current session (fencing).
    pub(super) fn reporting_worker(&self, from: &Reporter) -> Result<&Worker, ApplyError> {
        let worker = self
            .tables
            .workers
            .get(&from.worker)
            .filter(|worker| worker.session == from.session);
        worker.ok_or_else(|| ApplyError::SessionOver {
            worker: from.worker.clone(),
            session: from.session.clone(),
        })
    }

    pub(super) fn assign_units(&mut self, assignments: &[Assignment]) -> Effect {
        let mut effect = Effect::NOTHING;
        for Assignment { unit, worker } in assignments {
            if self.may_assign(unit, worker) {
                self.hold(unit, worker);
                effect = Effect::LAYOUT;
            }
        }
        effect
    }

    fn may_assign(&self, unit: &UnitId, worker: &WorkerId) -> bool {
        let is_free = self
            .tables
            .unit(unit)
            .is_some_and(|unit| unit.holder.is_none() && !unit.is_withheld);
        let takes_units = self
            .tables
            .workers
            .get(worker)
            .is_some_and(|worker| !worker.draining);
        // Refuse a unit whose previous holder has neither confirmed the stop nor been removed, so that the unit never
        // runs on two workers.
        is_free && takes_units && !self.tables.leaving.contains_key(unit)
    }

    fn hold(&mut self, id: &UnitId, worker: &WorkerId) {
        let (revision, epoch) = self.next();
        let session = self.tables.workers[worker].session.clone();
        let unit = self.tables.unit_mut(id).expect("the caller found it");
        unit.epoch = epoch;
        if unit.headed_for.take().as_ref() != Some(worker) {
            unit.move_reason = None;
        }
        unit.holder = Some(Holder {
            worker: worker.clone(),
            session,
            fence: epoch,
        });
        self.index.add_held(worker, id.clone(), revision);
    }

    pub(super) fn unassign_units(&mut self, revocations: &[Revocation], settled: &[WorkerId]) -> Effect {
        let (_, epoch) = self.next();
        let mut effect = Effect::NOTHING;

        for id in settled {
            if let Some(worker) = self.tables.workers.get_mut(id)
                && !worker.draining
                && !worker.settled
            {
                worker.settled = true;
                effect = Effect::LAYOUT;
            }
        }

        for Revocation {
            unit: id,
            worker,
            to,
            reason,
        } in revocations
        {
            let Some(unit) = self.tables.unit_mut(id) else {
                continue;
            };
            if unit.holder.as_ref().is_none_or(|holder| holder.worker != *worker) {
                continue;
            }

            unit.headed_for.clone_from(to);
            unit.move_reason.clone_from(reason);
            let holder = unit.holder.take();
            // Bump the epoch, so that the old holder's run no longer matches if it reconnects and reports it.
            let last_run = std::mem::replace(&mut unit.epoch, epoch);
            self.revoke(id.clone(), holder, last_run);
            effect = Effect::LAYOUT;
        }

        effect
    }

    pub(super) fn set_pin(&mut self, unit: &UnitId, pin: Option<&Pin>) -> Effect {
        if let Some(unit) = self.tables.unit_mut(unit) {
            unit.pin = pin.cloned();
            self.index.pin_changes += 1;
        }
        Effect::NOTHING
    }

    /// Revokes a unit. Its holder must stop it and confirm before another worker can get it.
    pub(super) fn revoke(&mut self, id: UnitId, holder: Option<Holder>, last_run: Epoch) {
        let (revision, epoch) = self.next();
        let Some(Holder {
            worker,
            session,
            fence,
        }) = holder
        else {
            return;
        };
        self.index.remove_held(&worker, &id, revision);
        self.index.add_leaving(&worker, id.clone(), revision);
        self.tables.leaving.insert(
            id,
            Leaving {
                worker,
                session,
                fence,
                last_run,
                release: epoch,
            },
        );
    }

    /// Completes a revocation: the previous holder has stopped the unit.
    pub(super) fn complete_release(&mut self, id: &UnitId) {
        let (revision, _) = self.next();
        if let Some(leaving) = self.tables.leaving.remove(id) {
            self.index.remove_leaving(&leaving.worker, id, revision);
            self.tables.unit_mut(id).into_iter().for_each(mark_unassigned);
        }
    }

    pub(super) fn report_unit_states(&mut self, from: &Reporter, reports: &[UnitReport]) -> Handled {
        let address = self.reporting_worker(from)?.address.clone();

        let mut changed = Changed::Nothing;
        let mut stale = Vec::new();
        let mut happened = Vec::new();
        for report in reports {
            match self.report_unit_state(from, report, &address, &mut happened) {
                Ok(Changed::Nothing) => {}
                Ok(Changed::Facts) if matches!(changed, Changed::Layout) => {}
                Ok(more) => changed = more,
                Err(refused) => stale.push(refused),
            }
        }

        Ok(Effect {
            changed,
            detail: detail_of(stale),
            happened,
        })
    }

    fn report_unit_state(
        &mut self,
        from: &Reporter,
        report: &UnitReport,
        address: &Arc<str>,
        happened: &mut Vec<Happened>,
    ) -> Result<Changed, Stale> {
        let confirmed = self.tables.leaving.get(&report.unit).is_some_and(|leaving| {
            leaving.session == from.session
                && leaving.worker == from.worker
                && report.epoch >= leaving.last_run
        });
        if confirmed && report.state == UnitState::Unassigned {
            self.complete_release(&report.unit);
            return Ok(Changed::Layout);
        }

        let (revision, _) = self.next();
        let Some(unit) = self.tables.unit_mut(&report.unit) else {
            return Err(stale(report, None));
        };
        let is_holder = unit
            .holder
            .as_ref()
            .is_some_and(|holder| is_same_session(holder, from));
        if !is_holder || unit.epoch != report.epoch {
            return Err(stale(report, Some(unit.epoch)));
        }

        let status = status_of(report, address);
        if report.state == UnitState::Unassigned {
            // The worker is shutting down and returns the unit voluntarily.
            unit.holder = None;
            unit.status = unit.status.is_some().then_some(status);
            self.index.remove_held(&from.worker, &report.unit, revision);
            return Ok(Changed::Layout);
        }

        if let Some(holder) = &mut unit.holder {
            // The new run has reported, so the old run has committed its last offsets. Reject any further commits from
            // the old run.
            holder.fence = report.epoch;
        }
        if unit.status.as_ref() == Some(&status) {
            return Ok(Changed::Nothing);
        }

        if unit.is_failed() != (status.state == UnitState::Failed) {
            self.index.failure_changes += 1;
        }
        happened.push(Happened::Reported {
            unit: report.unit.clone(),
            before: unit.status.replace(status.clone()),
            after: status,
        });
        Ok(Changed::Facts)
    }

    /// Checks that commits from this run of a task are still accepted. The run must be the current one, or the one
    /// being replaced or stopped, and `from` must be the worker that holds or is releasing the unit.
    pub(super) fn check_run(&self, from: &Reporter, id: &UnitId, epoch: Epoch) -> Result<(), Stale> {
        let unit = self.tables.unit(id);
        let holds = unit.is_some_and(|unit| {
            let holder = unit
                .holder
                .as_ref()
                .filter(|holder| is_same_session(holder, from));
            holder.is_some_and(|holder| (holder.fence..=unit.epoch).contains(&epoch))
        });

        let leaves = self.tables.leaving.get(id).is_some_and(|leaving| {
            leaving.session == from.session
                && leaving.worker == from.worker
                && (leaving.fence..=leaving.last_run).contains(&epoch)
        });

        if holds || leaves {
            Ok(())
        } else {
            Err(Stale {
                unit: id.clone(),
                epoch,
                current: unit.map(|unit| unit.epoch),
            })
        }
    }
}

pub(super) fn is_same_session(holder: &Holder, from: &Reporter) -> bool {
    holder.worker == from.worker && holder.session == from.session
}

fn stale(report: &UnitReport, current: Option<Epoch>) -> Stale {
    Stale {
        unit: report.unit.clone(),
        epoch: report.epoch,
        current,
    }
}

fn status_of(report: &UnitReport, address: &Arc<str>) -> UnitStatus {
    let trace = report
        .trace
        .as_deref()
        .filter(|trace| !trace.is_empty())
        .map(shortened);
    UnitStatus {
        state: report.state,
        worker_id: address.clone(),
        version: report.version.as_deref().map(Into::into),
        trace: trace.map(Into::into),
    }
}

fn shortened(trace: &str) -> &str {
    trace
        .get(..trace.floor_char_boundary(MAX_TRACE_BYTES))
        .unwrap_or(trace)
}
