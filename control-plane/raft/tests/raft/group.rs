//! A test group of nodes connected over an in-memory network, and basic replication tests.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tempfile::TempDir;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Server};
use towpath_raft::{ClusterStore as _, Member, RaftConfig, RaftStore, Reads as _, StoreError};
use towpath_transport::Dialer;
use towpath_types::NodeId;

use crate::network::{Interface, Listener, Network};
use crate::support::{must_put, put, show_logs, value, wait_for_unlock, wait_until};

struct Node {
    config: RaftConfig,
    store: RaftStore,
    server: JoinSet<()>,
    /// The RPCs that fail.
    unknown: Arc<OnceLock<&'static [&'static str]>>,
}

impl Node {
    async fn start(config: RaftConfig, listener: Listener) -> Self {
        wait_for_unlock(&config.dir);
        let mut node = Self {
            store: RaftStore::open(config.clone()).await.unwrap(),
            config,
            server: JoinSet::new(),
            unknown: Arc::default(),
        };
        node.serve(listener);
        node
    }

    fn serve(&mut self, listener: Listener) {
        let unknown = self.unknown.clone();
        let forget = move |mut request: http::Request<tonic::body::Body>| {
            if unknown
                .get()
                .copied()
                .unwrap_or_default()
                .iter()
                .any(|message| request.uri().path().ends_with(message))
            {
                *request.uri_mut() = http::Uri::from_static("/towpath.v1.RaftPeers/Unheard");
            }
            request
        };
        let serving = Server::builder()
            .layer(tower::util::MapRequestLayer::new(forget))
            .add_service(self.store.peer_service())
            .serve_with_incoming(listener);
        self.server.spawn(async move { serving.await.unwrap() });
    }

    /// Stops both the server and the store, and returns the configuration for a restart.
    async fn kill(mut self) -> RaftConfig {
        self.server.shutdown().await;
        self.store.shutdown().await;
        self.config
    }
}

pub(crate) struct Group {
    nodes: BTreeMap<u64, Node>,
    pub(crate) network: Arc<Network>,
    _dirs: Vec<TempDir>,
}

impl Group {
    pub(crate) async fn of_three(adjust: impl Fn(&mut RaftConfig)) -> Self {
        Self::with_size(3, adjust).await
    }

    pub(crate) async fn with_size(count: u64, adjust: impl Fn(&mut RaftConfig)) -> Self {
        Self::with_failing_rpcs(count, adjust, |_| &[]).await
    }

    /// Starts a group. `unknown` gives the RPCs that fail on each node.
    pub(crate) async fn with_failing_rpcs(
        count: u64,
        adjust: impl Fn(&mut RaftConfig),
        unknown: impl Fn(u64) -> &'static [&'static str],
    ) -> Self {
        let mut group = Self::of_none();
        let mut members = BTreeMap::new();
        for id in 1..=count {
            let (mut config, listener) = group.prepare(id);
            members.insert(NodeId(id), config.member.clone());
            adjust(&mut config);
            let node = Node::start(config, listener).await;
            group.nodes.insert(id, node);
        }
        group.nodes[&1].store.form_group(&members, None).await.unwrap();
        (1..=count).for_each(|id| group.fail_rpcs(id, unknown(id)));
        group
    }

    pub(crate) fn of_none() -> Self {
        Self::on(Network::default())
    }

    pub(crate) fn on(network: Network) -> Self {
        show_logs();
        Self {
            nodes: BTreeMap::new(),
            network: Arc::new(network),
            _dirs: Vec::new(),
        }
    }

    /// Creates a node's configuration and listener without starting it.
    pub(crate) fn prepare(&mut self, id: u64) -> (RaftConfig, Listener) {
        let member = Member {
            peer_address: format!("node-{id}:7084"),
            api_address: format!("api-of-node-{id}"),
        };
        let listener = self.network.listen(&member.peer_address);
        let dir = TempDir::new().unwrap();
        let mut config = RaftConfig::new(NodeId(id), member, dir.path());
        config.dialer = Dialer::in_memory(Arc::new(Interface {
            network: self.network.clone(),
            address: config.member.peer_address.clone(),
        }));
        self._dirs.push(dir);
        (config, listener)
    }

    /// Starts a node that [`Self::prepare`] returned.
    pub(crate) async fn start(&mut self, (config, listener): (RaftConfig, Listener)) {
        let id = config.node.get();
        self.nodes.insert(id, Node::start(config, listener).await);
    }

    pub(crate) fn fail_rpcs(&self, id: u64, unknown: &'static [&'static str]) {
        self.nodes[&id].unknown.set(unknown).unwrap();
    }

    pub(crate) async fn connect(&self, id: u64) -> Channel {
        let RaftConfig { dialer, member, .. } = &self.nodes[&id].config;
        let endpoint = dialer.endpoint(&member.peer_address).unwrap();
        dialer.connect(&endpoint).await.unwrap()
    }

    pub(crate) fn store(&self, id: u64) -> &RaftStore {
        &self.nodes[&id].store
    }

    /// Waits until all running nodes agree on a leader, and returns its ID.
    pub(crate) async fn leader(&self) -> u64 {
        let mut found = None;
        wait_until("one leader", async || {
            let mut seen = self.nodes.values().map(|node| {
                let metrics = node.store.metrics().borrow().clone();
                metrics.leader.map(|leader| leader.node.get())
            });
            found = seen.next().flatten().filter(|id| self.nodes.contains_key(id));
            found.is_some() && seen.all(|other| other == found)
        })
        .await;
        found.unwrap()
    }

    /// Writes a connector, retrying during elections.
    pub(crate) async fn put(&self, name: &str, content: &str) {
        wait_until("a write", async || {
            let leader = self.leader().await;
            matches!(self.store(leader).propose(put(name, content)).await, Ok(Ok(_)))
        })
        .await;
    }

    pub(crate) async fn everywhere(&self, name: &str, expected: &str) {
        for node in self.nodes.values() {
            wait_until("replication", async || {
                value(&node.store, name).as_deref() == Some(expected)
            })
            .await;
        }
    }

    /// Starts a single-node group and waits until the node is the leader.
    pub(crate) async fn of_one() -> Self {
        let group = Self::with_size(1, |_| {}).await;
        group.leader().await;
        group
    }

    pub(crate) fn others(&self, than: u64) -> Vec<u64> {
        self.nodes.keys().copied().filter(|id| *id != than).collect()
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().kill().await;
    }

    /// Kills the node and returns its configuration for a restart.
    pub(crate) async fn take(&mut self, id: u64) -> RaftConfig {
        self.nodes.remove(&id).unwrap().kill().await
    }

    /// Stops the node's server. The node can still connect to the others.
    pub(crate) async fn deafen(&mut self, id: u64) {
        self.nodes.get_mut(&id).unwrap().server.shutdown().await;
    }

    /// Drops everything that the node sends or is sent from now on.
    pub(crate) fn cut_off(&self, id: u64) {
        self.network.cut_off(&self.nodes[&id].config.member.peer_address);
    }

    pub(crate) fn hear_again(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.serve(self.network.listen(&node.config.member.peer_address));
    }

    pub(crate) async fn restart(&mut self, config: RaftConfig) {
        let listener = self.network.listen(&config.member.peer_address);
        self.start((config, listener)).await;
    }

    pub(crate) async fn stop(self) {
        for (_, node) in self.nodes {
            node.kill().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn three_nodes_replicate_and_survive_the_loss_of_the_leader() {
    let mut group = Group::of_three(|_| {}).await;
    let first = group.leader().await;
    for number in 0..10 {
        must_put(group.store(first), &format!("c{number}"), "1").await;
    }
    group.everywhere("c9", "1").await;

    let dead = group.nodes.remove(&first).unwrap().kill().await;
    let second = group.leader().await;
    assert_ne!(second, first);
    group.put("c9", "2").await;
    assert_eq!(group.store(second).read(|state| state.list().len()).await, Ok(10));

    // The killed node restarts with its disk, becomes a follower and catches up.
    group.restart(dead).await;
    group.everywhere("c9", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn follower_rejects_writes_and_linearizable_reads_and_names_the_leader() {
    let group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    let follower = *group.nodes.keys().find(|id| **id != leader).unwrap();
    let error = group
        .store(follower)
        .propose(put("orders", "2"))
        .await
        .unwrap_err();
    let StoreError::NotLeader {
        leader: Some(named), ..
    } = &error
    else {
        panic!("{error}")
    };
    assert_eq!(
        (named.node, named.api_address.as_str()),
        (NodeId(leader), &*format!("api-of-node-{leader}"))
    );
    let read = group.store(follower).ensure_linearizable().await;
    assert!(matches!(read, Err(StoreError::NotLeader { .. })));
    group.everywhere("orders", "1").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requests_without_a_quorum_fail_instead_of_hanging() {
    let mut group = Group::of_three(|config| config.timing.quorum = Duration::from_secs(1)).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    let others: Vec<u64> = group.nodes.keys().copied().filter(|id| *id != leader).collect();
    let mut dead = Vec::new();
    for other in others {
        dead.push(group.nodes.remove(&other).unwrap().kill().await);
    }
    let store = group.store(leader);
    let write = store.propose(put("orders", "2")).await.unwrap_err();
    assert!(
        matches!(write, StoreError::NoQuorum { .. } | StoreError::NotLeader { .. }),
        "{write}"
    );
    let read = store.ensure_linearizable().await.unwrap_err();
    assert!(
        matches!(read, StoreError::NoQuorum { .. } | StoreError::NotLeader { .. }),
        "{read}"
    );
    assert_eq!(
        value(store, "orders").as_deref(),
        Some("1"),
        "what is not committed is not seen"
    );
    wait_until(
        "a leader that nobody hears to call itself one no more",
        async || {
            let metrics = store.metrics().borrow().clone();
            !metrics.is_leader() && metrics.leader.is_none()
        },
    )
    .await;
    for config in dead {
        group.restart(config).await;
    }
    group.put("orders", "3").await;
    group.everywhere("orders", "3").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_behind_the_purged_log_receives_a_snapshot() {
    let mut group = Group::of_three(|config| {
        config.log.snapshot_every = 20;
        config.log.keep = 2;
    })
    .await;
    let leader = group.leader().await;
    let lagging = *group.nodes.keys().find(|id| **id != leader).unwrap();
    let dead = group.nodes.remove(&lagging).unwrap().kill().await;
    // Large enough that the snapshot needs several chunks.
    let padding = "x".repeat(300_000);
    let mut number = 0;
    wait_until("the log is purged", async || {
        group
            .put(&format!("c{}", number % 8), &format!("{number}{padding}"))
            .await;
        number += 1;
        group.store(group.leader().await).metrics().borrow().purged_index > Some(30)
    })
    .await;
    group.put("last", "1").await;
    group.restart(dead).await;
    group.everywhere("last", "1").await;
    assert!(group.store(lagging).metrics().borrow().snapshot_index > Some(30));
    let states: Vec<_> = group
        .nodes
        .values()
        .map(|node| node.store.read_local(Clone::clone))
        .collect();
    assert!(states.windows(2).all(|pair| pair[0] == pair[1]));
    group.stop().await;
}
