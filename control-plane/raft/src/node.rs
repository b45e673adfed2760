//! A Raft node: implements [`ClusterStore`] with openraft, the local disk and the peer network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use openraft::RaftMetrics;
use openraft::error::{CheckIsLeaderError, InitializeError, RaftError};
use openraft::storage::RaftLogStorage as _;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_state::{Change, ClusterState, LogItem, Origin, Outcome};
use towpath_types::{NodeId, Revision};
use towpath_wire::v1::raft_peers_server::RaftPeersServer;

use crate::election::{self, ElectionTimer};
use crate::error_mapper::ErrorMapper;
use crate::lead::{LeaderLease, Renewal};
use crate::log_store::LogStore;
use crate::logins::GroupLogins;
use crate::machine::{Applied, Machine};
use crate::network::Network;
use crate::opening::{OpenError, open_disk};
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::promise::Promise;
use crate::proposals::{self, MAX_PENDING, MAX_PENDING_KIB, Proposal, Reply, Work};
use crate::reachability::Reachability;
use crate::replication::{LogProgress, NotReplicating};
use crate::service::PeerService;
use crate::summary::{publish, summary};
use crate::types::{Member, Raft};
use crate::{
    ClusterStore, GroupMember, RaftConfig, Reads as _, StoreError, StoreMetrics, Timing, handover, members,
    polling, purging, trimming,
};

/// How often a node that starts alone checks whether others have joined.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long shutdown waits for the disk to be released.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct RaftStore {
    node: NodeId,
    raft: Raft,
    /// The last index of the log when this process opened it.
    inherited: Option<u64>,
    applied: Arc<Applied>,
    proposals: mpsc::Sender<Proposal>,
    /// Limits the total size of pending proposals. One permit is one KiB.
    room: Arc<Semaphore>,
    /// Tracks in-flight proposals. Closed when no more are accepted.
    proposing: TaskTracker,
    election_timer: Arc<ElectionTimer>,
    progress: Arc<LogProgress>,
    peer_disks: Arc<PeerDisks>,
    timing: Timing,
    metrics: watch::Receiver<StoreMetrics>,
    lead: Arc<LeaderLease>,
    promise: Arc<Promise>,
    errors: ErrorMapper,
    reachability: Arc<Reachability>,
    logins: Arc<GroupLogins>,
    stop: CancellationToken,
    /// Cancelled when the disk is closed.
    closed: CancellationToken,
    /// The background tasks, which `shutdown` takes and joins. A std mutex: never held across an await.
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for RaftStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftStore")
            .field("metrics", &*self.metrics.borrow())
            .finish_non_exhaustive()
    }
}

impl RaftStore {
    /// Opens the data directory and starts the node. A node that has never been in a group waits for
    /// [`Self::form_group`], or for a leader to add it.
    pub async fn open(config: RaftConfig) -> Result<Self, OpenError> {
        let settings = Arc::new(config.to_openraft()?);
        let disk = Arc::new(open_disk(&config.dir).await?);
        let closed = disk.closed();
        let log_size = disk.log_size();
        let loaded = disk.run({
            let disk = disk.clone();
            let node = config.node.get();
            let dialer = config.dialer.clone();
            move |_| Ok((Machine::load(&disk), PeerDisks::load(node, &disk, dialer)?))
        });
        let (machine, peer_disks) = loaded.await?;
        let machine = machine.map_err(OpenError::Load)?;
        let peer_disks = Arc::new(peer_disks);
        let applied = machine.applied();
        let node = config.node;
        let network = Network {
            peer_disks: peer_disks.clone(),
            transfer_timeout: config.timing.snapshot_part,
        };
        let mut log = LogStore::new(disk.clone(), machine.watch_snapshot());
        let log_state = log
            .get_log_state()
            .await
            .map_err(|error| OpenError::Start(error.to_string()))?;
        let vote = log.read_vote().await;
        let vote = vote.map_err(|error| OpenError::Start(error.to_string()))?;

        let raft = Raft::new(node.get(), settings, network, log, machine).await;
        let raft = raft.map_err(|fatal| OpenError::Start(fatal.to_string()))?;
        let promise = Promise::new(raft.clone(), node.get(), vote, config.timing.election_timeout);
        let mut store = Self::start(&config, Arc::new(promise), peer_disks, applied, closed);
        store.inherited = log_state.last_log_id.map(|last| last.index);
        let trimming = trimming::run(store.raft.clone(), log_size, config.log, store.stop.clone());
        store.tasks().spawn(trimming);
        store.tasks().spawn(purging::run(disk, store.stop.clone()));
        store.logins.expect_answers();
        let polling = polling::run(
            store.raft.clone(),
            store.peer_disks.clone(),
            store.reachability.clone(),
            store.logins.clone(),
            store.stop.clone(),
        );
        store.tasks().spawn(polling);
        Ok(store)
    }

    fn start(
        config: &RaftConfig,
        promise: Arc<Promise>,
        peer_disks: Arc<PeerDisks>,
        applied: Arc<Applied>,
        closed: CancellationToken,
    ) -> Self {
        let node = config.node;
        let raft = promise.raft().clone();
        let errors = ErrorMapper {
            node,
            timeout: config.timing.quorum,
        };
        let stop = CancellationToken::new();
        let (proposals, queue) = mpsc::channel(MAX_PENDING);
        let lead = Arc::new(LeaderLease::new(config.timing.election_timeout));
        let first = summary(&raft.metrics().borrow(), config.timing.election_timeout, &lead);
        let (published, metrics) = watch::channel(first);
        let election_timer = Arc::new(ElectionTimer::new(&config.timing));

        let mut tasks = JoinSet::new();
        tasks.spawn(proposals::run(raft.clone(), errors.clone(), queue, stop.clone()));
        tasks.spawn(publish(
            raft.metrics(),
            published,
            config.timing.election_timeout,
            lead.clone(),
        ));
        tasks.spawn(election::run(
            raft.clone(),
            election_timer.clone(),
            promise.clone(),
            peer_disks.clone(),
            stop.clone(),
        ));
        let renewal = Renewal {
            raft: raft.clone(),
            lease: lead.clone(),
            own_promise: promise.clone(),
            peer_disks: peer_disks.clone(),
        };
        tasks.spawn(renewal.run(config.timing.heartbeat, stop.clone()));

        Self {
            node,
            raft,
            inherited: None,
            applied,
            proposals,
            room: Arc::new(Semaphore::new(MAX_PENDING_KIB)),
            proposing: TaskTracker::new(),
            election_timer,
            progress: Arc::new(LogProgress::new(config.timing.election_timeout)),
            peer_disks,
            timing: config.timing.clone(),
            metrics,
            lead,
            promise,
            errors,
            reachability: Arc::new(Reachability::new(node.get())),
            logins: config.logins.clone(),
            stop,
            closed,
            tasks: Mutex::new(tasks),
        }
    }

    /// Waits until the log that existed at startup is applied. A restarted leader keeps its term, so openraft trusts
    /// the commit index on disk. That index is not synced and may be too low: entries after it may also have been
    /// acknowledged.
    async fn inherited_log_applied(&self) -> Result<(), StoreError> {
        let mut metrics = self.raft.metrics();
        let applied = metrics.wait_for(|now| self.has_applied_inherited_log(now));
        applied
            .await
            .map(drop)
            .map_err(|_stopped| self.errors.no_quorum())
    }

    fn has_applied_inherited_log(&self, metrics: &RaftMetrics<u64, Member>) -> bool {
        // Cap the index at the end of the log, because another leader may have truncated the log since startup.
        metrics.last_applied.map(|last| last.index) >= self.inherited.min(metrics.last_log_index)
    }

    /// Whether a read of the applied state is linearizable without asking the other nodes or waiting for the disk.
    fn may_read_under_lease(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        !self.stop.is_cancelled()
            && self.has_applied_inherited_log(&metrics)
            && self.lead.covers_reads(&metrics)
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forms a new group of these members. Call it on one of them; later calls do nothing.
    pub async fn form_group(&self, members: BTreeMap<NodeId, Member>) -> Result<(), OpenError> {
        let node = self.node;
        if !members.contains_key(&node) {
            return Err(OpenError::NotAMember { node });
        }
        if self.is_in_group().await? {
            return Ok(());
        }
        self.check_disk_identity(&members).await?;
        if !self.peer_disks.begin().await? {
            // A leader has contacted this node in the meantime, so it already belongs to a group.
            return Ok(());
        }
        match self.raft.initialize(numbered(&members)).await {
            // `NotAllowed` means that a leader has contacted this node in the meantime.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotInMembers(_))) => Err(OpenError::NotAMember { node }),
            Err(RaftError::Fatal(fatal)) => Err(OpenError::Start(fatal.to_string())),
        }
    }

    /// Fails if another member knows this node ID with a different disk. Call it on the first start, because the node
    /// alone cannot tell a first start from a start after data loss. Does nothing once the node is in a group.
    pub async fn check_disk_identity(&self, members: &BTreeMap<NodeId, Member>) -> Result<(), OpenError> {
        if self.is_in_group().await? {
            return Ok(());
        }
        let others = members.iter().filter(|(other, _)| **other != self.node);
        let asked = others.map(async |(other, member)| {
            let peer = Peer::new(other.get(), member, self.peer_disks.clone());
            peer.rejection_reason(self.timing.election_timeout).await
        });
        match join_all(asked).await.into_iter().flatten().next() {
            Some(reason) => Err(OpenError::Replaced { reason }),
            None => Ok(()),
        }
    }

    /// Seeds the empty data directory of a stopped node, so that a new group of these members starts from `state`. Call
    /// it only for the first member; the others replicate from it. The caller must first remove anything from `state`
    /// that does not belong to the new group.
    pub async fn restore(
        config: &RaftConfig,
        members: &BTreeMap<NodeId, Member>,
        state: ClusterState,
    ) -> Result<(), OpenError> {
        if !members.contains_key(&config.node) {
            return Err(OpenError::NotAMember { node: config.node });
        }
        // Only the first member may restore. If it started with an empty disk instead, it would form a separate group.
        if let Some(first) = members
            .keys()
            .next()
            .copied()
            .filter(|first| *first != config.node)
        {
            let node = config.node;
            return Err(OpenError::NotFirst { node, first });
        }

        let disk = Arc::new(open_disk(&config.dir).await?);
        let closed = disk.closed();
        let members = numbered(members);
        let begun = disk.run(move |disk| disk.bootstrap(members, &state)).await;
        drop(disk);
        closed.cancelled().await;

        if begun? {
            Ok(())
        } else {
            let dir = config.dir.clone();
            Err(OpenError::NotEmpty { dir })
        }
    }

    /// Opens a node that starts as a single-node group. Waits until it is the leader, unless other nodes have joined
    /// the group since. While the node is the only member, its addresses may change between starts.
    pub async fn open_single(config: RaftConfig) -> Result<Self, OpenError> {
        let member = config.member.clone();
        let members = BTreeMap::from([(config.node, member.clone())]);
        let timeout = config.timing.quorum;
        let began = Instant::now();
        let store = Self::open(config).await?;
        store.form_group(members).await?;

        let mut metrics = store.metrics();
        let is_settled = |metrics: &StoreMetrics| metrics.is_leader() || metrics.failure.is_some();
        // If the group has grown, the election depends on the other nodes, so do not wait for it.
        let is_alone = |store: &Self| store.members().iter().all(|member| member.node == store.node);
        while is_alone(&store) {
            let leads = tokio::time::timeout(POLL_INTERVAL, metrics.wait_for(is_settled)).await;
            if matches!(leads, Ok(Ok(_))) {
                break;
            }
            if began.elapsed() > timeout {
                return Err(OpenError::Start("it did not become the leader".to_owned()));
            }
        }

        if let Err(error) = members::update_sole_member(&store.raft, &store.errors, store.node, member).await
        {
            tracing::warn!(%error, "this node's new addresses were not recorded; other nodes will use the old ones");
        }
        Ok(store)
    }

    /// Whether this node already belongs to a group, according to its disk.
    pub async fn is_in_group(&self) -> Result<bool, OpenError> {
        let initialized = self.raft.is_initialized().await;
        initialized.map_err(|fatal| OpenError::Start(fatal.to_string()))
    }

    /// Returns the gRPC service to serve on the peer port.
    pub fn peer_service(&self) -> RaftPeersServer<PeerService> {
        PeerService::new(
            self.raft.clone(),
            self.election_timer.clone(),
            self.progress.clone(),
            self.promise.clone(),
            self.peer_disks.clone(),
            self.logins.clone(),
        )
    }

    async fn write(&self, change: Change, origin: Option<Origin>) -> Result<Outcome, StoreError> {
        let item = LogItem::new(change, origin, self.read_local(ClusterState::protocol));
        let bytes = proposals::json_bytes(&item);
        let work = Work::new(item, bytes)?;

        let mut errors = self.errors.clone();
        errors.timeout += work.extra_timeout();
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX);
        let room = self.room.clone().try_acquire_many_owned(kib);
        let room = room.map_err(|_| StoreError::Overloaded)?;
        // Take the token before checking whether proposals are accepted, so that a leadership transfer waits for this
        // proposal.
        let _proposing = self.proposing.token();
        let (to, answer) = oneshot::channel();
        let reply = Reply { to, room };
        self.enqueue(Proposal { work, reply })?;
        match tokio::time::timeout(errors.timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.stopped_error()),
            Err(_) => Err(errors.no_quorum()),
        }
    }

    fn enqueue(&self, proposal: Proposal) -> Result<(), StoreError> {
        if self.stop.is_cancelled() {
            return Err(self.errors.shut_down());
        }
        if self.proposing.is_closed() {
            let leader = self.metrics.borrow().leader.clone();
            return Err(StoreError::NotLeader {
                node: self.node,
                leader: leader.filter(|leader| leader.node != self.node),
            });
        }
        self.proposals.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => StoreError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => self.stopped_error(),
        })
    }

    /// The error for every call after the node has stopped.
    fn stopped_error(&self) -> StoreError {
        match &self.metrics.borrow().failure {
            Some(reason) => StoreError::Stopped {
                node: self.node,
                reason: reason.clone(),
            },
            None => self.errors.shut_down(),
        }
    }
}

#[async_trait]
impl ClusterStore for RaftStore {
    async fn propose(&self, change: Change) -> Result<Outcome, StoreError> {
        self.write(change, None).await
    }

    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, StoreError> {
        self.write(change, Some(origin)).await
    }

    async fn ensure_linearizable(&self) -> Result<(), StoreError> {
        let asked = async {
            while !self.may_read_under_lease() {
                match self.raft.ensure_linearizable().await {
                    Ok(_) => return self.inherited_log_applied().await,
                    // Wait and retry, because a follower that is restarting or busy may respond next time.
                    Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                        tokio::time::sleep(self.timing.heartbeat).await;
                    }
                    Err(error) => return Err(self.errors.read_error(error)),
                }
            }
            Ok(())
        };
        let answered = tokio::time::timeout(self.errors.timeout, asked).await;
        answered.unwrap_or_else(|_| Err(self.errors.no_quorum()))
    }

    fn with_state(&self, look: &mut dyn FnMut(&ClusterState)) {
        self.applied.look(look);
    }

    fn group_id(&self) -> Option<String> {
        self.peer_disks.known().group
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    fn metrics(&self) -> watch::Receiver<StoreMetrics> {
        self.metrics.clone()
    }

    fn leads_now(&self) -> bool {
        self.lead.is_certain(&self.raft.metrics().borrow())
    }

    fn check_replication(&self) -> Result<(), NotReplicating> {
        if self.metrics.borrow().is_leader() {
            return Ok(());
        }
        if !self.election_timer.is_reached_by_leader() {
            let rejection = self.peer_disks.own_mismatch();
            return Err(
                rejection.map_or(NotReplicating::NoLeader, |reason| NotReplicating::Rejecting {
                    reason,
                }),
            );
        }
        if !self.progress.keeps_up() {
            return Err(NotReplicating::Behind);
        }
        Ok(())
    }

    fn members(&self) -> Vec<GroupMember> {
        let mut members = members::list(&self.raft);
        for member in &mut members {
            member.is_silent = self.reachability.is_silent(member.node.get());
            member.protocol = self.reachability.protocol(member.node.get());
        }
        members
    }

    async fn add_member(&self, node: NodeId, member: Member) -> Result<(), StoreError> {
        let required = self.read_local(ClusterState::protocol);
        members::add(&self.raft, &self.peer_disks, &self.errors, node, member, required).await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), StoreError> {
        members::remove(&self.raft, &self.peer_disks, &self.errors, node).await
    }

    async fn hand_over(&self) {
        // Disable elections, because this node is about to stop listening and would otherwise depose the leader for
        // missed heartbeats.
        self.election_timer.disable();
        if !handover::is_possible(&self.raft) {
            return;
        }
        self.proposing.close();
        // The next leader may still commit the proposals that are pending after this timeout.
        let decided = tokio::time::timeout(self.timing.election_timeout, self.proposing.wait());
        if decided.await.is_err() {
            tracing::warn!(node = %self.node, undecided = self.proposing.len(), "transferring leadership while changes are still uncommitted");
        }
        handover::hand_over(
            &self.raft,
            &self.lead,
            &self.promise,
            &self.peer_disks,
            &self.timing,
        )
        .await;
    }

    async fn shutdown(&self) {
        self.stop.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(node = %self.node, %error, "the Raft task did not shut down cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.tasks());
        while let Some(joined) = tasks.join_next().await {
            if let Err(error) = joined {
                tracing::error!(node = %self.node, %error, "a task of the store panicked");
            }
        }
        // Wait for the disk to close, because openraft has tasks that cannot be joined, and they are the last to
        // release it.
        if tokio::time::timeout(CLOSE_TIMEOUT, self.closed.cancelled())
            .await
            .is_err()
        {
            tracing::warn!(node = %self.node, "the log is still open after the shutdown");
        }
    }
}

fn numbered(members: &BTreeMap<NodeId, Member>) -> BTreeMap<u64, Member> {
    members
        .iter()
        .map(|(id, member)| (id.get(), member.clone()))
        .collect()
}
