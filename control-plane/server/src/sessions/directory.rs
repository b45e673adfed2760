//! Tracks which workers are connected and when each was last heard from. Kept only on the leader, and only in memory.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use towpath_state::{ClusterState, LiveWorkers, Reporter, WithoutKafka};
use towpath_types::{ProcessId, SessionId, WorkerId};

use super::live::LiveSession;
use super::rate_limits::RateLimits;
use super::registration::OfferedPlugin;
use crate::conflicts::Claims;
use crate::copies::CopyReports;
use crate::health::Overlay;
use crate::pipeline_status::SinkProgress;
use crate::placement::Placement;
use crate::tenants::Tenants;
use crate::traces::TracedChanges;
use crate::upgrade::AwaitedWorkers;

/// How often to check whether a worker with an expired lease has reconnected.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a worker may go without sending a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lease {
    /// The lease duration that is sent to the worker.
    pub(crate) duration: Duration,
    /// An extra grace period on the control plane. The worker's clock may drift, and it counts from when it sent a
    /// message rather than from when the message arrived.
    pub(crate) margin: Duration,
}

impl Lease {
    /// The time after a worker's last message at which it is removed.
    pub(crate) fn removal_timeout(&self) -> Duration {
        self.duration + self.margin
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    lease: Lease,
    /// A std mutex: never held across an await.
    entries: Mutex<Entries>,
    changed: watch::Sender<()>,
    pub(crate) traced_changes: TracedChanges,
    pub(crate) rate_limits: RateLimits,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) placement: Placement,
    pub(crate) claims: Claims,
    pub(crate) copies: CopyReports,
    pub(crate) sink_progress: SinkProgress,
    pub(crate) awaited_workers: AwaitedWorkers,
    pub(crate) overlays: watch::Sender<Arc<Overlay>>,
    /// Held from reading the cluster's identity until the change is written, so that two workers cannot both set it.
    pub(crate) identity_change: tokio::sync::Mutex<()>,
    /// [`Config::lacks_kafka`](crate::Config::lacks_kafka), set before any port is served.
    pub(crate) lacks_kafka: AtomicBool,
}

#[derive(Debug)]
struct Entries {
    is_leading: bool,
    /// When this node became the leader. No worker expires during the first lease period after that, because workers
    /// need time to find the new leader.
    leading_since: Instant,
    workers: BTreeMap<WorkerId, Entry>,
}

#[derive(Debug)]
struct Entry {
    heard: Instant,
    live: Option<Arc<LiveSession>>,
    /// Why the worker cannot use Kafka; `None` while it can.
    kafka_error: Option<String>,
    /// The session whose connection broke, if the worker has not been heard from since.
    missed: Option<SessionId>,
    /// Whether the worker's process is known to have died, so that there is no need to wait for its lease to expire.
    is_dead: bool,
}

/// The workers whose leases have expired, and the time of the next expiry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LeaseCheck {
    pub(crate) expired: Vec<Reporter>,
    pub(crate) next: Option<Instant>,
}

impl Directory {
    pub(crate) fn new(lease: Lease) -> Self {
        let entries = Entries {
            is_leading: false,
            leading_since: Instant::now(),
            workers: BTreeMap::new(),
        };
        let tenants = Arc::<Tenants>::default();
        Self {
            lease,
            entries: Mutex::new(entries),
            changed: watch::Sender::new(()),
            traced_changes: TracedChanges::default(),
            rate_limits: RateLimits::new(Arc::clone(&tenants)),
            tenants: Arc::clone(&tenants),
            placement: Placement::default(),
            claims: Claims::default(),
            copies: CopyReports::default(),
            sink_progress: SinkProgress::default(),
            awaited_workers: AwaitedWorkers::default(),
            overlays: watch::Sender::new(Arc::default()),
            identity_change: tokio::sync::Mutex::default(),
            lacks_kafka: AtomicBool::default(),
        }
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease
    }

    pub(crate) fn overlay(&self) -> Arc<Overlay> {
        Arc::clone(&self.overlays.borrow())
    }

    pub(crate) fn notify(&self) {
        self.changed.send_replace(());
    }

    /// Notifies when a worker connects or disconnects, and when it gains or loses access to Kafka.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Called when this node becomes the leader. Gives all workers one lease to register here.
    pub(crate) fn begin(&self) {
        let mut entries = self.lock();
        entries.is_leading = true;
        entries.leading_since = Instant::now();
        end_all(std::mem::take(&mut entries.workers));
        drop(entries);
        self.notify();
    }

    /// Called when this node's term is over, or the node stops. Ends all sessions.
    pub(crate) fn end(&self) {
        self.copies.clear();
        let mut entries = self.lock();
        entries.is_leading = false;
        end_all(std::mem::take(&mut entries.workers));
        drop(entries);
        self.notify();
    }

    /// Whether workers may register here.
    pub(crate) fn is_leading(&self) -> bool {
        self.lock().is_leading
    }

    /// Restarts all leases after a time in which this node could not serve its workers. The workers may be
    /// healthy, and waiting longer is always safe.
    pub(crate) fn restart_leases(&self) {
        let now = Instant::now();
        let mut entries = self.lock();
        entries.leading_since = now;
        for entry in entries.workers.values_mut() {
            entry.heard = now;
        }
    }

    pub(super) fn heard(&self, worker: &WorkerId) {
        let now = Instant::now();
        let mut entries = self.lock();
        match entries.workers.get_mut(worker) {
            Some(entry) => {
                entry.heard = now;
                entry.missed = None;
                entry.is_dead = false;
            }
            None => {
                entries.workers.insert(worker.clone(), Entry::heard(now));
            }
        }
    }

    /// Renews the lease if this is still the worker's current session. On `false`, the caller must not acknowledge the
    /// message, or the worker would assume that its lease was renewed.
    pub(super) fn renew_lease(&self, session: &LiveSession) -> bool {
        let mut entries = self.lock();
        let entry = entries.workers.get_mut(&session.reporter.worker);
        let Some(entry) = entry.filter(|entry| entry.is_of(session)) else {
            return false;
        };
        entry.heard = Instant::now();
        true
    }

    /// Ends the session of an expired worker, before its removal is written and its units are reassigned. Returns false
    /// if the worker has been heard from in the meantime.
    pub(crate) fn expire(&self, worker: &WorkerId) -> bool {
        let now = Instant::now();
        let mut entries = self.lock();
        let Some(entry) = entries.workers.get_mut(worker) else {
            return true;
        };
        if !entry.is_over(self.lease.removal_timeout(), now) {
            return false;
        }
        let live = entry.live.take();
        drop(entries);
        if let Some(live) = live {
            live.over.cancel();
            self.notify();
        }
        true
    }

    /// Whether a worker has closed its connection, or has had none with this leader. The OS closes the connections of
    /// a process that dies, but a failed machine or network leaves them open.
    pub(crate) fn has_disconnected(&self, worker: &WorkerId) -> bool {
        let entries = self.lock();
        entries
            .workers
            .get(worker)
            .is_none_or(|entry| entry.missed.is_some())
    }

    /// Whether another process is connected as this worker.
    pub(super) fn is_taken(&self, worker: &WorkerId, process: &ProcessId) -> bool {
        let entries = self.lock();
        let live = entries.workers.get(worker).and_then(|entry| entry.live.as_ref());
        live.is_some_and(|live| live.process.as_ref().is_some_and(|other| other != process))
    }

    /// Returns the distinct tags with which the connected workers mark their members of consumer groups. The empty tag
    /// of the previous release is included, because it tells the other workers that they do not know every tag.
    pub(super) fn member_tags(&self) -> Vec<String> {
        let entries = self.lock();
        let sessions = entries.workers.values().filter_map(|entry| entry.live.as_ref());
        let tags: BTreeSet<_> = sessions.map(|live| &live.offer.member_tag).collect();
        tags.into_iter().cloned().collect()
    }

    /// Adds a session, ending any older session of the same worker.
    pub(super) fn open(&self, session: &Arc<LiveSession>) {
        let entry = Entry {
            live: Some(Arc::clone(session)),
            ..Entry::heard(Instant::now())
        };
        let mut entries = self.lock();
        if !entries.is_leading {
            // This node lost leadership after it wrote the registration.
            session.over.cancel();
            return;
        }
        let before = entries.workers.insert(session.reporter.worker.clone(), entry);
        drop(entries);
        if let Some(old) = before.and_then(|entry| entry.live) {
            old.over.cancel();
        }
        self.notify();
    }

    pub(super) fn note_kafka_state(&self, session: &LiveSession, error: Option<String>) {
        let mut entries = self.lock();
        let entry = entries.workers.get_mut(&session.reporter.worker);
        if let Some(entry) = entry.filter(|entry| entry.is_of(session)) {
            entry.kafka_error = error;
        }
        drop(entries);
        self.notify();
    }

    pub(crate) fn without_kafka(&self) -> WithoutKafka {
        let entries = self.lock();
        let unusable =
            |(id, entry): (&WorkerId, &Entry)| Some((id.clone(), entry.why_without_kafka()?.to_owned()));
        entries.workers.iter().filter_map(unusable).collect()
    }

    /// Like [`Self::without_kafka`], but omits new workers whose first check is still running. A drain waits for those.
    pub(crate) fn failed_kafka_checks(&self) -> WithoutKafka {
        let entries = self.lock();
        let connected = entries.workers.iter().filter(|(_, entry)| entry.live.is_some());
        let failed = |(id, entry): (&WorkerId, &Entry)| Some((id.clone(), entry.kafka_error.clone()?));
        connected.filter_map(failed).collect()
    }

    /// Returns the workers that the planner may use. A worker that cannot use Kafka is excluded, so it keeps its units
    /// and gets no new ones. The exception is a draining worker, which is included so that the planner can empty it.
    pub(crate) fn plannable_workers(&self, state: &ClusterState) -> LiveWorkers {
        let is_draining = |id: &WorkerId| state.workers().get(id).is_some_and(|worker| worker.draining);
        let entries = self.lock();
        let plannable = entries.workers.iter().filter(|(id, entry)| {
            entry.live.is_some() && (entry.why_without_kafka().is_none() || is_draining(id))
        });
        plannable.map(|(id, _)| id.clone()).collect()
    }

    /// Why none of the connected workers can use Kafka. `None` if one can, or if none is connected.
    pub(crate) fn kafka_error(&self) -> Option<String> {
        let entries = self.lock();
        let connected = entries.workers.values().filter(|entry| entry.live.is_some());
        let mut errors = connected.map(|entry| entry.kafka_error.as_ref());
        let first = errors.next()??;
        errors.all(|error| error.is_some()).then(|| first.clone())
    }

    /// Whether the worker has not been heard from since this session was closed.
    pub(super) fn is_missing(&self, session: &LiveSession) -> bool {
        let entries = self.lock();
        let entry = entries.workers.get(&session.reporter.worker);
        entry.is_some_and(|entry| entry.missed.as_ref() == Some(&session.reporter.session))
    }

    /// Records that a disconnected worker's process has died, so that its units can be reassigned immediately.
    pub(super) fn note_death(&self, session: &LiveSession) {
        let Reporter {
            worker,
            session: missed,
        } = &session.reporter;
        let mut entries = self.lock();
        let entry = entries.workers.get_mut(worker);
        let Some(entry) = entry.filter(|entry| entry.missed.as_ref() == Some(missed)) else {
            return;
        };
        entry.is_dead = true;
        drop(entries);
        tracing::warn!(%worker, "the worker's process exited without a graceful shutdown");
        self.notify();
    }

    /// Records that the connection was lost. The lease keeps running.
    pub(super) fn close(&self, session: &LiveSession) {
        let mut entries = self.lock();
        let entry = entries.workers.get_mut(&session.reporter.worker);
        let own = entry.filter(|entry| entry.is_of(session));
        if let Some(entry) = own {
            entry.live = None;
            entry.missed = Some(session.reporter.session.clone());
        }
        drop(entries);
        self.notify();
    }

    /// Forgets a worker that was removed for an expired lease, unless it has started to register again.
    pub(crate) fn forget(&self, worker: &Reporter) {
        let now = Instant::now();
        let mut entries = self.lock();
        let is_silent = |entry: &Entry| entry.is_over(self.lease.removal_timeout(), now);
        let removed = if entries.workers.get(&worker.worker).is_some_and(is_silent) {
            entries.workers.remove(&worker.worker)
        } else {
            None
        };
        drop(entries);
        if let Some(live) = removed.and_then(|entry| entry.live) {
            live.over.cancel();
        }
    }

    /// Returns the connected workers.
    pub(crate) fn live_workers(&self) -> LiveWorkers {
        let entries = self.lock();
        entries
            .workers
            .iter()
            .filter(|(_, entry)| entry.live.is_some())
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Returns the open session of a worker.
    pub(crate) fn session(&self, worker: &WorkerId) -> Option<Arc<LiveSession>> {
        self.lock().workers.get(worker)?.live.clone()
    }

    /// Returns the open sessions. Workers that can use Kafka come first, because most requests go to the first suitable
    /// worker.
    pub(crate) fn sessions(&self) -> Vec<Arc<LiveSession>> {
        let entries = self.lock();
        let mut all: Vec<&Entry> = entries.workers.values().collect();
        all.sort_by_cached_key(|entry| entry.why_without_kafka().is_some());
        all.into_iter().filter_map(|entry| entry.live.clone()).collect()
    }

    /// Finds the registered workers whose lease and margin have expired, by this node's clock.
    pub(crate) fn check_leases(&self, state: &ClusterState) -> LeaseCheck {
        let now = Instant::now();
        let mut entries = self.lock();
        // Forget workers whose registration never succeeded.
        entries.workers.retain(|id, entry| {
            entry.live.is_some()
                || state.workers().contains_key(id)
                || entry.heard + self.lease.removal_timeout() > now
        });

        let mut leases = LeaseCheck {
            expired: Vec::new(),
            next: None,
        };
        for (id, worker) in state.workers() {
            let deadline = entries.heard(id) + self.lease.removal_timeout();
            if deadline <= now || entries.is_dead(id) {
                leases.expired.push(Reporter {
                    worker: id.clone(),
                    session: worker.session.clone(),
                });
            } else {
                leases.next = Some(leases.next.map_or(deadline, |next| next.min(deadline)));
            }
        }

        leases
    }

    /// Returns the workers whose lease has expired. Their state is unknown, although they are removed only after the
    /// margin.
    pub(crate) fn overdue(&self, state: &ClusterState) -> BTreeSet<WorkerId> {
        let entries = self.lock();
        let now = Instant::now();
        let workers = state.workers().keys().filter(|_| entries.is_leading);
        workers
            .filter(|id| entries.is_dead(id) || entries.heard(id) + self.lease.duration <= now)
            .cloned()
            .collect()
    }

    /// The next time at which the result of [`Self::overdue`] may change without any other event.
    pub(crate) fn next_overdue(&self, state: &ClusterState) -> Option<Instant> {
        let entries = self.lock();
        let now = Instant::now();
        let workers = state.workers().keys().filter(|_| entries.is_leading);
        let ends = workers.map(|id| entries.heard(id) + self.lease.duration);
        ends.map(|end| if end <= now { now + RECHECK_INTERVAL } else { end })
            .min()
    }

    /// Shares key definitions with other workers to save memory. Workers of the same version send identical JSON.
    pub(super) fn share_keys(&self, plugins: &mut [OfferedPlugin]) {
        for live in self.sessions() {
            for plugin in &mut *plugins {
                let mut twins = live
                    .offer
                    .plugins
                    .iter()
                    .filter(|other| other.class == plugin.class);
                let twin = twins.find(|other| other.keys.get() == plugin.keys.get());
                if let Some(twin) = twin {
                    plugin.keys = Arc::clone(&twin.keys);
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl Entries {
    /// When a registered worker was last heard from. Defaults to when this node became the leader.
    fn heard(&self, worker: &WorkerId) -> Instant {
        let entry = self.workers.get(worker);
        entry.map_or(self.leading_since, |entry| entry.heard)
    }

    fn is_dead(&self, worker: &WorkerId) -> bool {
        self.workers.get(worker).is_some_and(|entry| entry.is_dead)
    }
}

impl Entry {
    fn heard(heard: Instant) -> Self {
        Self {
            heard,
            live: None,
            kafka_error: None,
            missed: None,
            is_dead: false,
        }
    }

    /// Why the worker cannot use Kafka. `None` if it can, or if it is not connected.
    fn why_without_kafka(&self) -> Option<&str> {
        let unanswered = self.live.as_ref()?.awaits_kafka();
        let unanswered = unanswered.then_some("no broker has answered yet");
        self.kafka_error.as_deref().or(unanswered)
    }

    /// Whether the worker has died or its lease and margin have expired.
    fn is_over(&self, timeout: Duration, now: Instant) -> bool {
        self.is_dead || self.heard + timeout <= now
    }

    fn is_of(&self, session: &LiveSession) -> bool {
        self.live
            .as_ref()
            .is_some_and(|live| live.reporter.session == session.reporter.session)
    }
}

fn end_all(workers: BTreeMap<WorkerId, Entry>) {
    for live in workers.into_values().filter_map(|entry| entry.live) {
        live.over.cancel();
    }
}
