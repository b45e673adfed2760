//! Users: they create, edit, pause, restart and delete connectors, drain workers, and read back what they wrote.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use towpath_raft::{ClusterStore as _, Reads as _, StoreError};
use towpath_state::{ApplyError, Change, Expect, Outcome, Pin, RestartFilter, RestartScope};
use towpath_testkit::linearizable::{Action, Answer, History, Operation};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, TargetState, TaskNumber, UnitId, WorkerId,
};

use crate::agenda::{Actor, Agenda, Event, Millis};
use crate::group::NodeStore;

/// Connector classes, indexed by the connector's number so that a connector always has the same class.
pub(crate) const CLASSES: [&str; 3] = ["Source", "Sink", "Rare"];
/// The key whose value distinguishes one configuration from another.
const VALUE: &str = "value";

#[derive(Debug)]
struct Asked {
    connector: String,
    action: Action<String>,
    invoked: Millis,
}

#[derive(Debug)]
pub(crate) struct Users {
    connectors: usize,
    max_tasks: u32,
    /// Whether most sinks are autoscaled.
    autoscales: bool,
    count: u64,
    asked: BTreeMap<u64, Asked>,
    pub(crate) history: History<String>,
}

/// A user's request to a node.
#[derive(Debug)]
pub(crate) enum Request {
    Write(Change),
    Read(ConnectorName),
}

impl Users {
    pub(crate) fn new(rng: &mut StdRng, autoscales: bool) -> Self {
        Self {
            autoscales,
            connectors: rng.random_range(1..=5),
            max_tasks: if rng.random_bool(0.06) { 40 } else { 5 },
            count: 0,
            asked: BTreeMap::new(),
            history: History::new(),
        }
    }

    /// Generates the next user request and its number.
    pub(crate) fn act(&mut self, rng: &mut StdRng, workers: &[String], now: Millis) -> (u64, Request) {
        self.count += 1;
        let number = self.count;
        let connector = rng.random_range(0..self.connectors);
        let name = ConnectorName::new(format!("c{connector}")).expect("it is a name");

        let (request, action) = match rng.random_range(0..100) {
            0..30 => {
                let value = number.to_string();
                let action = if rng.random_bool(0.3) {
                    Action::Create(value)
                } else {
                    Action::Put(value)
                };
                (self.put(rng, name.clone(), connector, &action), Some(action))
            }
            30..38 => (Request::Write(Change::delete(name.clone())), Some(Action::Delete)),
            38..55 => (Request::Read(name.clone()), Some(Action::Read)),
            55..75 => (Request::Write(change(rng, name.clone())), None),
            75..78 => (Request::Write(pin(rng, &name, workers)), None),
            78..90 => (Request::Write(restart(rng, name.clone())), None),
            _ => {
                let worker = WorkerId::new(&workers[rng.random_range(0..workers.len())]);
                let draining = rng.random_bool(0.5);
                let command = Change::SetDraining {
                    worker,
                    draining,
                    process: None,
                };
                (Request::Write(command), None)
            }
        };

        if let Some(action) = action {
            let asked = Asked {
                connector: name.as_str().to_owned(),
                action,
                invoked: now,
            };
            self.asked.insert(number, asked);
        }
        (number, request)
    }

    fn put(
        &self,
        rng: &mut StdRng,
        name: ConnectorName,
        connector: usize,
        action: &Action<String>,
    ) -> Request {
        let class = CLASSES[connector % CLASSES.len()];
        let (Action::Create(value) | Action::Put(value)) = action else {
            return Request::Read(name);
        };

        let mut config = ConnectorConfig::new();
        config.insert("connector.class", class);
        config.insert("tasks.max", rng.random_range(0..=self.max_tasks).to_string());
        config.insert(VALUE, value);
        if self.autoscales && class == "Sink" && rng.random_bool(0.8) {
            config.insert("autoscale.min.tasks", "1");
            config.insert("autoscale.max.lag", "10");
            config.insert("autoscale.window.ms", "1000");
        }

        Request::Write(Change::PutConnector {
            name,
            config: Arc::new(config),
            kind: if class == "Sink" {
                ConnectorKind::Sink
            } else {
                ConnectorKind::Source
            },
            expect: match action {
                Action::Create(_) => Expect::MustNotExist,
                Action::Put(_) | Action::Update(_) | Action::Delete | Action::Read => Expect::Any,
            },
            initial_state: TargetState::Running,
            implementation: None,
            user_state: None,
            difference: None,
        })
    }

    pub(crate) fn answered(&mut self, number: u64, answer: &Result<Outcome, StoreError>, now: Millis) {
        let answer = match answer {
            Ok(Ok(_)) => Answer::Done,
            Ok(Err(ApplyError::AlreadyExists { .. } | ApplyError::ConnectorNotFound { .. })) => {
                Answer::Refused
            }
            Ok(Err(_)) | Err(StoreError::NotLeader { .. } | StoreError::Overloaded) => Answer::Failed,
            Err(_) => Answer::Unknown,
        };
        self.record(number, answer, now);
    }

    pub(crate) fn read(&mut self, number: u64, found: Option<String>, is_answer: bool, now: Millis) {
        let answer = if is_answer {
            Answer::Found(found)
        } else {
            Answer::Failed
        };
        self.record(number, answer, now);
    }

    fn record(&mut self, number: u64, answer: Answer<String>, now: Millis) {
        if let Some(asked) = self.asked.remove(&number) {
            let operation = Operation {
                action: asked.action,
                answer,
                invoked: asked.invoked,
                returned: now,
            };
            self.history.entry(asked.connector).or_default().push(operation);
        }
    }

    /// Records all in-flight requests as having an unknown outcome.
    pub(crate) fn give_up(&mut self, now: Millis) {
        let waiting: Vec<u64> = self.asked.keys().copied().collect();
        for number in waiting {
            self.record(number, Answer::Unknown, now);
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = ConnectorName> + use<> {
        (0..self.connectors).map(|number| ConnectorName::new(format!("c{number}")).expect("it is a name"))
    }

    /// Allocates a number for a request that does not come from a user.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Registers a read of this connector and returns its request number.
    pub(crate) fn ask_for(&mut self, name: &ConnectorName, now: Millis) -> u64 {
        self.count += 1;
        let asked = Asked {
            connector: name.as_str().to_owned(),
            action: Action::Read,
            invoked: now,
        };
        self.asked.insert(self.count, asked);
        self.count
    }
}

fn change(rng: &mut StdRng, name: ConnectorName) -> Change {
    let targets = [
        TargetState::Running,
        TargetState::Running,
        TargetState::Paused,
        TargetState::Stopped,
    ];
    Change::set_target(name, targets[rng.random_range(0..targets.len())])
}

fn pin(rng: &mut StdRng, name: &ConnectorName, workers: &[String]) -> Change {
    let pin = rng.random_bool(0.8).then(|| Pin {
        worker: WorkerId::new(&workers[rng.random_range(0..workers.len())]),
        reason: "a user pinned it".into(),
    });
    Change::SetPin {
        unit: UnitId::task(name, rng.random_range(0..3)),
        pin,
    }
}

fn restart(rng: &mut StdRng, name: ConnectorName) -> Change {
    Change::RestartUnits {
        name,
        scope: match rng.random_range(0..3) {
            0 => RestartScope::Connector,
            1 => RestartScope::ConnectorAndTasks,
            _ => RestartScope::Task(TaskNumber(rng.random_range(0..3))),
        },
        filter: if rng.random_bool(0.5) {
            RestartFilter::All
        } else {
            RestartFilter::OnlyFailed
        },
    }
}

/// Sends a request to a node from a new task.
pub(crate) fn ask(
    number: u64,
    request: Request,
    store: Arc<NodeStore>,
    agenda: Arc<Agenda>,
    tasks: &mut JoinSet<()>,
) {
    tasks.spawn(async move {
        let event = match request {
            Request::Write(command) => Event::Answered(number, store.propose(command).await),
            Request::Read(name) => {
                let value = |state: &towpath_state::ClusterState| {
                    let connector = state.connector(name.as_str())?;
                    connector.config.get(VALUE).map(str::to_owned)
                };
                match store.read(value).await {
                    Ok(found) => Event::ReadDone(number, found, true),
                    Err(_) => Event::ReadDone(number, None, false),
                }
            }
        };
        agenda.add(agenda.now(), Actor::User(number), event);
    });
}
