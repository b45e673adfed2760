//! Tests with three in-process nodes: any node forwards requests to the leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use reqwest::StatusCode;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use towpath_raft::Member;
use towpath_server::{Config, ControlPlane, Group, RunError, Storage};
use towpath_testkit::{free_port, wait_until};
use towpath_types::NodeId;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::members_client::MembersClient;
use towpath_wire::v1::workers_client::WorkersClient;

use crate::cluster::{Answer, DEADLINE, LONG_LEASE, source_config};
use crate::worker::{ScriptedWorker, WorkerOptions};

/// Long enough that a busy machine causes no election. `towpath-raft` tests elections, on a paused clock.
const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// The index of the node that forms the group, and so leads it.
const LEADER: usize = 0;

struct Node {
    rest: SocketAddr,
    grpc: SocketAddr,
    task: JoinSet<Result<(), RunError>>,
    shutdown: CancellationToken,
}

struct Trio {
    nodes: Vec<Node>,
    _folder: TempDir,
}

impl Trio {
    async fn start() -> Self {
        Self::start_with(|member| member).await
    }

    /// Starts the nodes. `leader` can alter the leader's advertised addresses, so that they differ from its real ones.
    async fn start_with(leader: impl FnOnce(Member) -> Member) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ports: Vec<[u16; 2]> = (0..3).map(|_| [(); 2].map(|()| free_port().unwrap())).collect();
        let member = |[peer, grpc]: &[u16; 2]| Member {
            peer_address: format!("127.0.0.1:{peer}"),
            api_address: format!("127.0.0.1:{grpc}"),
        };
        let mut members: BTreeMap<NodeId, Member> = (1..).map(NodeId).zip(ports.iter().map(member)).collect();
        members.insert(NodeId(1), leader(member(&ports[LEADER])));
        let mut nodes = Vec::new();
        // The leader starts last, so that its first election succeeds.
        for (number, [peer, grpc]) in [1, 2, 3].into_iter().zip(ports).rev() {
            let config = Config {
                rest_address: "127.0.0.1:0".to_owned(),
                grpc_address: format!("127.0.0.1:{grpc}"),
                storage: Storage::Disk {
                    data_dir: folder.path().join(number.to_string()),
                    node: NodeId(number),
                    peer_address: format!("127.0.0.1:{peer}"),
                    advertised_host: None,
                    group: Group::Members(members.clone()),
                    restore: None,
                },
                lease: LONG_LEASE,
                election_timeout: LONG_ELECTION_TIMEOUT,
                ..Config::in_memory()
            };
            let shutdown = CancellationToken::new();
            let running = ControlPlane::start(config, shutdown.clone()).await.unwrap();
            let mut task = JoinSet::new();
            let (rest, grpc) = (running.rest_address, running.grpc_address);
            task.spawn(running.join());
            nodes.push(Node {
                rest,
                grpc,
                task,
                shutdown,
            });
        }
        nodes.reverse();
        let trio = Self {
            nodes,
            _folder: folder,
        };
        wait_until("the leader to lead", DEADLINE, || trio.is_led(LEADER))
            .await
            .unwrap();
        trio
    }

    async fn is_led(&self, node: usize) -> bool {
        let channel = Endpoint::from_shared(format!("http://{}", self.nodes[node].grpc)).unwrap();
        let mut members = MembersClient::new(channel.connect().await.unwrap());
        let Ok(listed) = members.list(v1::ListMembersRequest {}).await else {
            return false;
        };
        let leader = listed
            .into_inner()
            .members
            .into_iter()
            .find(|member| member.is_leader);
        leader.is_some_and(|leader| leader.node == 1)
    }

    async fn get(&self, node: usize, path: &str) -> Answer {
        let url = format!("http://{}{path}", self.nodes[node].rest);
        Answer::from_response(towpath_testkit::http::get(url).await.unwrap()).await
    }

    /// Sends a GET over a raw socket and returns the whole response, because HTTP clients reject very long paths.
    async fn get_by_hand(&self, node: usize, path: &str) -> String {
        let mut stream = TcpStream::connect(self.nodes[node].rest).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    async fn create(&self, node: usize, name: &str) -> Answer {
        let url = format!("http://{}/connectors", self.nodes[node].rest);
        let document = json!({ "name": name, "config": source_config() });
        let request = towpath_testkit::http::client().post(url).json(&document);
        Answer::from_response(request.send().await.unwrap()).await
    }

    async fn workers(&self, node: usize) -> Vec<(String, v1::WorkerState)> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.nodes[node].grpc)).unwrap();
        let mut workers = WorkersClient::new(endpoint.connect().await.unwrap());
        let listed = workers
            .list(v1::ListWorkersRequest {})
            .await
            .unwrap()
            .into_inner();
        let state = |worker: v1::Worker| (worker.name.clone(), worker.state());
        listed.workers.into_iter().map(state).collect()
    }

    /// Stops the leader last, so that it does not wait for a successor that is stopping too.
    async fn stop(self) {
        for mut node in self.nodes.into_iter().rev() {
            node.shutdown.cancel();
            node.task.join_next().await.unwrap().unwrap().unwrap();
        }
    }
}

/// Starts a server that accepts connections and closes them at once, as the port of a process that has just died may
/// do.
async fn hanging_up() -> (SocketAddr, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut task = JoinSet::new();
    task.spawn(async move {
        loop {
            drop(listener.accept().await.unwrap());
        }
    });
    (address, task)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_a_crashed_worker_as_silent() {
    let trio = Trio::start().await;
    let options = WorkerOptions::named("worker-1:8083");
    let worker = ScriptedWorker::start(trio.nodes[LEADER].grpc, options).await;
    for node in 0..3 {
        let live = ("worker-1:8083".to_owned(), v1::WorkerState::Live);
        wait_until("the worker to be live", DEADLINE, || async {
            trio.workers(node).await == [live.clone()]
        })
        .await
        .unwrap();
    }
    worker.crash();
    for node in 0..3 {
        let silent = ("worker-1:8083".to_owned(), v1::WorkerState::Silent);
        wait_until("the worker to be silent", DEADLINE, || async {
            trio.workers(node).await == [silent.clone()]
        })
        .await
        .unwrap();
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn event_names_the_caller_not_the_forwarding_node() {
    let trio = Trio::start().await;
    let options = WorkerOptions::named("worker-1:8083");
    let _worker = ScriptedWorker::start(trio.nodes[LEADER].grpc, options).await;
    let client = towpath_testkit::http::client_builder()
        .local_address(Some([127, 0, 0, 2].into()))
        .build()
        .unwrap();
    let url = format!("http://{}/connectors", trio.nodes[1].rest);
    let document = json!({ "name": "orders", "config": source_config() });
    let created = client
        .post(url)
        .json(&document)
        .header("towpath-caller", "10.0.0.1");
    assert_eq!(created.send().await.unwrap().status(), StatusCode::CREATED);
    for node in 0..3 {
        let events = trio.get(node, "/connectors/orders/events").await;
        assert_eq!(
            events.body["events"][0]["by"]["address"], "127.0.0.2",
            "{events:?}"
        );
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlong_path_returns_414_on_a_follower_but_not_on_the_leader() {
    let trio = Trio::start().await;
    let path = format!("/connectors/{}/config", "x".repeat(65_500));
    let refused = trio.get_by_hand(1, &path).await;
    assert!(refused.starts_with("HTTP/1.1 414 "), "{refused}");
    let why = "The path of the request cannot be forwarded to the leader of the control plane (uri too long): shorten \
        it, or send the request directly to the leader";
    assert!(refused.contains(why), "{refused}");
    let answered = trio.get_by_hand(LEADER, &path).await;
    assert!(answered.starts_with("HTTP/1.1 404 "), "{answered}");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_request_returns_503_if_the_leader_drops_the_connection() {
    let (address, _listening) = hanging_up().await;
    let trio = Trio::start_with(|member| Member {
        api_address: address.to_string(),
        ..member
    })
    .await;
    let lost = "The connection to the leader of the control plane was lost before it answered, so the change may or \
        may not have been applied: check the current state before you try again";
    // A read is retried until the forwarding timeout.
    let read = trio.get(1, "/connectors").await;
    read.assert_error(503, lost);
    // A write is not retried, because it may have been executed.
    let write = trio.create(1, "orders").await;
    assert_eq!(write.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(write.message(), lost);
    assert!(write.header("retry-after").is_some());
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_the_root_endpoint() {
    let trio = Trio::start().await;
    for node in 0..3 {
        for path in ["/", "/?pretty"] {
            let root = trio.get(node, path).await;
            assert_eq!(root.body["version"], "4.3.1", "{node} {path}: {root:?}");
            assert_eq!(
                root.body["kafka_cluster_id"], "",
                "a text, though no worker has said it"
            );
        }
    }
    trio.stop().await;
}

/// Relays connections to `target`. They all close when the future is dropped.
async fn relay(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let target = target.clone();
        connections.spawn(async move {
            let mut server = TcpStream::connect(target).await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_stream_ends_with_unavailable_if_the_leader_drops_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api_address = listener.local_addr().unwrap().to_string();
    let mut link = JoinSet::new();
    let trio = Trio::start_with(|member| {
        link.spawn(relay(listener, member.api_address.clone()));
        Member {
            api_address,
            ..member
        }
    })
    .await;
    let follower = Endpoint::from_shared(format!("http://{}", trio.nodes[1].grpc)).unwrap();
    let mut client = ConnectorsClient::new(follower.connect().await.unwrap());
    let mut events = client
        .watch(v1::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();

    link.shutdown().await;
    let ended = async {
        while events.message().await?.is_some() {}
        Ok::<(), tonic::Status>(())
    };
    let status = tokio::time::timeout(DEADLINE, ended).await.unwrap().unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    trio.stop().await;
}
