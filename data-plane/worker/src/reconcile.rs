//! Reconciles the units (connector instances and tasks) on this worker with the control plane's assignment, by
//! comparing them with the whole desired set each time. One Tokio task owns all units and runs until the worker stops.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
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
    /// When each stopping unit is aborted if it has not ended yet.
    deadlines: HashMap<UnitId, Instant>,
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
            deadlines: HashMap::new(),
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
        // Reconciling is linear in the number of units, so do it only after something relevant has changed.
        let mut may_differ = true;
        loop {
            let is_leaving = stop.is_cancelled();
            if is_leaving {
                self.leave();
            } else if std::mem::take(&mut may_differ) {
                self.reconcile();
            }
            if self.deadlines.is_empty() {
                self.membership.settled();
            }

            if is_leaving && self.kinds.is_empty() {
                let committed = async { while self.late_commits.join_next().await.is_some() {} };
                if tokio::time::timeout(LAST_COMMITS_TIMEOUT, committed)
                    .await
                    .is_err()
                {
                    warn!(
                        "stopping with uncommitted source offsets; records since the last commit will be sent again"
                    );
                }
                // The session's `Goodbye` releases the remaining units.
                return;
            }

            let awaits_note = is_leaving && !self.departure.noted.is_cancelled();
            let next_deadline = self.deadlines.values().min().copied();
            let lease_until = self.lease.borrow().map(|term| term.until);
            tokio::select! {
                () = stop.cancelled(), if !is_leaving => {}
                () = self.departure.noted.cancelled(), if awaits_note => {}
                changed = self.wanted.changed() => {
                    if changed.is_err() { break }
                    may_differ = true;
                }
                changed = self.lease.changed() => {
                    if changed.is_err() { break }
                    may_differ |= std::mem::take(&mut self.lease_is_lost);
                }
                ended = self.units.next_ended(), if !self.kinds.is_empty() => {
                    self.on_ended(ended);
                    // Handle all ended units before reconciling, because many end at once when a connector is deleted.
                    while let Some(Some(next)) = self.units.next_ended().now_or_never() {
                        self.on_ended(Some(next));
                    }
                    may_differ = true;
                }
                Some(Ok(unit)) = self.late_commits.join_next() => {
                    self.release(&unit);
                    may_differ = true;
                }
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

        for (unit, desired) in &wanted.units {
            if !self.retained.contains_key(unit) && !self.is_unfenced(desired.kind, unit) {
                self.start(desired);
            }
        }

        for (unit, epoch) in &wanted.releases {
            if !self.retained.contains_key(unit) {
                self.outbox.ended(unit, *epoch);
            }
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
        if !self.departure.noted.is_cancelled() {
            return;
        }
        let units = wanted.units.iter();
        let runs = units.map(|(unit, desired)| (unit, desired.spec.epoch));
        let releases = wanted.releases.iter().map(|(unit, epoch)| (unit, *epoch));
        for (unit, epoch) in runs.chain(releases) {
            // Release only units that no longer run here, so that no unit runs on two workers.
            if !self.retained.contains_key(unit) && self.given_back.insert((unit.clone(), epoch)) {
                self.outbox.ended(unit, epoch);
            }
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
    fn stop_deadline(&self, unit: &UnitId) -> Instant {
        let graceful = Instant::now() + self.graceful;
        if self.units.loses_unsent_records(unit) {
            // Allow the extra time even if the lease has expired, because late records are better than lost ones.
            return graceful + FINAL_COMMIT_TIME;
        }

        let is_unfenced = self
            .kinds
            .get(unit)
            .is_some_and(|kind| self.is_unfenced(*kind, unit));
        match *self.lease.borrow() {
            // Stop within the lease's grace period, because the leader will then reassign the task and reject its final
            // commit. The offsets are retained in case the task stays on this worker.
            Some(term) if is_unfenced => graceful.min(term.until + term.grace),
            _ => graceful,
        }
    }

    /// Asks a connector or task to stop by `deadline`. If it is already stopping, the earlier deadline applies.
    fn stop(&mut self, unit: &UnitId, deadline: Instant) {
        if !self.units.is_stopping(unit) {
            self.units.stop(unit);
            self.deadlines.insert(unit.clone(), deadline);
        } else if let Some(at) = self.deadlines.get_mut(unit) {
            *at = deadline.min(*at);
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
            return self.release(&unit);
        };
        let store = Arc::clone(&self.environment.offsets);
        self.late_commits.spawn(async move {
            retained.commit(&*store).await;
            unit
        });
    }

    fn release(&mut self, unit: &UnitId) {
        self.retained.remove(unit);
        self.outbox.release(unit);
    }

    fn end_overdue(&mut self) {
        let now = Instant::now();
        let overdue: Vec<UnitId> = self
            .deadlines
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(unit, _)| unit.clone())
            .collect();

        for unit in overdue {
            let connector = unit.connector_name();
            let task = unit.task_number().map(TaskNumber::get);
            warn!(%unit, %connector, task, "the unit did not stop in time and is aborted; a source that cannot replay may lose records. Raise `task.shutdown.graceful.timeout.ms` if it needs longer");
            self.units.abort(&unit);
            self.deadlines.remove(&unit);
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
