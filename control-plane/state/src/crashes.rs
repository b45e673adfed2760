//! Finds the connector that crashes its workers, and keeps it off them. [`apply`](crate::ClusterState::apply) records
//! the crashes, and the leader measures time with [`CrashTimers`].
//!
//! A crash names no cause, so the cause is found by experiment. A connector whose restarted units were on a crashed
//! worker several times in a row is a *suspect*. A suspect *avoids* the worker that crashed last, if another can run
//! it, so one faulty worker cannot convict it. If only that worker has crashed, nothing else happens.
//!
//! Otherwise half of the suspects are *withheld*: they get no worker for a short wait. If a worker crashes meanwhile,
//! they are acquitted, and the running half is divided again. The last suspect is withheld for longer each time. It
//! becomes FAILED only after this has happened twice: no worker crashed for a whole [`CRASH_WINDOW`] without it, and
//! one crashed with it again.
//!
//! Every wait ends automatically, because a worker that is killed from outside can look the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, Epoch};

use crate::{Change, ClusterState, Connector, LiveWorkers};

/// A connector's crashes are forgotten once it has run for this long.
pub const CRASH_WINDOW: Duration = Duration::from_secs(30);
/// The number of consecutive crashes that make a connector a suspect. Fewer do not delay its failover.
const SUSPECT_AFTER: u32 = 3;
/// The successive waits of a suspect. The first are short, because most suspects are innocent. The long one outlasts
/// [`CRASH_WINDOW`], so that the suspects that kept running are cleared first. It is repeated, because random kills
/// often leave one such gap.
const SUSPECT_WAITS: [Duration; 5] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(32),
    Duration::from_secs(32),
];
/// The successive waits of a FAILED connector. They grow fast, because each retry may cost a worker.
const FAILED_WAITS: [Duration; 4] = [
    Duration::from_mins(1),
    Duration::from_mins(4),
    Duration::from_mins(15),
    Duration::from_hours(1),
];
/// The limit on a connector's consecutive acquittals. Two culprits would otherwise acquit each other forever.
const MAX_ACQUITTALS: u32 = 5;
/// The number of crashed workers that a status names.
const MAX_WORKERS: usize = 5;
/// The maximum number of connectors in one change, which keeps a Raft log entry small.
const MAX_CONNECTORS_PER_CHANGE: usize = 1_000;

/// The recent worker crashes that count against a connector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Crashes {
    count: u32,
    /// The addresses of the last crashed workers, oldest first.
    workers: Vec<Arc<str>>,
    /// The address of the worker that crashed last under the connector as a suspect.
    pub(crate) avoided: Option<Arc<str>>,
    /// The epoch at which the current run or wait began.
    pub(crate) since: Epoch,
    /// The number of waits that have run out.
    pub(crate) waits: usize,
    acquittals: u32,
}

impl Crashes {
    pub(crate) fn count(&mut self, epoch: Epoch) {
        self.count = self.count.saturating_add(1);
        self.since = epoch;
    }

    pub(crate) fn note_worker(&mut self, worker: &Arc<str>) {
        if self.workers.len() >= MAX_WORKERS {
            self.workers.remove(0);
        }
        self.workers.push(Arc::clone(worker));
    }

    /// Whether the connector has just become a suspect, through the crashes of a single worker. It avoids that worker
    /// from now on, so a later crash of the same one shows that the planner had no other.
    pub(crate) fn points_to_worker(&self) -> bool {
        let mut counted = self.workers.iter().rev().take(SUSPECT_AFTER as usize);
        self.count == SUSPECT_AFTER && counted.all(|worker| Some(worker) == self.workers.last())
    }

    /// Drops the evidence against the connector. It still avoids its worker until the window ends.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            avoided: self.avoided.take(),
            since: self.since,
            ..Self::default()
        };
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.count >= SUSPECT_AFTER
    }

    /// Whether the workers have outlasted every wait of a suspect.
    pub(crate) fn has_waited_fully(&self) -> bool {
        self.waits >= SUSPECT_WAITS.len()
    }

    /// Starts counting from zero. Returns false if the connector has been acquitted too often.
    pub(crate) fn acquit(&mut self) -> bool {
        if self.acquittals >= MAX_ACQUITTALS {
            return false;
        }
        self.acquittals += 1;
        self.count = 0;
        self.waits = 0;
        true
    }

    fn wait(&self, is_failed: bool) -> Duration {
        if is_failed {
            let retries = self.waits.saturating_sub(SUSPECT_WAITS.len());
            FAILED_WAITS[retries.min(FAILED_WAITS.len() - 1)]
        } else {
            SUSPECT_WAITS[self.waits.min(SUSPECT_WAITS.len() - 1)]
        }
    }

    /// Returns the trace in the statuses of a withheld connector.
    pub(crate) fn trace(&self, is_failed: bool) -> String {
        let count = self.count;
        let workers = self.workers.join(", ");
        let wait = self.wait(is_failed).as_secs();

        if is_failed {
            format!(
                "the connector crashes its workers: {count} in a row died soon after starting it, most recently \
                 {workers}. Check whether they ran out of memory or aborted. Then change the configuration, skip the \
                 record or give the workers more memory, and restart the connector. Otherwise it is retried after \
                 {} min",
                wait / 60
            )
        } else {
            format!(
                "{count} workers in a row died soon after starting this connector, most recently {workers}. It waits \
                 for up to {wait} s, to show whether it is the cause, and then starts automatically"
            )
        }
    }
}

impl Connector {
    /// Whether the connector gets no worker for now, because workers have crashed under it.
    pub fn is_withheld(&self) -> bool {
        self.unit.is_withheld
    }

    /// Returns the address of a worker that gets the connector's units only if no other can run them.
    pub fn avoided_worker(&self) -> Option<&str> {
        self.crashes.as_ref()?.avoided.as_deref()
    }
}

/// Measures how long each connector with crashes has been running or waiting. A new leader starts from zero.
#[derive(Debug, Default)]
pub struct CrashTimers(BTreeMap<ConnectorName, (Epoch, Duration)>);

impl CrashTimers {
    /// Adds the time since the last call, and returns the changes for the waits and windows that are over.
    pub fn advance(&mut self, state: &ClusterState, live: &LiveWorkers, elapsed: Duration) -> Vec<Change> {
        let earlier = std::mem::take(&mut self.0);
        let workers = state.workers().iter().filter(|(id, _)| live.contains(id));
        let mut expired = Vec::new();

        for (name, connector) in &state.tables.connectors {
            let Some(crashes) = &connector.crashes else {
                continue;
            };

            // Time without a worker proves nothing, and must not use up the head start of the running suspects.
            let has_worker = workers
                .clone()
                .any(|(_, worker)| ClusterState::can_run(connector, worker));
            // A unit that has been moved or restarted needs a whole window again.
            let tasks = connector.tasks.iter().map(|task| task.unit.epoch);
            let start = tasks.fold(crashes.since.max(connector.unit.epoch), Epoch::max);

            let time = match earlier.get(name).filter(|(known, _)| *known == start) {
                Some((_, time)) if has_worker => time.saturating_add(elapsed),
                Some((_, time)) => *time,
                None => Duration::ZERO,
            };
            self.0.insert(name.clone(), (start, time));

            let limit = if connector.is_withheld() {
                crashes.wait(connector.unit.is_failed())
            } else {
                CRASH_WINDOW
            };
            if time >= limit {
                expired.push(name.clone());
            }
        }

        let change = |part: &[ConnectorName]| Change::ExpireCrashes {
            connectors: part.to_vec(),
            as_of: state.revision(),
        };
        expired.chunks(MAX_CONNECTORS_PER_CHANGE).map(change).collect()
    }
}
