//! Finds the leader by asking all control plane nodes at once, so that a node that does not respond delays nothing.
//!
//! The worker asks a node by opening a session stream, which only the leader accepts. Nothing is sent on that stream,
//! so asking has no effect on an existing session.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use towpath_transport::Dialer;

use super::open::{self, Leader};
use super::{MAX_RECONNECT, MAX_RECONNECT_IN_LEASE, SessionError};

/// How long the leader may take to answer before the worker looks for its successor. Looking costs little and disturbs
/// nothing, and the worker must have registered with the successor before its lease expires.
const OVERDUE: Duration = Duration::from_millis(250);

type Attempt = BoxFuture<'static, (String, Result<Leader, SessionError>)>;

/// The gRPC addresses of the control plane's nodes: the configured ones, and those that followers have named.
pub(crate) struct Nodes {
    dialer: Dialer,
    addresses: Vec<String>,
}

/// The requests that nodes have not answered yet. Dropping the search closes their connections.
#[derive(Default)]
pub(super) struct Search {
    attempts: FuturesUnordered<Attempt>,
    asked: BTreeSet<String>,
    /// When the current round ends. `None` once the caller has seen it end.
    round_end: Option<Instant>,
}

impl Nodes {
    pub(crate) fn new(dialer: &Dialer, configured: &[String]) -> Self {
        let mut nodes = Self {
            dialer: dialer.clone(),
            addresses: Vec::new(),
        };
        for address in configured {
            nodes.add(address);
        }
        nodes
    }

    /// Adds an address, and returns whether it is new. The scheme is ignored, because the dialer decides on TLS.
    fn add(&mut self, address: &str) -> bool {
        let is_same = |known: &String| authority(known) == authority(address);
        let is_new = !self.addresses.iter().any(is_same);
        if is_new {
            self.addresses.push(address.to_owned());
        }
        is_new
    }

    /// Asks each node that has no request pending, and waits up to `period` for a leader. If none answers, returns the
    /// errors from that period. A slower node's answer counts in a later round. A cancelled round resumes with the next
    /// call.
    pub(super) async fn ask_all(
        &mut self,
        search: &mut Search,
        period: Duration,
    ) -> Result<Leader, Vec<SessionError>> {
        if search.round_end.is_none() {
            for address in &self.addresses {
                search.ask(&self.dialer, address, Duration::ZERO);
            }
        }
        let end = *search.round_end.get_or_insert_with(|| Instant::now() + period);

        let mut errors = Vec::new();
        while let Ok(answer) = timeout_at(end, search.next()).await {
            let error = match answer {
                Ok(leader) => return Ok(leader),
                Err(error) => error,
            };
            if let Some(named) = error.named_leader()
                && self.add(named)
            {
                search.ask(&self.dialer, named, Duration::ZERO);
            }
            errors.push(error);
        }

        search.round_end = None;
        Err(errors)
    }

    /// Once the leader of `term` has left a message unanswered for too long, waits until a node leads in a later term.
    /// An address cannot identify a new leader: a node can have several addresses, and a load balancer's address can
    /// stand for several nodes.
    ///
    /// Never returns if nothing is unanswered, or the leader has named no term. Cancel safe.
    pub(super) async fn successor(
        &mut self,
        search: &mut Search,
        term: Option<u64>,
        unanswered_since: Option<Instant>,
    ) -> Leader {
        let Some(since) = unanswered_since.filter(|_| term.is_some()) else {
            *search = Search::default();
            return std::future::pending().await;
        };
        sleep_until(since + OVERDUE).await;

        loop {
            match self.ask_all(search, MAX_RECONNECT_IN_LEASE).await {
                Ok(leader) if leader.term > term => return leader,
                // The current leader is only slow, so wait the maximum delay before asking it again, to add little to
                // its load.
                Ok(leader) => search.ask(&self.dialer, &leader.endpoint, MAX_RECONNECT),
                Err(_) => {}
            }
        }
    }
}

impl Search {
    fn ask(&mut self, dialer: &Dialer, address: &str, delay: Duration) {
        if !self.asked.insert(address.to_owned()) {
            return;
        }

        let dialer = dialer.clone();
        let address = address.to_owned();
        self.attempts.push(Box::pin(async move {
            sleep(delay).await;
            let answer = open::open(&dialer, &address).await;
            (address, answer)
        }));
    }

    /// Waits for the next answer, forever if no node is being asked. Cancel safe.
    async fn next(&mut self) -> Result<Leader, SessionError> {
        let Some((address, answer)) = self.attempts.next().await else {
            return std::future::pending().await;
        };
        self.asked.remove(&address);
        answer
    }
}

fn authority(address: &str) -> &str {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    rest.trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::stream::{Pending, pending};
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic::{Request, Response, Status, Streaming};
    use towpath_wire::v1;
    use towpath_wire::v1::worker_sessions_server::{WorkerSessions, WorkerSessionsServer};

    use super::*;

    enum Node {
        Follower {
            leader: String,
        },
        /// A leader whose term grows with each question.
        Leader {
            term: AtomicU64,
        },
    }

    #[tonic::async_trait]
    impl WorkerSessions for Node {
        type OpenStream = Pending<Result<v1::ControlMessage, Status>>;

        async fn open(
            &self,
            _request: Request<Streaming<v1::WorkerMessage>>,
        ) -> Result<Response<Self::OpenStream>, Status> {
            match self {
                Self::Follower { leader } => {
                    let mut status = Status::unavailable("not the leader");
                    status
                        .metadata_mut()
                        .insert("towpath-leader", leader.parse().unwrap());
                    Err(status)
                }
                Self::Leader { term } => {
                    let term = term.fetch_add(1, Ordering::Relaxed);
                    let mut response = Response::new(pending());
                    response.metadata_mut().insert("towpath-term", term.into());
                    Ok(response)
                }
            }
        }
    }

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    async fn serve(node: Node, servers: &mut JoinSet<()>) -> String {
        let (listener, address) = listen().await;
        let server = Server::builder().add_service(WorkerSessionsServer::new(node));
        servers.spawn(async {
            server
                .serve_with_incoming(TcpListenerStream::new(listener))
                .await
                .unwrap();
        });
        address
    }

    #[tokio::test]
    async fn successor_is_a_leader_of_a_later_term_that_a_follower_names_despite_a_silent_node() {
        let mut servers = JoinSet::new();
        let (_never_accepts, silent) = listen().await;
        let term = AtomicU64::new(7);
        let leader = serve(Node::Leader { term }, &mut servers).await;
        let follower = serve(
            Node::Follower {
                leader: leader.clone(),
            },
            &mut servers,
        )
        .await;
        let mut nodes = Nodes::new(&Dialer::default(), &[silent, follower]);

        let mut search = Search::default();
        let found = nodes.successor(&mut search, Some(7), Some(Instant::now())).await;

        assert_eq!((found.endpoint, found.term), (leader, Some(8)));
    }

    #[test]
    fn node_is_listed_once_with_or_without_a_scheme() {
        let configured = ["a:7083", "http://b:7083/", "http://a:7083"].map(str::to_owned);
        let mut nodes = Nodes::new(&Dialer::default(), &configured);

        let added = ["a:7083", "b:7083", "c:7083", "c:7083"].map(|named| nodes.add(named));

        assert_eq!(added, [false, false, true, false]);
        assert_eq!(nodes.addresses, ["a:7083", "http://b:7083/", "c:7083"]);
    }
}
