//! The reconcile loop: the only code that assigns units to workers and removes expired workers. It is level-triggered:
//! its inputs are the state, the connected workers and the loads, and it runs on every change and every second, so it
//! needs no retry logic. Each node runs it as one task until its token is cancelled, but it acts only on the leader.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_raft::{ClusterStore, Reads as _, StoreError, StoreMetrics};
use towpath_state::{ApplyError, Change, ClusterState, CrashTimers, LiveWorkers, RemovalReason};
use towpath_types::{Chain, Protocol, Revision, WorkerId};

use crate::clock::{automatic_origin, sleep_until};
use crate::placement::{MoveGate, Preparation};
use crate::sessions::Directory;
use crate::upgrade;

/// The loop runs at least this often, even without changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// If the loop wakes later than planned by this much, the process was suspended or the machine is overloaded.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// The crash timers advance at most this often, because they visit every connector.
const CRASH_TIMER_INTERVAL: Duration = Duration::from_millis(250);
/// Delay after a failed write, so that an unhealthy store is not retried in a tight loop.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Reconciler {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    changes: watch::Receiver<Revision>,
    sessions: watch::Receiver<()>,
    metrics: watch::Receiver<StoreMetrics>,
    /// The term that the worker sessions belong to, if this node was elected in it.
    own_term: Option<u64>,
    /// Whether a majority follows this node, so that it may act.
    is_leader: bool,
    /// The inputs of the last plan. Most changes, especially offset commits, do not affect them.
    planned: Option<(Revision, LiveWorkers)>,
    gate: MoveGate,
    crash_timers: CrashTimers,
    crash_timers_advanced: Instant,
}

impl Reconciler {
    pub(crate) fn new(store: Arc<dyn ClusterStore>, directory: Arc<Directory>) -> Self {
        let mut reconciler = Self {
            changes: store.subscribe(),
            sessions: directory.changes(),
            metrics: store.metrics(),
            store,
            directory,
            own_term: None,
            is_leader: false,
            planned: None,
            gate: MoveGate::default(),
            crash_timers: CrashTimers::default(),
            crash_timers_advanced: Instant::now(),
        };
        // Check leadership now, so that a node that is already the leader accepts workers immediately.
        reconciler.notice_leadership();
        reconciler
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            let pause = self.round().await;
            let wake = Instant::now() + pause.unwrap_or(INTERVAL);
            // Biased, here and below, so that the simulation is reproducible from its seed. Each round checks
            // everything, whatever triggered it.
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.something_changed(), if pause.is_none() => if !changed { return },
                () = tokio::time::sleep_until(wake) => self.planned = None,
            }
            if wake + STALL_THRESHOLD < Instant::now() {
                tracing::warn!(
                    "this process was suspended or overloaded: restarting the leases of all workers"
                );
                self.directory.restart_leases();
            }
        }
    }

    /// Waits for a change, a lease expiry or a prepared destination. Returns false when the store is closed.
    async fn something_changed(&mut self) -> bool {
        let due = self
            .store
            .read_local(|state| self.directory.check_leases(state))
            .next;
        tokio::select! {
            biased;
            changed = self.changes.changed() => changed.is_ok(),
            changed = self.sessions.changed() => changed.is_ok(),
            changed = self.metrics.changed() => changed.is_ok(),
            () = sleep_until(due) => true,
            () = self.gate.prepared() => {
                self.planned = None;
                true
            }
        }
    }

    /// Runs one round. Returns a delay if the next round must back off.
    async fn round(&mut self) -> Option<Duration> {
        self.changes.borrow_and_update();
        self.sessions.borrow_and_update();
        self.notice_leadership();
        if !self.is_leader {
            return None;
        }

        let mut metrics = self.metrics.clone();
        // Abort the round when leadership is lost: without a majority a write blocks for a long time, but sessions must
        // end as soon as the term does.
        let acted = tokio::select! {
            biased;
            acted = self.act() => acted,
            _ = metrics.wait_for(|metrics| !metrics.is_leader()) => {
                self.planned = None;
                self.notice_leadership();
                return None;
            }
        };

        match acted {
            Ok(()) => None,
            Err(error) => {
                self.planned = None;
                tracing::warn!(error = %Chain(&error), "could not write the assignments; retrying");
                Some(PAUSE_AFTER_ERROR)
            }
        }
    }

    fn notice_leadership(&mut self) {
        let metrics = self.metrics.borrow_and_update();
        let own_term = metrics.own_term();
        let is_leader = metrics.is_leader();
        drop(metrics);
        let is_same_term = std::mem::replace(&mut self.own_term, own_term) == own_term;
        let was_leader = std::mem::replace(&mut self.is_leader, is_leader);

        match own_term {
            None if is_same_term => {}
            None => {
                tracing::info!("this node is no longer the leader: ending its worker sessions");
                self.directory.end();
            }
            Some(_) if !is_same_term => {
                tracing::info!("this node is the leader: workers have one lease period to register");
                self.directory.begin();
            }
            Some(_) if is_leader == was_leader => {}
            Some(_) if is_leader => {
                tracing::info!("a majority of the nodes answers this leader");
                // Workers that have given up their sessions could not register in the meantime.
                self.directory.restart_leases();
            }
            // Keep the sessions. Registering again needs a write, which is slowest just now, and workers find a
            // successor by themselves.
            Some(_) => {
                tracing::warn!(
                    "no majority of the nodes answers this leader, so it renews no worker's lease"
                );
            }
        }
    }

    async fn act(&mut self) -> Result<(), StoreError> {
        for from in self
            .store
            .read_local(|state| self.directory.check_leases(state))
            .expired
        {
            if !self.directory.expire(&from.worker) {
                continue;
            }
            tracing::warn!(worker = %from.worker, session = %from.session, "the worker is lost: reassigning its units");
            let change = Change::RemoveWorker {
                from: from.clone(),
                reason: self.removal_reason(&from.worker),
            };
            match self.store.propose_from(change, automatic_origin()).await? {
                // The worker has registered again in the meantime.
                Err(ApplyError::SessionOver { .. }) => {}
                Ok(_) | Err(_) => self.directory.forget(&from),
            }
        }

        upgrade::finish(&*self.store, &self.directory).await?;

        for change in self.advance_crash_timers() {
            let _never_rejected = self.store.propose(change).await?;
        }

        for change in self.plan() {
            if let Err(refusal) = self.store.propose(change).await? {
                tracing::debug!(reason = %refusal, "a planned change was rejected; replanning");
            }
        }
        Ok(())
    }

    fn removal_reason(&self, worker: &WorkerId) -> RemovalReason {
        let is_upgraded = self.store.read_local(ClusterState::protocol) >= Protocol::CURRENT;
        if is_upgraded && self.directory.has_disconnected(worker) {
            RemovalReason::Crashed
        } else {
            RemovalReason::LeaseExpired
        }
    }

    fn advance_crash_timers(&mut self) -> Vec<Change> {
        let elapsed = self.crash_timers_advanced.elapsed();
        if elapsed < CRASH_TIMER_INTERVAL {
            return Vec::new();
        }
        self.crash_timers_advanced = Instant::now();

        let elapsed = if self.directory.lacks_kafka.load(Ordering::Relaxed) {
            // This process runs only ordered copies, which must resume soon after any number of kills.
            Duration::MAX
        } else {
            // A longer gap is a time in which this node did not act as the leader.
            elapsed.min(INTERVAL + STALL_THRESHOLD)
        };
        self.store.read_local(|state| {
            let live = self.directory.plannable_workers(state);
            self.crash_timers.advance(state, &live, elapsed)
        })
    }

    fn plan(&mut self) -> Vec<Change> {
        let planned = self.planned.take();
        let (basis, planned) = self.store.read_local(|state| {
            let live = self.directory.plannable_workers(state);
            let layout = state.layout_revision();
            let is_same = planned
                .as_ref()
                .is_some_and(|(before, workers)| *before == layout && *workers == live);
            let placement = &self.directory.placement;
            let planned = if is_same && !placement.needs_plan(state) && !self.gate.needs_plan() {
                Vec::new()
            } else {
                let prepare = |name: &_, to: &_| {
                    Preparation::new(state, &self.directory, name, to).map(Preparation::run)
                };
                placement.plan(state, &live, |changes, rebalance| {
                    self.gate.filter(state, changes, rebalance, prepare)
                })
            };
            ((layout, live), planned)
        });
        self.planned = Some(basis);
        planned
    }
}
