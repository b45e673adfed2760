//! Reconciles the units (connector instances and tasks) on this worker with the control plane's assignment, by
//! comparing them with the whole desired set whenever that set or the lease changes. One Tokio task owns all units and
//! runs until the worker stops.

mod deadlines;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_config::worker_config::LeaseLost;
use towpath_runtime::offsets::RetainedOffsets;
use towpath_runtime::unit::{Environment, UnitSpec, Units};
use towpath_types::{ConnectorKind, Epoch, TaskNumber, UnitId};
use tracing::{info, warn};

use self::deadlines::{Deadline, Deadlines, Limit};
use crate::metrics::Membership;
use crate::outbox::Outbox;
use crate::session::Term;

/// How long a stopping worker waits to commit the offsets that ended tasks left uncommitted.
const LAST_COMMITS_TIMEOUT: Duration = Duration::from_secs(1);
/// The extra time for the final commit of a source task that cannot replay. It is needed because the task's last poll
/// may use up the whole graceful timeout.
const FINAL_COMMIT_TIME: Duration = Duration::from_secs(1);

/// A connector instance or task that is assigned to this worker.
#[derive(Clone, Debug)]
pub(crate) struct Desired {
    pub(crate) spec: UnitSpec,
    pub(crate) kind: ConnectorKind,
}

/// This worker's complete assignment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) units: HashMap<UnitId, Arc<Desired>>,
    /// The units that this worker must give up, each with the epoch to report once the unit is released.
    pub(crate) releases: HashMap<UnitId, Epoch>,
    /// The assignment's revision, which increases with each assignment.
    pub(crate) revision: u64,
}

/// Coordinates a graceful shutdown. A stopping worker must announce that it is leaving before it releases connectors
/// and tasks, or the control plane would assign them to the same worker again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Departure {
    /// Cancelled when the worker begins to stop while connectors or tasks are running.
    pub(crate) begun: CancellationToken,
    /// Cancelled when the control plane has acknowledged the departure, and so assigns nothing more to this process.
    pub(crate) noted: CancellationToken,
}

pub(crate) struct Reconciler {
    environment: Environment,
    outbox: Arc<Outbox>,
    wanted: watch::Receiver<Arc<Wanted>>,
    /// When the lease expires, by this worker's own clock.
    lease: watch::Receiver<Option<Term>>,
    policy: LeaseLost,
    departure: Departure,
    units: Units,
    kinds: HashMap<UnitId, ConnectorKind>,
    /// The uncommitted offsets of each unit that is running, stopping, or waiting in `late_commits`. Such a unit is not
    /// restarted or released, and is listed when the worker registers, so its epoch stays valid for the commit.
    retained: HashMap<UnitId, RetainedOffsets>,
    /// Background commits of the offsets that ended tasks left uncommitted.
    late_commits: JoinSet<UnitId>,
    /// The units that were released since the last turn of the loop.
    released: Vec<UnitId>,
    deadlines: Deadlines,
    graceful: Duration,
    lease_is_lost: bool,
    /// Units that this worker has released during shutdown. Each is reported once.
    given_back: HashSet<(UnitId, Epoch)>,
    /// The runtime for connectors and tasks. The reconciler may run on another thread, so that they cannot block it.
    runtime: Handle,
    membership: Arc<Membership>,
}

impl Reconciler {
    /// Creates a reconciler whose connectors and tasks will run on the caller's Tokio runtime.
    pub(crate) fn new(
        environment: Environment,
        outbox: Arc<Outbox>,
        wanted: watch::Receiver<Arc<Wanted>>,
        lease: watch::Receiver<Option<Term>>,
        policy: LeaseLost,
        departure: Departure,
    ) -> Self {
        let graceful = environment.settings.graceful_timeout;
        Self {
            environment,
            outbox,
            wanted,
            lease,
            policy,
            departure,
            units: Units::new(),
            kinds: HashMap::new(),
            retained: HashMap::new(),
            late_commits: JoinSet::new(),
            released: Vec::new(),
            deadlines: Deadlines::default(),
            graceful,
            lease_is_lost: false,
            given_back: HashSet::new(),
            runtime: Handle::current(),
            membership: Arc::default(),
        }
    }

    /// Returns the membership metrics that the reconciler updates.
    pub(crate) fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.membership)
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        // Reconciling is linear in the number of units, so one unit's end must not cause it.
        let mut may_differ = true;
        let mut is_leaving = false;
        loop {
            if !is_leaving && stop.is_cancelled() {
                is_leaving = true;
                may_differ = true;
            }
            let awaits_note = is_leaving && !self.departure.noted.is_cancelled();

            let released = std::mem::take(&mut self.released);
            match (std::mem::take(&mut may_differ), is_leaving) {
                (true, false) => self.reconcile(),
                (true, true) => self.leave(),
                (false, false) => released.iter().for_each(|unit| self.start_or_report(unit)),
                (false, true) => released.iter().for_each(|unit| self.give_back(unit)),
            }

            let next_deadline = self.deadlines.next();
            if next_deadline.is_none() {
                self.membership.settled();
            }
            if is_leaving && self.kinds.is_empty() {
                // The session's `Goodbye` releases the remaining units.
                return self.await_last_commits().await;
            }

            let lease_until = self.lease.borrow().map(|term| term.until);
            tokio::select! {
                () = stop.cancelled(), if !is_leaving => {}
                () = self.departure.noted.cancelled(), if awaits_note => may_differ = true,
                changed = self.wanted.changed() => {
                    if changed.is_err() { break }
                    may_differ = true;
                }
                changed = self.lease.changed() => {
                    if changed.is_err() { break }
                    may_differ |= std::mem::take(&mut self.lease_is_lost);
                }
                ended = self.units.next_ended(), if !self.kinds.is_empty() => self.on_ended(ended),
                Some(Ok(unit)) = self.late_commits.join_next() => self.release(unit),
                () = sleep_until(next_deadline) => self.end_overdue(),
                () = sleep_until(lease_until), if !self.lease_is_lost => {
                    self.on_lease_lost();
                    may_differ = true;
                }
            }
        }

        // The session has ended, so there will be no more assignments.
        self.units.stop_all(self.graceful).await;
        for unit in self.kinds.keys() {
            self.outbox.release(unit);
        }
    }

    fn reconcile(&mut self) {
        let wanted = Arc::clone(&self.wanted.borrow_and_update());
        self.membership.follows(wanted.revision);
        let tasks = wanted.units.keys().filter(|unit| unit.task_number().is_some());
        self.environment.limits.memory.expect_tasks(tasks.count());

        let here: Vec<UnitId> = self.units.iter().map(|(unit, _)| unit.clone()).collect();
        for unit in here {
            match wanted.units.get(&unit) {
                Some(desired)
                    if self.units.is_current(&desired.spec) && !self.is_unfenced(desired.kind, &unit) =>
                {
                    self.units.set_target(&unit, desired.spec.target);
                    self.units.set_hold(&unit, &desired.spec.hold);
                }
                _ => self.stop(&unit, self.stop_deadline(&unit)),
            }
        }

        for unit in wanted.units.keys().chain(wanted.releases.keys()) {
            self.start_or_report(unit);
        }
    }

    /// Starts an assigned unit, or reports a unit that must be given up. Does nothing while the unit is on this worker.
    fn start_or_report(&mut self, unit: &UnitId) {
        if self.retained.contains_key(unit) {
            return;
        }

        let wanted = Arc::clone(&self.wanted.borrow());
        if let Some(desired) = wanted.units.get(unit)
            && !self.is_unfenced(desired.kind, unit)
        {
            self.start(desired);
        } else if let Some(epoch) = wanted.releases.get(unit) {
            self.outbox.ended(unit, *epoch);
        }
    }

    /// Advances the worker's shutdown: stops all connectors and tasks, and releases each as soon as it has committed
    /// its last offsets and ended.
    fn leave(&mut self) {
        let wanted = Arc::clone(&self.wanted.borrow_and_update());
        let here: Vec<UnitId> = self.units.iter().map(|(unit, _)| unit.clone()).collect();
        for unit in &here {
            self.stop(unit, self.stop_deadline(unit));
        }
        if !here.is_empty() {
            self.departure.begun.cancel();
        }

        for unit in wanted.units.keys().chain(wanted.releases.keys()) {
            self.give_back(unit);
        }
    }

    /// Releases a unit during shutdown, but only once it has ended, so that no unit runs on two workers.
    fn give_back(&mut self, unit: &UnitId) {
        if !self.departure.noted.is_cancelled() || self.retained.contains_key(unit) {
            return;
        }

        let wanted = Arc::clone(&self.wanted.borrow());
        let run = wanted.units.get(unit).map(|desired| desired.spec.epoch);
        for epoch in run.into_iter().chain(wanted.releases.get(unit).copied()) {
            if self.given_back.insert((unit.clone(), epoch)) {
                self.outbox.ended(unit, epoch);
            }
        }
    }

    async fn await_last_commits(&mut self) {
        let committed = async { while self.late_commits.join_next().await.is_some() {} };
        if tokio::time::timeout(LAST_COMMITS_TIMEOUT, committed)
            .await
            .is_ok()
        {
            return;
        }

        let offsets = self.environment.offsets_in_kafka.as_deref();
        if offsets.is_some_and(|offsets| offsets.topic.is_some()) {
            info!(
                "stopping before the control plane has the last source offsets; sources resume from the offsets topic"
            );
        } else {
            warn!(
                "stopping with uncommitted source offsets; records since the last commit will be sent again"
            );
        }
    }

    /// Whether this is an at-least-once source task that must stop because the lease has expired. Sinks and
    /// exactly-once sources keep running, because their consumer group or transactional id fences a duplicate.
    fn is_unfenced(&self, kind: ConnectorKind, unit: &UnitId) -> bool {
        let is_source_task = kind == ConnectorKind::Source && unit.task_number().is_some();
        let kafka_fences = || match self.wanted.borrow().units.get(unit) {
            Some(desired) => self.environment.uses_transactions(&desired.spec.connector_config),
            None => self.environment.exactly_once().is_some(),
        };
        self.lease_is_lost && self.policy == LeaseLost::Stop && is_source_task && !kafka_fences()
    }

    fn start(&mut self, desired: &Desired) {
        let unit = desired.spec.unit.clone();
        self.outbox.hold(&unit, desired.spec.epoch);
        self.kinds.insert(unit.clone(), desired.kind);
        let _runtime = self.runtime.enter();
        let retained = self.units.start(&self.environment, desired.spec.clone());
        self.retained.insert(unit, retained);
    }

    /// Returns the deadline for a unit that is stopped now.
    fn stop_deadline(&self, unit: &UnitId) -> Deadline {
        let mut graceful = Deadline {
            at: Instant::now() + self.graceful,
            limit: Limit::GracefulTimeout,
        };
        if self.units.loses_unsent_records(unit) {
            // Allow the extra time even if the lease has expired, because late records are better than lost ones.
            graceful.at += FINAL_COMMIT_TIME;
            return graceful;
        }

        let is_unfenced = self
            .kinds
            .get(unit)
            .is_some_and(|kind| self.is_unfenced(*kind, unit));
        match *self.lease.borrow() {
            // Stop within the lease's grace period, because the leader will then reassign the task and reject its final
            // commit. The offsets are retained in case the task stays on this worker.
            Some(term) if is_unfenced => graceful.min(Deadline {
                at: term.until + term.grace,
                limit: Limit::Lease,
            }),
            _ => graceful,
        }
    }

    /// Asks a connector or task to stop by `deadline`. If it is already stopping, the earlier deadline applies.
    fn stop(&mut self, unit: &UnitId, deadline: Deadline) {
        if self.units.is_stopping(unit) {
            self.deadlines.shorten(unit, deadline);
        } else {
            self.units.stop(unit);
            self.deadlines.insert(unit, deadline);
        }
    }

    fn on_ended(&mut self, ended: Option<(UnitId, Epoch)>) {
        let Some((unit, epoch)) = ended else { return };
        self.deadlines.remove(&unit);
        self.kinds.remove(&unit);
        let connector = unit.connector_name();
        let task = unit.task_number().map(TaskNumber::get);
        info!(%unit, epoch = epoch.get(), %connector, task, "unit ended");

        let Some(retained) = self
            .retained
            .get(&unit)
            .filter(|retained| !retained.is_empty())
            .cloned()
        else {
            return self.release(unit);
        };
        let store = Arc::clone(&self.environment.offsets);
        self.late_commits.spawn(async move {
            retained.commit(&*store).await;
            unit
        });
    }

    fn release(&mut self, unit: UnitId) {
        self.retained.remove(&unit);
        self.outbox.release(&unit);
        self.released.push(unit);
    }

    fn end_overdue(&mut self) {
        let now = Instant::now();
        let mut without_lease = 0_usize;
        while let Some((unit, limit)) = self.deadlines.pop_overdue(now) {
            self.units.abort(&unit);
            if limit == Limit::Lease {
                without_lease += 1;
                continue;
            }
            let connector = unit.connector_name();
            let task = unit.task_number().map(TaskNumber::get);
            warn!(%unit, %connector, task, "the unit did not stop in time and is aborted; a source that cannot replay may lose records. Raise `task.shutdown.graceful.timeout.ms` if it needs longer");
        }

        if without_lease > 0 {
            warn!(
                tasks = without_lease,
                "source tasks are aborted, because the worker's lease has expired and another worker may take them over"
            );
        }
    }

    fn on_lease_lost(&mut self) {
        self.lease_is_lost = true;
        if let Some(term) = *self.lease.borrow() {
            self.environment
                .diagnostics
                .mark_lease_lost(term.until + term.grace);
        }
        let what = match self.policy {
            LeaseLost::Stop | LeaseLost::Continue if self.environment.exactly_once().is_some() => {
                "all tasks continue, because Kafka fences duplicates"
            }
            LeaseLost::Stop => "source tasks stop until it does, sinks continue",
            LeaseLost::Continue => "all tasks continue, so a source task may run twice",
        };
        warn!("the control plane has not renewed this worker's lease: {what}");
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
