//! Starts and stops runs. Each node runs the loop as one task until its token is cancelled, but the loop acts only on
//! the leader. Every decision is made from a linearizable read and logged together with the change of the target state,
//! so a new leader neither repeats nor loses a decision.

mod decide;
mod follow;
mod metrics;
mod saved_offsets;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{ClusterState, Connector};
use towpath_types::{Chain, ConnectorName};

pub(crate) use self::decide::{Decision, Progress, handled_until, next_run_ms, next_time_ms, settings_of};
pub(crate) use self::follow::ask_instance_worker;
pub(crate) use self::metrics::write_metrics;
pub(crate) use self::saved_offsets::{assigned_run, usable_copy};
pub(crate) use self::target::{Repetition, TargetChange, has_schedule, stop_until_resumed};
use crate::clock::{automatic_origin, now_ms};
use crate::sessions::Directory;

/// How often schedules and runs are checked, and so the maximum delay of a run's start.
const INTERVAL: Duration = Duration::from_millis(250);
/// The number of decisions that are proposed concurrently, so that they share disk writes.
const MAX_PROPOSALS: usize = 64;

#[derive(Debug)]
pub(crate) struct RunController {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    /// Guards target states. The controller holds it exclusively from reading a connector's target state until its
    /// decision is logged. User requests that change a target state hold it shared.
    pub(crate) target_changes: RwLock<()>,
    /// The runs in progress. Dropping an entry ends its follower. A std mutex: never held across an await.
    followed: Mutex<BTreeMap<ConnectorName, Followed>>,
}

#[derive(Debug)]
struct Followed {
    /// The run's start time, which identifies it. The run's number is not unique, because a connector can be deleted
    /// and recreated.
    started_ms: u64,
    progress: watch::Receiver<Progress>,
}

impl RunController {
    pub(crate) fn new(store: Arc<dyn ClusterStore>, directory: Arc<Directory>) -> Arc<Self> {
        Arc::new(Self {
            store,
            directory,
            target_changes: RwLock::default(),
            followed: Mutex::default(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut followers = JoinSet::new();
        let rounds = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                while followers.try_join_next().is_some() {}
                if !self.store.metrics().borrow().is_leader() {
                    self.lock().clear();
                    continue;
                }
                self.follow_runs(&mut followers);
                if let Err(error) = self.act(now_ms()).await {
                    tracing::warn!(error = %Chain(&error), "could not start or stop a run; retrying");
                }
            }
        };
        tokio::select! { () = stop.cancelled() => {}, () = rounds => {} }
    }

    /// Returns what the workers last reported about a connector's run in progress.
    pub(crate) fn progress(&self, name: &ConnectorName, connector: &Connector) -> Progress {
        let started_ms = connector.run_in_progress().map(|run| run.started_ms);
        let followed = self.lock();
        let own = followed
            .get(name)
            .filter(|run| Some(run.started_ms) == started_ms);
        own.map(|run| run.progress.borrow().clone()).unwrap_or_default()
    }

    /// Keeps exactly one follower for each run in progress.
    fn follow_runs(&self, followers: &mut JoinSet<()>) {
        let runs: BTreeMap<ConnectorName, u64> = self.store.read_local(|state| {
            let runs = connectors(state).filter_map(|(name, connector)| {
                let started_ms = connector.run_in_progress()?.started_ms;
                Some((name.clone(), started_ms))
            });
            runs.collect()
        });

        let mut followed = self.lock();
        followed.retain(|name, run| runs.get(name) == Some(&run.started_ms));
        for (name, started_ms) in runs {
            followed.entry(name).or_insert_with_key(|name| {
                let (sender, progress) = watch::channel(Progress::default());
                let store = Arc::clone(&self.store);
                let directory = Arc::clone(&self.directory);
                followers.spawn(follow::follow(store, directory, name.clone(), sender));
                Followed { started_ms, progress }
            });
        }
    }

    async fn act(&self, now_ms: u64) -> Result<(), StoreError> {
        let decide = |state: &ClusterState| -> Vec<Decision> {
            let involved = connectors(state).filter(|(_, connector)| {
                connector.runs().is_some()
                    || connector.recorded_user_state.is_some()
                    || connector.config.contains_key(towpath_schedule::SCHEDULE)
            });
            involved
                .filter_map(|(name, connector)| {
                    decide::decide(state, name, &self.progress(name, connector), now_ms)
                })
                .collect()
        };
        if self.store.read_local(decide).is_empty() {
            return Ok(());
        }

        let _exclusive = self.target_changes.write().await;
        let decisions = self.store.read(decide).await?;
        let proposals: Vec<_> = decisions
            .into_iter()
            .map(|decision| self.propose(decision))
            .collect();
        let outcomes: Vec<_> = stream::iter(proposals)
            .buffer_unordered(MAX_PROPOSALS)
            .collect()
            .await;
        outcomes.into_iter().collect()
    }

    async fn propose(&self, decision: Decision) -> Result<(), StoreError> {
        tracing::debug!(?decision, "changing a connector's runs");
        // Ignore the outcome, because a change is rejected only if its connector has been deleted.
        self.store
            .propose_from(decision.into_change(), automatic_origin())
            .await
            .map(drop)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConnectorName, Followed>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn connectors(state: &ClusterState) -> impl Iterator<Item = (&ConnectorName, &Connector)> {
    state
        .list()
        .filter_map(|name| Some((name, state.connector(name.as_str())?)))
}
