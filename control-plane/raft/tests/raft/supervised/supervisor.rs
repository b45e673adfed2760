//! Runs nodes as Kubernetes does: each has a volume that outlives its process, and its own copy of the member list.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Server;
use towpath_raft::{ClusterStore as _, Contacts, JoinSupport, Member, RaftConfig, RaftStore, StoreError};
use towpath_state::ClusterState;
use towpath_transport::Dialer;
use towpath_types::NodeId;

use crate::network::{Interface, Network};
use crate::support::{put, show_logs, wait_for_unlock, wait_until};

fn address(id: u64) -> String {
    format!("node-{id}:7084")
}

fn list(size: u64) -> BTreeMap<NodeId, Member> {
    let member = |id: u64| Member {
        peer_address: address(id),
        api_address: id.to_string(),
    };
    (1..=size).map(|id| (NodeId(id), member(id))).collect()
}

/// The running nodes, as a client reaches them.
#[derive(Clone, Default)]
pub(super) struct Stores(Arc<Mutex<BTreeMap<u64, Arc<RaftStore>>>>);

impl Stores {
    pub(super) fn get(&self, id: u64) -> Option<Arc<RaftStore>> {
        self.0.lock().unwrap().get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<RaftStore>> {
        self.0.lock().unwrap().values().cloned().collect()
    }

    pub(super) fn leader(&self) -> Option<Arc<RaftStore>> {
        self.all()
            .into_iter()
            .find(|store| store.metrics().borrow().is_leader())
    }
}

/// Stands in for the server's gRPC API, which forwards a request to the leader.
struct Api {
    node: u64,
    stores: Stores,
    network: Arc<Network>,
}

impl Api {
    async fn add_at(&self, id: u64) -> Result<(), StoreError> {
        let is_cut_off = [self.node, id]
            .iter()
            .any(|id| self.network.is_cut_off(&address(*id)));
        let store = self.stores.get(id).filter(|_| !is_cut_off);
        let store = store.ok_or(StoreError::NoQuorum { waited_ms: 0 })?;
        let node = NodeId(self.node);
        store.add_member(node, list(self.node)[&node].clone()).await
    }
}

#[async_trait]
impl JoinSupport for Api {
    async fn request_membership(&self, via: &str) -> Result<(), String> {
        let added = match self.add_at(via.parse().unwrap()).await {
            Err(StoreError::NotLeader {
                leader: Some(leader), ..
            }) => self.add_at(leader.node.get()).await,
            added => added,
        };
        added.map_err(|error| error.to_string())
    }

    async fn initial_state(&self) -> Result<Option<ClusterState>, String> {
        Ok(None)
    }
}

struct Process {
    tasks: JoinSet<()>,
    /// After SIGTERM, a task that ends when the process would exit.
    stopping: JoinSet<()>,
}

pub(super) struct Supervisor {
    /// Whether nodes have `--members-file`, rather than only `--initial-members`.
    is_managed: bool,
    pub(super) size: u64,
    pub(super) stores: Stores,
    network: Arc<Network>,
    processes: BTreeMap<u64, Process>,
    volumes: BTreeMap<u64, TempDir>,
}

impl Supervisor {
    pub(super) async fn of(size: u64, is_managed: bool) -> Self {
        show_logs();
        let mut supervisor = Self {
            is_managed,
            size,
            stores: Stores::default(),
            network: Arc::default(),
            processes: BTreeMap::new(),
            volumes: BTreeMap::new(),
        };
        supervisor.start_missing().await;
        supervisor.settle().await;
        supervisor
    }

    pub(super) async fn start(&mut self, id: u64) {
        if self.processes.contains_key(&id) || id > self.size {
            return;
        }
        let members = list(self.size);
        let volume = self.volumes.entry(id).or_insert_with(|| TempDir::new().unwrap());
        wait_for_unlock(volume.path());

        let mut config = RaftConfig::new(NodeId(id), members[&NodeId(id)].clone(), volume.path());
        config.log.snapshot_every = 60;
        config.log.keep = 5;
        config.dialer = Dialer::in_memory(Arc::new(Interface {
            network: self.network.clone(),
            address: address(id),
        }));
        let store = Arc::new(RaftStore::open(config).await.unwrap());
        if self.is_managed {
            store.set_member_list(members.clone());
        }
        self.stores.0.lock().unwrap().insert(id, store.clone());

        let server = Server::builder().add_service(store.peer_service());
        let serving = server.serve_with_incoming(self.network.listen(&address(id)));
        let api = Api {
            node: id,
            stores: self.stores.clone(),
            network: self.network.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { serving.await.unwrap() });
        tasks.spawn(async move { match store.join(&Contacts::Members(members), &api).await {} });

        let stopping = JoinSet::new();
        self.processes.insert(id, Process { tasks, stopping });
    }

    pub(super) async fn start_missing(&mut self) {
        for id in 1..=self.size {
            self.start(id).await;
        }
    }

    pub(super) async fn kill(&mut self, id: u64) {
        let Some(mut process) = self.processes.remove(&id) else {
            return;
        };
        let store = self.stores.0.lock().unwrap().remove(&id).unwrap();
        assert_eq!(store.metrics().borrow().failure, None, "node {id}");

        process.stopping.shutdown().await;
        process.tasks.shutdown().await;
        store.shutdown().await;
    }

    /// Kills the node, and returns its volume. The next start gets an empty one.
    pub(super) async fn detach_volume(&mut self, id: u64) -> Option<TempDir> {
        self.kill(id).await;
        self.volumes.remove(&id)
    }

    pub(super) async fn attach_volume(&mut self, id: u64, volume: TempDir) {
        self.kill(id).await;
        self.volumes.insert(id, volume);
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&mut self, id: u64) {
        let Some(process) = self
            .processes
            .get_mut(&id)
            .filter(|process| process.stopping.is_empty())
        else {
            return;
        };
        let store = self.stores.get(id).unwrap();
        process.stopping.spawn(async move {
            store.wait_until_spare().await;
            store.hand_over().await;
        });
    }

    /// Changes the number of nodes. The running ones keep their list until [`Self::refresh_list`].
    pub(super) async fn scale(&mut self, size: u64) {
        for id in size + 1..=self.size {
            self.terminate(id);
        }
        self.size = size;
        self.start_missing().await;
    }

    /// Updates a node's list, unless it is stopping.
    pub(super) fn refresh_list(&self, id: u64) {
        if self
            .processes
            .get(&id)
            .is_some_and(|process| process.stopping.is_empty())
        {
            self.stores.get(id).unwrap().set_member_list(list(self.size));
        }
    }

    /// Makes a node that has just started unreachable. It still reaches the others.
    pub(super) fn hide(&self, id: u64) {
        self.network.misdirect(&address(id), &address(1));
    }

    pub(super) fn cut_off(&self, id: u64) {
        self.network.cut_off(&address(id));
    }

    pub(super) fn reconnect(&self, id: u64) {
        if self.network.is_cut_off(&address(id)) {
            self.network.move_away(&address(id));
        }
    }

    /// Lets time pass, and ends the processes that have finished stopping.
    pub(super) async fn wait(&mut self, duration: Duration) {
        const STEP: Duration = Duration::from_millis(20);
        let end = Instant::now() + duration;
        while Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + STEP)).await;

            let has_stopped =
                |process: &mut Process| process.stopping.try_join_next().map(Result::unwrap).is_some();
            let stopped = self
                .processes
                .iter_mut()
                .filter_map(|(id, process)| has_stopped(process).then_some(*id));
            for id in stopped.collect::<Vec<_>>() {
                self.kill(id).await;
            }
        }
    }

    pub(super) fn running(&self) -> Vec<u64> {
        self.processes.keys().copied().collect()
    }

    /// Whether exactly the listed nodes run, and each is ready and knows them as the voters.
    pub(super) fn is_settled(&self) -> bool {
        let expected: Vec<_> = (1..=self.size).map(|id| (id, true)).collect();
        let is_member = |store: &Arc<RaftStore>| {
            let members = store
                .members()
                .into_iter()
                .map(|member| (member.node.get(), member.has_vote));
            store.check_replication().is_ok() && members.eq(expected.iter().copied())
        };
        self.running().into_iter().eq(1..=self.size)
            && self.processes.values().all(|process| process.stopping.is_empty())
            && self.stores.all().iter().all(is_member)
    }

    /// Restarts every node that ends, until the group is settled.
    pub(super) async fn settle(&mut self) {
        for _ in 0..1_200 {
            self.wait(Duration::from_millis(100)).await;
            self.start_missing().await;
            if self.is_settled() {
                return;
            }
        }

        let describe = |store: Arc<RaftStore>| {
            format!(
                "{store:?}\n{:?}\n{:?}",
                store.check_replication(),
                store.members()
            )
        };
        let nodes: Vec<_> = self.stores.all().into_iter().map(describe).collect();
        panic!(
            "the group of {} is not settled:\n{}",
            self.size,
            nodes.join("\n\n")
        );
    }

    /// Writes a connector, retrying during elections.
    pub(super) async fn put(&self, name: &str, value: &str) {
        wait_until("a write", async || match self.stores.leader() {
            Some(leader) => leader.propose(put(name, value)).await.is_ok(),
            None => false,
        })
        .await;
    }

    pub(super) async fn stop(mut self) {
        for id in self.running() {
            self.kill(id).await;
        }
    }
}
