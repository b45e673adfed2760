//! Starts scheduled verifications, and keeps a follower for each one in progress. Each node runs the loop as one task
//! until it is dropped, but it acts only on the leader. Workers do the comparing.

mod follow;
mod messages;
mod metrics;
mod requirements;
mod schedule;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{Change, ClusterState, LossChange, Verification, VerificationChange, VerificationCounts};
use towpath_types::{Chain, ConnectorName};
use towpath_wire::v1;

use self::follow::Follower;
pub(crate) use self::messages::{stored_request, wire_counts, wire_request};
pub(crate) use self::metrics::write_metrics;
pub(crate) use self::requirements::{able_workers, check_request};
pub(crate) use self::schedule::{scheduled_request, settings_of};
use crate::clock::{automatic_origin, now_ms};
use crate::sessions::Directory;

/// How often schedules are checked, and so the maximum delay of a scheduled verification's start.
const INTERVAL: Duration = Duration::from_secs(1);

/// The state of a verification in progress, as the API and workers name it.
pub(crate) const RUNNING: &str = "RUNNING";

#[derive(Debug)]
pub(crate) struct VerificationController {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    /// Notified when a request has started a verification.
    pub(crate) started: Notify,
    /// The followers by verification ID. Dropping an entry ends its follower. A std mutex: never held across an await.
    followed: Mutex<BTreeMap<String, watch::Receiver<Progress>>>,
}

/// What the worker last reported about a verification in progress.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    pub(crate) phase: Option<String>,
    pub(crate) counts: VerificationCounts,
}

impl VerificationController {
    pub(crate) fn new(store: Arc<dyn ClusterStore>, directory: Arc<Directory>) -> Self {
        Self {
            store,
            directory,
            started: Notify::new(),
            followed: Mutex::default(),
        }
    }

    pub(crate) async fn run(&self) {
        let mut followers = JoinSet::new();
        loop {
            tokio::select! { () = tokio::time::sleep(INTERVAL) => {}, () = self.started.notified() => {} }
            while followers.try_join_next().is_some() {}
            if !self.store.metrics().borrow().is_leader() {
                self.lock().clear();
                continue;
            }
            if let Err(error) = self.follow_schedules().await {
                tracing::warn!(error = %Chain(&error), "could not start a scheduled verification; retrying");
            }
            self.spawn_followers(&mut followers);
        }
    }

    pub(crate) fn progress(&self, verification: &Verification) -> Progress {
        let followed = self.lock();
        let progress = followed.get(&verification.id);
        progress
            .map(|progress| progress.borrow().clone())
            .unwrap_or_default()
    }

    /// Asks the worker for the result with its tables and differences. Returns `None` if it no longer has them.
    pub(crate) async fn details(
        &self,
        source: &str,
        verification: &Verification,
    ) -> Option<v1::VerificationResult> {
        follow::details(&self.directory, source, verification).await
    }

    async fn follow_schedules(&self) -> Result<(), StoreError> {
        let decide = |state: &ClusterState| schedule::decide(state, now_ms());
        if self.store.read_local(decide).is_empty() {
            return Ok(());
        }
        let changes = self.store.read(decide).await?;
        propose(&*self.store, changes, Vec::new()).await
    }

    /// Spawns a follower for each verification in progress that has none. A follower outlives its verification in the
    /// state, because it must tell the worker to stop.
    fn spawn_followers(&self, followers: &mut JoinSet<()>) {
        self.lock().retain(|_, progress| progress.has_changed().is_ok());
        let running: Vec<(ConnectorName, String)> = self.store.read_local(|state| {
            let all = state.all_verifications();
            all.filter_map(|(source, own)| Some((source.clone(), own.in_progress()?.id.clone())))
                .collect()
        });

        let mut followed = self.lock();
        for (source, id) in running {
            followed.entry(id).or_insert_with_key(|id| {
                let (sender, progress) = watch::channel(Progress::default());
                let store = Arc::clone(&self.store);
                let directory = Arc::clone(&self.directory);
                followers.spawn(Follower::new(store, directory, source, id.clone(), sender).run());
                progress
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, watch::Receiver<Progress>>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn propose(
    store: &dyn ClusterStore,
    changes: Vec<VerificationChange>,
    losses: Vec<LossChange>,
) -> Result<(), StoreError> {
    let change = Change::Verifications { changes, losses };
    store.propose_from(change, automatic_origin()).await.map(drop)
}
