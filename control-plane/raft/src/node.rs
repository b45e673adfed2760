//! A Raft node: implements [`ClusterStore`] with openraft, the local disk and the peer network.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use openraft::RaftMetrics;
use openraft::error::{CheckIsLeaderError, RaftError};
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
use crate::forming::Survey;
use crate::joining::{Contacts, JoinSupport, Joining};
use crate::lead::{LeaderLease, Renewal};
use crate::log_store::LogStore;
use crate::logins::GroupLogins;
use crate::machine::{Applied, Machine};
use crate::members::Members;
use crate::network::Network;
use crate::opening::{OpenError, check_node_id, open_disk};
use crate::peer_disks::PeerDisks;
use crate::promise::Promise;
use crate::proposals::{self, MAX_PENDING, MAX_PENDING_KIB, Proposal, Reply, Work};
use crate::pruning::Pruning;
use crate::reachability::Reachability;
use crate::replication::NotReplicating;
use crate::service::PeerService;
use crate::standing::Standing;
use crate::summary::{publish, summary};
use crate::types::{Member, Raft};
use crate::{
    ClusterStore, GroupMember, RaftConfig, Reads as _, StoreError, StoreMetrics, Timing, departure, handover,
    members, polling, purging, trimming,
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
    standing: Arc<Standing>,
    members: Arc<Members>,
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
    /// [`Self::join`], or for a leader to add it.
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

        let inherited = log_state.last_log_id.map(|last| last.index);
        check_node_id(&disk, node, inherited.is_some()).await?;

        let raft = Raft::new(node.get(), settings, network, log, machine).await;
        let raft = raft.map_err(|fatal| OpenError::Start(fatal.to_string()))?;
        // Wait for openraft's task to run, because the metrics show no membership and no log until then.
        let started = raft.is_initialized().await;
        started.map_err(|fatal| OpenError::Start(fatal.to_string()))?;
        let promise = Promise::new(raft.clone(), node.get(), vote, config.timing.election_timeout);
        let store = Self::start(&config, Arc::new(promise), peer_disks, applied, inherited, closed);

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

        let pruning = Pruning {
            raft: store.raft.clone(),
            metrics: store.metrics.clone(),
            members: store.members.clone(),
            peer_disks: store.peer_disks.clone(),
            reachability: store.reachability.clone(),
            standing: store.standing.clone(),
        };
        store.tasks().spawn(pruning.run(store.stop.clone()));
        Ok(store)
    }

    fn start(
        config: &RaftConfig,
        promise: Arc<Promise>,
        peer_disks: Arc<PeerDisks>,
        applied: Arc<Applied>,
        inherited: Option<u64>,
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
        let members = Members::new(raft.clone(), peer_disks.clone(), errors.clone());
        let standing = Standing::new(
            raft.clone(),
            metrics.clone(),
            election_timer.clone(),
            peer_disks.clone(),
            config.timing.election_timeout,
            inherited.is_some(),
        );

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
            inherited,
            applied,
            proposals,
            room: Arc::new(Semaphore::new(MAX_PENDING_KIB)),
            proposing: TaskTracker::new(),
            election_timer,
            standing: Arc::new(standing),
            members: Arc::new(members),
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

    /// Whether this node has no log, because it has never been in a group or has lost its disk.
    pub fn is_empty(&self) -> bool {
        self.standing.is_empty()
    }

    /// Keeps this node a member: it joins its group whenever it must, or forms it. Drop the future to stop.
    pub async fn join(&self, contacts: &Contacts, support: &dyn JoinSupport) -> Infallible {
        let joining = Joining {
            raft: &self.raft,
            peer_disks: &self.peer_disks,
            standing: &self.standing,
            support,
            election_timeout: self.timing.election_timeout,
            started_at: Instant::now(),
        };
        joining.run(contacts).await
    }

    /// Sets the nodes that a supervisor runs. A listed node joins again after a removal, the leader removes the others
    /// once they stop, and [`ClusterStore::wait_until_spare`] takes effect.
    pub fn set_member_list(&self, members: BTreeMap<NodeId, Member>) {
        self.standing.set_listed(members);
    }

    /// Forms a new group of these members, which must all be running and empty. It starts from `state`, if there is
    /// one. Does nothing if this node has a log.
    pub async fn form_group(
        &self,
        members: &BTreeMap<NodeId, Member>,
        state: Option<ClusterState>,
    ) -> Result<(), OpenError> {
        if !self.is_empty() {
            return Ok(());
        }
        let survey = Survey::take(members, &self.peer_disks).await;
        survey.form(&self.raft, &self.peer_disks, members, state).await
    }

    /// Opens a node that starts as an empty single-node group. See [`Self::start_alone`].
    pub async fn open_single(config: RaftConfig) -> Result<Self, OpenError> {
        let member = config.member.clone();
        let store = Self::open(config).await?;
        store.start_alone(member, None).await?;
        Ok(store)
    }

    /// Forms a single-node group, unless this node has a log. Waits until it is the leader, unless other nodes have
    /// joined the group since. While the node is the only member, its addresses may change between starts.
    pub async fn start_alone(&self, member: Member, state: Option<ClusterState>) -> Result<(), OpenError> {
        let began = Instant::now();
        self.form_group(&[(self.node, member.clone())].into(), state)
            .await?;

        let mut metrics = self.metrics();
        let is_settled = |metrics: &StoreMetrics| metrics.is_leader() || metrics.failure.is_some();
        // If the group has grown, the election depends on the other nodes, so do not wait for it.
        while self.members().iter().all(|member| member.node == self.node) {
            let leads = tokio::time::timeout(POLL_INTERVAL, metrics.wait_for(is_settled)).await;
            if matches!(leads, Ok(Ok(_))) {
                break;
            }
            if began.elapsed() > self.timing.quorum {
                return Err(OpenError::Start("it did not become the leader".to_owned()));
            }
        }

        if let Err(error) = self.members.update_sole_member(self.node, member).await {
            tracing::warn!(%error, "this node's new addresses were not recorded; other nodes will use the old ones");
        }
        Ok(())
    }

    /// Returns the gRPC service to serve on the peer port.
    pub fn peer_service(&self) -> RaftPeersServer<PeerService> {
        PeerService::new(
            self.raft.clone(),
            self.election_timer.clone(),
            self.standing.clone(),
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
        self.standing.check_replication()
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
        self.ensure_linearizable().await?;
        let required = self.read_local(ClusterState::protocol);
        self.members.add(node, member, required).await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), StoreError> {
        self.ensure_linearizable().await?;
        self.members.remove(node).await
    }

    async fn wait_until_spare(&self) {
        if self.standing.listed().is_some() {
            let election_timeout = self.timing.election_timeout;
            departure::wait_until_spare(&self.raft, &self.peer_disks, &self.standing, election_timeout).await;
        }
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
