//! A simulated worker. It holds a session, accepts every assignment, reports its units as running, and commits offsets
//! on request. One Tokio task handles control plane messages and another sends heartbeats; both stop when the worker is
//! dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use towpath_types::Protocol;
use towpath_wire::assignment::Assignment;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as Inbound;
use towpath_wire::v1::worker_message::Message as Outbound;
use towpath_wire::v1::worker_sessions_client::WorkerSessionsClient;

use crate::Outcome;

/// The plugin that these workers claim to have.
pub(crate) const CLASS: &str = "org.example.Simulated";
const VERSION: &str = "1.0";
const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;
const MAX_UNSENT: usize = 1_024;

pub(crate) struct Worker {
    sender: mpsc::Sender<v1::WorkerMessage>,
    committed: mpsc::Receiver<v1::OffsetCommitted>,
    running: Arc<Running>,
    commits: u64,
    _tasks: JoinSet<()>,
}

/// The assigned units with their epochs and target states. A std mutex: never held across an await.
#[derive(Default)]
struct Running(Mutex<BTreeMap<UnitName, Run>>);

/// The connector name and the task ID, which is `None` for the connector instance.
type UnitName = (String, Option<u32>);
/// The epoch and the target state.
type Run = (u64, i32);

impl Worker {
    /// Registers with the node at `endpoint`. Returns `None` if that node is not the leader.
    pub(crate) async fn register(endpoint: &str, number: usize) -> Outcome<Option<Self>> {
        let Ok(client) = WorkerSessionsClient::connect(endpoint.to_owned()).await else {
            return Ok(None);
        };

        let (sender, outbound) = mpsc::channel(MAX_UNSENT);
        sender
            .send(message(Outbound::Register(registration(number))))
            .await?;
        let mut client = client.max_decoding_message_size(MAX_MESSAGE_BYTES);
        let Ok(response) = client.open(ReceiverStream::new(outbound)).await else {
            return Ok(None);
        };

        let mut inbound = response.into_inner();
        let Ok(Some(_confirm)) = inbound.message().await else {
            return Ok(None);
        };
        sender
            .send(message(Outbound::Confirmed(v1::Confirmed {})))
            .await?;
        let Ok(Some(first)) = inbound.message().await else {
            return Ok(None);
        };
        let Some(Inbound::Registered(registered)) = first.message else {
            return Err(format!("a registration was answered with {first:?}").into());
        };

        let interval = Duration::from_millis(registered.heartbeat_interval_ms.into());
        let running = Arc::new(Running::default());
        let (answers, committed) = mpsc::channel(MAX_UNSENT);
        let mut tasks = JoinSet::new();
        tasks.spawn(send_heartbeats(sender.clone(), interval));
        tasks.spawn(follow(inbound, sender.clone(), Arc::clone(&running), answers));
        Ok(Some(Self {
            sender,
            committed,
            running,
            commits: 0,
            _tasks: tasks,
        }))
    }

    pub(crate) fn task_count(&self) -> usize {
        self.running.tasks().len()
    }

    /// Commits one offset per task in a single batch, as a real worker does on each flush, and waits for the
    /// acknowledgement.
    pub(crate) async fn commit(&mut self) -> Outcome<()> {
        self.commits += 1;
        let offset = self.commits;
        let units = self
            .running
            .tasks()
            .into_iter()
            .map(|(unit, epoch)| v1::UnitOffsets {
                unit: Some(unit),
                epoch,
                offsets: vec![v1::Offset {
                    partition_json: r#"{"filename":"/var/log/simulated"}"#.to_owned(),
                    offset_json: Some(format!(r#"{{"position":{offset}}}"#)),
                }],
                in_kafka: Vec::new(),
                without_transactions: false,
            });

        let commit = v1::OffsetCommit {
            request_id: self.commits,
            units: units.collect(),
        };
        self.sender.send(message(Outbound::OffsetCommit(commit))).await?;

        let answer = self.committed.recv().await.ok_or("the session has ended")?;
        match answer.error {
            None if answer.refused.is_empty() => Ok(()),
            None => Err(format!("offsets of {:?} were refused", answer.refused).into()),
            Some(error) => Err(error.into()),
        }
    }
}

impl Running {
    fn tasks(&self) -> Vec<(v1::UnitId, u64)> {
        let running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tasks = running.iter().filter(|((_, task), _)| task.is_some());
        tasks
            .map(|((connector, task), (epoch, _))| {
                let connector = connector.clone();
                (
                    v1::UnitId {
                        connector,
                        task: *task,
                    },
                    *epoch,
                )
            })
            .collect()
    }

    /// Stores the new assignment and returns the units that are new, restarted or have a different target state.
    fn update(&self, assignment: &Assignment) -> Vec<v1::DesiredUnit> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *running);
        let mut changed = Vec::new();
        for desired in assignment.units() {
            let unit = desired.unit.clone().unwrap_or_default();
            let key = (unit.connector, unit.task);
            let now = (desired.epoch, desired.target_state);
            if before.get(&key) != Some(&now) {
                changed.push(desired.clone());
            }
            running.insert(key, now);
        }
        changed
    }
}

fn message(outgoing: Outbound) -> v1::WorkerMessage {
    v1::WorkerMessage {
        message: Some(outgoing),
    }
}

fn registration(number: usize) -> v1::Register {
    let plugin = v1::RegisteredPlugin {
        class: CLASS.to_owned(),
        r#type: "source".to_owned(),
        version: VERSION.to_owned(),
        names: vec![CLASS.to_owned()],
        keys_json: "[]".to_owned(),
        implementation: "native".into(),
        has_claims: false,
        target_json: None,
    };
    v1::Register {
        worker_id: format!("worker-{number}:8083"),
        version: VERSION.to_owned(),
        plugins: vec![plugin],
        protocol: Protocol::CURRENT.get(),
        ..v1::Register::default()
    }
}

async fn send_heartbeats(sender: mpsc::Sender<v1::WorkerMessage>, interval: Duration) {
    for sequence in 0.. {
        let heartbeat = v1::Heartbeat {
            sequence,
            ..v1::Heartbeat::default()
        };
        if sender
            .send(message(Outbound::Heartbeat(heartbeat)))
            .await
            .is_err()
        {
            return;
        }
        tokio::time::sleep(interval).await;
    }
}

async fn follow(
    mut inbound: Streaming<v1::ControlMessage>,
    sender: mpsc::Sender<v1::WorkerMessage>,
    running: Arc<Running>,
    answers: mpsc::Sender<v1::OffsetCommitted>,
) {
    let mut assignment = Assignment::default();
    while let Ok(Some(incoming)) = inbound.message().await {
        let outgoing = match incoming.message {
            Some(Inbound::AssignmentChange(change)) => {
                if !assignment.apply(change) {
                    continue;
                }
                apply_assignment(&assignment, &running)
            }
            Some(Inbound::Request(request)) => vec![answer(&request)],
            Some(Inbound::OffsetCommitted(answer)) => {
                if answers.send(answer).await.is_err() {
                    return;
                }
                continue;
            }
            Some(
                Inbound::Registered(_)
                | Inbound::Confirm(_)
                | Inbound::HeartbeatAck(_)
                | Inbound::OffsetsFound(_)
                | Inbound::RateShares(_)
                | Inbound::GapReportHandled(_)
                | Inbound::Verdicts(_)
                | Inbound::CopyReport(_),
            )
            | None => continue,
        };

        for outgoing in outgoing {
            if sender.send(message(outgoing)).await.is_err() {
                return;
            }
        }
    }
}

/// Builds the replies to an assignment: new units start immediately, and released units end immediately.
fn apply_assignment(assignment: &Assignment, running: &Running) -> Vec<Outbound> {
    let changed = running.update(assignment);
    let ended = assignment.releases.iter().cloned().map(|release| v1::UnitReport {
        unit: release.unit,
        epoch: release.epoch,
        ended: true,
        ..v1::UnitReport::default()
    });
    let reports: Vec<v1::UnitReport> = ended.chain(changed.iter().map(report)).collect();
    let mut outgoing = Vec::new();
    if !reports.is_empty() {
        outgoing.push(Outbound::UnitReports(v1::UnitReports { reports }));
    }
    let instances = changed.iter().filter(|desired| {
        desired.task_config.is_none() && desired.target_state() == v1::TargetState::Running
    });
    outgoing.extend(instances.map(|desired| {
        Outbound::TaskConfigsPart(v1::TaskConfigsPart {
            configs: Some(task_configs(desired)),
            more: false,
        })
    }));
    outgoing
}

fn report(desired: &v1::DesiredUnit) -> v1::UnitReport {
    let state = match desired.target_state() {
        v1::TargetState::Paused => v1::UnitState::Paused,
        v1::TargetState::Stopped => v1::UnitState::Stopped,
        v1::TargetState::Running | v1::TargetState::Unspecified => v1::UnitState::Running,
    };
    v1::UnitReport {
        unit: desired.unit.clone(),
        epoch: desired.epoch,
        state: state.into(),
        version: Some(VERSION.to_owned()),
        ..v1::UnitReport::default()
    }
}

/// Generates `tasks.max` task configurations.
fn task_configs(desired: &v1::DesiredUnit) -> v1::TaskConfigs {
    let config = desired.connector_config.clone().unwrap_or_default();
    let most = config.entries.iter().find(|entry| entry.key == "tasks.max");
    let count: usize = most
        .and_then(|entry| entry.value.as_deref()?.parse().ok())
        .unwrap_or(1);
    v1::TaskConfigs {
        connector: desired.unit.clone(),
        epoch: desired.epoch,
        configs: vec![config; count],
        connector_revision: desired.connector_revision,
    }
}

/// Answers a validation request. Every configuration is reported as valid.
fn answer(request: &v1::WorkerRequest) -> Outbound {
    let valid = v1::ValidationAnswer {
        config_infos_json: format!(r#"{{"name":"{CLASS}","error_count":0,"groups":[],"configs":[]}}"#),
        error_count: 0,
        errors: Vec::new(),
        kind: v1::ConnectorKind::Source.into(),
        class: CLASS.to_owned(),
        implementation: "native".into(),
        warnings: Vec::new(),
        claims: None,
        causes: Vec::new(),
        prepared_source: None,
        checked_target: None,
    };
    Outbound::Answer(v1::WorkerAnswer {
        request_id: request.request_id,
        answer: Some(v1::worker_answer::Answer::Validated(valid)),
    })
}
