//! API clients that concurrently read and write through any node, and record their requests and responses.

mod grpc;
mod rest;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_testkit::linearizable::{Action, Answer, History, Operation};

use crate::journal::Journal;
use crate::plan::NODES;
pub use grpc::Grpc;
pub use rest::{NodeStatus, Rest};

/// The number of REST clients, and also of gRPC clients.
const USERS: u64 = 2;
/// The number of connectors that are created, changed and deleted.
const CONTESTED: u64 = 3;
/// The number of connectors that exist for the whole run. Only their target state changes.
const STEADY: u64 = 2;
/// The pause between a client's requests.
const PAUSE_MS: std::ops::Range<u64> = 100..700;
/// The request timeout, after which the outcome counts as unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// The key whose value distinguishes one configuration from another.
pub const VALUE: &str = "value";
const TARGETS: [&str; 3] = ["RUNNING", "PAUSED", "STOPPED"];

#[derive(Debug, Clone)]
pub struct Request {
    pub connector: String,
    pub change: Change,
}

#[derive(Debug, Clone)]
pub enum Change {
    Create(String),
    Put(String),
    Patch(String),
    Delete,
    Read,
    /// RUNNING, PAUSED or STOPPED.
    SetTarget(&'static str),
    ReadTarget,
}

/// The outcome of a request. `Err` is a response that no injected fault can explain.
pub type RequestResult = Result<Answer<String>, String>;

/// REST and gRPC clients for the nodes of a run.
#[derive(Debug, Clone)]
pub struct Api {
    pub rest: Vec<Rest>,
    pub grpc: Vec<Grpc>,
    /// The configuration of the contested connectors, apart from [`VALUE`].
    pub template: Vec<(String, String)>,
}

impl Api {
    /// Adds an entry to the log through this node, by changing a connector that is not part of the history.
    pub(crate) async fn write_probe(&self, node: usize) -> Result<(), String> {
        let request = Request {
            connector: "probe".to_owned(),
            change: Change::Put(rand::random::<u64>().to_string()),
        };
        let asked = self.rest[node].ask(&request, &self.template);
        match tokio::time::timeout(REQUEST_TIMEOUT, asked).await {
            Ok(Ok(Answer::Done)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }
}

#[derive(Debug, Default)]
struct Recorded {
    history: History<String>,
    wrong: Vec<String>,
}

/// The clients and the history of their requests and responses. The history key for a target state is the connector's
/// name followed by `/target`.
#[derive(Debug)]
pub struct Users {
    api: Api,
    journal: Arc<Journal>,
    /// A std mutex: never held across an await.
    results: Mutex<Recorded>,
}

impl Users {
    pub fn new(api: Api, journal: Arc<Journal>) -> Self {
        Self {
            api,
            journal,
            results: Mutex::default(),
        }
    }

    pub fn api(&self) -> &Api {
        &self.api
    }

    /// The connectors whose target state changes. The caller must create them first.
    pub fn steady() -> impl Iterator<Item = String> {
        (0..STEADY).map(|number| format!("steady-{number}"))
    }

    /// Records in the history that the steady connectors exist with the target state RUNNING.
    pub(crate) fn steady_were_created(&self) {
        let mut all = self.kept();
        for name in Self::steady() {
            let created = Operation {
                action: Action::Put(TARGETS[0].to_owned()),
                answer: Answer::Done,
                invoked: 0,
                returned: self.now_us(),
            };
            all.history
                .entry(format!("{name}/target"))
                .or_default()
                .push(created);
        }
    }

    fn contested() -> impl Iterator<Item = String> {
        (0..CONTESTED).map(|number| format!("contested-{number}"))
    }

    /// Starts the clients, which run until `stop` is cancelled.
    pub fn begin(self: &Arc<Self>, seed: u64, stop: &CancellationToken) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for user in 0..2 * USERS {
            let mut rng = StdRng::seed_from_u64(seed ^ (user + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let users = Arc::clone(self);
            let stop = stop.clone();
            tasks.spawn(async move {
                let mut count = 0;
                while !stop.is_cancelled() {
                    count += 1;
                    let request = draw(&mut rng, &format!("{user}.{count}"));
                    let node = rng.random_range(0..NODES);
                    users.ask(node, user < USERS, request).await;
                    let pause = Duration::from_millis(rng.random_range(PAUSE_MS));
                    tokio::select! { () = tokio::time::sleep(pause) => {}, () = stop.cancelled() => {} }
                }
            });
        }

        tasks
    }

    /// Reads every connector through each node. Called once all faults have ended.
    pub async fn read_all(&self) {
        for node in 0..NODES {
            for connector in Self::contested() {
                let change = Change::Read;
                self.ask(node, true, Request { connector, change }).await;
            }
            for connector in Self::steady() {
                let change = Change::ReadTarget;
                self.ask(node, false, Request { connector, change }).await;
            }
        }
    }

    /// Returns the history, and the responses that no injected fault can explain.
    pub fn results(&self) -> (History<String>, Vec<String>) {
        let results = self.kept();
        (results.history.clone(), results.wrong.clone())
    }

    async fn ask(&self, node: usize, by_rest: bool, request: Request) {
        let invoked = self.now_us();
        let asked = async {
            // Only the gRPC API exposes target states.
            if by_rest && !matches!(request.change, Change::ReadTarget) {
                self.api.rest[node].ask(&request, &self.api.template).await
            } else {
                self.api.grpc[node].ask(&request, &self.api.template).await
            }
        };
        let result = tokio::time::timeout(REQUEST_TIMEOUT, asked)
            .await
            .unwrap_or(Ok(Answer::Unknown));

        let face = if by_rest { "REST" } else { "gRPC" };
        self.journal
            .note(&format!("node-{} by {face}: {request:?}: {result:?}", node + 1));

        let mut all = self.kept();
        match result {
            Ok(answer) => {
                let operation = Operation {
                    action: request.change.action(),
                    answer,
                    invoked,
                    returned: self.now_us(),
                };
                all.history.entry(request.key()).or_default().push(operation);
            }
            Err(wrong) => all.wrong.push(format!("{request:?} was answered: {wrong}")),
        }
    }

    fn kept(&self) -> MutexGuard<'_, Recorded> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.journal.now().as_micros()).unwrap_or(u64::MAX)
    }
}

impl Request {
    fn key(&self) -> String {
        match self.change {
            Change::SetTarget(_) | Change::ReadTarget => format!("{}/target", self.connector),
            Change::Create(_) | Change::Put(_) | Change::Patch(_) | Change::Delete | Change::Read => {
                self.connector.clone()
            }
        }
    }
}

impl Change {
    fn action(&self) -> Action<String> {
        match self {
            Self::Create(value) => Action::Create(value.clone()),
            Self::Put(value) => Action::Put(value.clone()),
            Self::Patch(value) => Action::Update(value.clone()),
            Self::Delete => Action::Delete,
            Self::Read | Self::ReadTarget => Action::Read,
            Self::SetTarget(target) => Action::Put((*target).to_owned()),
        }
    }
}

/// Draws a random request. Except for target states, no two requests in a run write the same value.
fn draw(rng: &mut StdRng, value: &str) -> Request {
    let value = value.to_owned();
    let contested = format!("contested-{}", rng.random_range(0..CONTESTED));
    let steady = format!("steady-{}", rng.random_range(0..STEADY));
    let (connector, change) = match rng.random_range(0..100) {
        0..12 => (contested, Change::Create(value)),
        12..24 => (contested, Change::Put(value)),
        24..38 => (contested, Change::Patch(value)),
        38..46 => (contested, Change::Delete),
        46..72 => (contested, Change::Read),
        72..86 => {
            let target = TARGETS.choose(rng).expect("there are some");
            (steady, Change::SetTarget(target))
        }
        _ => (steady, Change::ReadTarget),
    };
    Request { connector, change }
}

/// Whether the error message guarantees that nothing was changed.
fn had_no_effect(message: &str) -> bool {
    let promises = ["is not the leader", "No worker is connected", "is gone or busy"];
    promises.iter().any(|promise| message.contains(promise))
}

/// Builds a complete configuration from the template.
fn configuration(template: &[(String, String)], value: &str) -> BTreeMap<String, String> {
    let value = (VALUE.to_owned(), value.to_owned());
    template.iter().cloned().chain([value]).collect()
}
