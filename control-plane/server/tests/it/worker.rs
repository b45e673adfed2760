//! A mock worker that speaks the real session protocol, with plugin behaviour from [`crate::script`]. Like a real
//! worker, it keeps its units when its session is lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use towpath_types::{Protocol, UnitId};
use towpath_wire::assignment::Assignment;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::worker_sessions_client::WorkerSessionsClient;

use crate::cluster::{DEADLINE, LONG_LEASE};
use crate::script;
use crate::worker_log::ScriptedLog;

const HEARTBEAT: Duration = Duration::from_millis(200);
const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

#[derive(Clone)]
pub(crate) struct WorkerOptions {
    pub(crate) id: String,
    /// The process ID that the worker reports.
    pub(crate) process: String,
    pub(crate) protocol: Protocol,
    /// Whether the worker applies its assignment. Otherwise the test receives the changes.
    pub(crate) follows_assignment: bool,
    /// Whether the test receives the shares of rate limits.
    pub(crate) hears_shares: bool,
    /// The value of the worker's `zone` label.
    pub(crate) zone: &'static str,
    pub(crate) plugins: Vec<v1::RegisteredPlugin>,
    /// The units still running from an earlier session, with their epochs.
    pub(crate) running: BTreeMap<UnitId, u64>,
    /// Whether the worker responds to requests. Otherwise the test receives them.
    pub(crate) answers: bool,
    /// Whether the worker answers log and load requests without an error.
    pub(crate) knows_monitoring: bool,
    /// The lease that the worker expects to be granted.
    pub(crate) lease: Duration,
    pub(crate) group_id: &'static str,
    /// The Kafka cluster ID that the worker reports. Empty if the worker has not reached Kafka.
    pub(crate) kafka_cluster_id: &'static str,
}

impl WorkerOptions {
    pub(crate) fn named(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            process: format!("process of {id}"),
            protocol: Protocol::CURRENT,
            follows_assignment: true,
            hears_shares: false,
            zone: "a",
            plugins: script::plugins(),
            running: BTreeMap::new(),
            answers: true,
            knows_monitoring: true,
            lease: LONG_LEASE,
            group_id: "connect-cluster",
            kafka_cluster_id: "CLUSTERID",
        }
    }
}

/// A mock worker. Dropping it simulates a crash.
pub(crate) struct ScriptedWorker {
    pub(crate) session: String,
    says: mpsc::Sender<v1::WorkerMessage>,
    heard: tokio::sync::Mutex<mpsc::Receiver<ToWorker>>,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

/// A worker that has sent its registration but has not confirmed it yet.
pub(crate) struct Asked {
    says: mpsc::Sender<v1::WorkerMessage>,
    inbound: Streaming<v1::ControlMessage>,
}

impl Asked {
    /// Sends `message` and returns the status with which the control plane rejects the worker.
    pub(crate) async fn refused_for(mut self, message: FromWorker) -> tonic::Status {
        say(&self.says, message).await;
        self.inbound.message().await.expect_err("a refusal")
    }
}

struct Shared {
    running: Mutex<BTreeMap<UnitId, u64>>,
    targets: Mutex<BTreeMap<UnitId, i32>>,
    /// How many times each unit was started.
    starts: Mutex<BTreeMap<UnitId, u32>>,
    is_silent: AtomicBool,
    /// Whether the worker ignores assignments, as a stopping worker does.
    is_leaving: AtomicBool,
    answers: bool,
    follows_assignment: bool,
    hears_shares: bool,
    /// The connectors for which the worker received `ForgetTopics`.
    forgotten: Mutex<Vec<String>>,
    loggers: Mutex<v1::Loggers>,
    knows_monitoring: bool,
    has_claims: bool,
    log: ScriptedLog,
}

impl ScriptedWorker {
    pub(crate) async fn start(address: SocketAddr, options: WorkerOptions) -> Self {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
        Self::over(channel.connect().await.unwrap(), options).await
    }

    pub(crate) async fn over(channel: tonic::transport::Channel, options: WorkerOptions) -> Self {
        let mut client = WorkerSessionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let (says, mut inbound) = open(&mut client, &options).await;
        confirm(&says, &mut inbound).await;
        let first = inbound.message().await.unwrap().unwrap().message.unwrap();
        let ToWorker::Registered(registered) = first else {
            panic!("expected `registered`, got {first:?}")
        };
        assert_eq!(u128::from(registered.lease_ms), options.lease.as_millis());
        let shared = Arc::new(Shared {
            running: Mutex::new(options.running),
            targets: Mutex::default(),
            starts: Mutex::default(),
            is_silent: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            answers: options.answers,
            hears_shares: options.hears_shares,
            follows_assignment: options.follows_assignment,
            forgotten: Mutex::default(),
            loggers: Mutex::new(script::loggers()),
            knows_monitoring: options.knows_monitoring,
            has_claims: options.plugins.iter().any(|plugin| plugin.has_claims),
            log: ScriptedLog::new(&options.process),
        });
        let (hears, heard) = mpsc::channel(1_024);
        let mut tasks = JoinSet::new();
        tasks.spawn(beat(says.clone(), Arc::clone(&shared)));
        tasks.spawn(follow(inbound, says.clone(), hears, Arc::clone(&shared)));
        Self {
            session: registered.session_id,
            says,
            heard: heard.into(),
            shared,
            tasks,
        }
    }

    /// Registers, and returns the status with which the control plane rejects the worker.
    pub(crate) async fn refused(address: SocketAddr, options: WorkerOptions) -> tonic::Status {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = WorkerSessionsClient::new(channel.connect().await.unwrap());
        let (says, mut inbound) = open(&mut client, &options).await;
        confirm(&says, &mut inbound).await;
        inbound.message().await.expect_err("a refusal")
    }

    /// Registers, and pauses at the `confirm` request so that the test can respond.
    pub(crate) async fn asked(address: SocketAddr, options: WorkerOptions) -> Asked {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = WorkerSessionsClient::new(channel.connect().await.unwrap());
        let (says, mut inbound) = open(&mut client, &options).await;
        question(&mut inbound).await;
        Asked { says, inbound }
    }

    /// Returns the running units and their epochs.
    pub(crate) fn running(&self) -> BTreeMap<UnitId, u64> {
        self.shared.running.lock().unwrap().clone()
    }

    /// Logs a line about a unit.
    pub(crate) async fn log(&self, unit: &UnitId, message: &str) {
        for answer in self.shared.log.add(unit, message) {
            self.say(FromWorker::Answer(answer)).await;
        }
    }

    /// Returns the connectors for which the worker received `ForgetTopics`.
    pub(crate) fn forgotten(&self) -> Vec<String> {
        self.shared.forgotten.lock().unwrap().clone()
    }

    pub(crate) fn starts(&self, unit: &UnitId) -> u32 {
        self.shared
            .starts
            .lock()
            .unwrap()
            .get(unit)
            .copied()
            .unwrap_or_default()
    }

    pub(crate) async fn wait_until_running(&self, is_wanted: impl Fn(&BTreeMap<UnitId, u64>) -> bool) {
        let begun = tokio::time::Instant::now();
        while !is_wanted(&self.running()) {
            assert!(
                begun.elapsed() < DEADLINE,
                "the worker still runs {:?}",
                self.running()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops sending heartbeats, but keeps the connection open.
    pub(crate) fn go_silent(&self) {
        self.shared.is_silent.store(true, Ordering::Relaxed);
    }

    /// Simulates a stopping worker: it ignores assignments, and the test releases each unit manually.
    pub(crate) fn leave(&self) {
        self.shared.is_leaving.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn say(&self, message: FromWorker) {
        say(&self.says, message).await;
    }

    /// Returns the next message that the worker does not handle itself, such as the response to [`Self::say`].
    pub(crate) async fn hear(&self) -> ToWorker {
        let mut heard = self.heard.lock().await;
        tokio::time::timeout(DEADLINE, heard.recv())
            .await
            .expect("an answer")
            .expect("a session")
    }

    /// Waits until a worker that does not respond has been asked to validate a configuration.
    pub(crate) async fn hear_validation(&self) {
        loop {
            if let ToWorker::Request(request) = self.hear().await
                && matches!(request.request, Some(v1::worker_request::Request::Validate(_)))
            {
                return;
            }
        }
    }

    /// Waits until the control plane has ended the session.
    pub(crate) async fn ended(&mut self) {
        self.go_silent();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        tokio::time::timeout(DEADLINE, ended)
            .await
            .expect("the session ends");
    }

    /// Drops the connection and returns the running units, for a later session of the same worker.
    pub(crate) fn crash(self) -> BTreeMap<UnitId, u64> {
        self.running()
    }
}

/// Opens a session, retrying while the node is not yet the leader.
async fn open(
    client: &mut WorkerSessionsClient<Channel>,
    options: &WorkerOptions,
) -> (mpsc::Sender<v1::WorkerMessage>, Streaming<v1::ControlMessage>) {
    let begun = tokio::time::Instant::now();
    loop {
        let (says, outbound) = mpsc::channel(64);
        say(&says, FromWorker::Register(registration(options))).await;
        match client.open(ReceiverStream::new(outbound)).await {
            Ok(response) => return (says, response.into_inner()),
            Err(status) => assert!(
                status.code() == Code::Unavailable && begun.elapsed() < DEADLINE,
                "{status}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn registration(options: &WorkerOptions) -> v1::Register {
    let running = options.running.iter();
    v1::Register {
        worker_id: options.id.clone(),
        version: "0.1.0".into(),
        labels: [("zone".to_owned(), options.zone.to_owned())].into(),
        plugins: options.plugins.clone(),
        kafka_cluster_id: options.kafka_cluster_id.into(),
        running: running
            .map(|(unit, epoch)| v1::RunningUnit {
                unit: Some(unit.into()),
                epoch: *epoch,
            })
            .collect(),
        group_id: options.group_id.into(),
        process_id: options.process.clone(),
        protocol: options.protocol.get(),
        ..v1::Register::default()
    }
}

async fn question(inbound: &mut Streaming<v1::ControlMessage>) {
    let question = inbound.message().await.unwrap().unwrap().message;
    assert_eq!(question, Some(ToWorker::Confirm(v1::Confirm {})));
}

async fn confirm(says: &mpsc::Sender<v1::WorkerMessage>, inbound: &mut Streaming<v1::ControlMessage>) {
    question(inbound).await;
    say(says, FromWorker::Confirmed(v1::Confirmed {})).await;
}

async fn say(says: &mpsc::Sender<v1::WorkerMessage>, message: FromWorker) {
    // Ignore the error if the session has ended; the test detects that elsewhere.
    says.send(v1::WorkerMessage {
        message: Some(message),
    })
    .await
    .ok();
}

async fn beat(says: mpsc::Sender<v1::WorkerMessage>, shared: Arc<Shared>) {
    for sequence in 0.. {
        if shared.is_silent.load(Ordering::Relaxed) {
            return;
        }
        say(
            &says,
            FromWorker::Heartbeat(v1::Heartbeat {
                sequence,
                kafka_cluster_id: String::new(),
            }),
        )
        .await;
        tokio::time::sleep(HEARTBEAT).await;
    }
}

async fn follow(
    mut inbound: Streaming<v1::ControlMessage>,
    says: mpsc::Sender<v1::WorkerMessage>,
    hears: mpsc::Sender<ToWorker>,
    shared: Arc<Shared>,
) {
    let mut assignment = Assignment::default();
    while let Ok(Some(message)) = inbound.message().await {
        match message.message.unwrap() {
            ToWorker::AssignmentChange(change) if shared.follows_assignment => {
                if assignment.apply(change) && !shared.is_leaving.load(Ordering::Relaxed) {
                    follow_assignment(&assignment, &says, &shared).await;
                }
            }
            ToWorker::Request(request) if crate::verifications::is_for_test(&request) => {
                hears.send(ToWorker::Request(request)).await.unwrap();
            }
            ToWorker::Request(request) if shared.answers => answer(request, &says, &shared).await,
            ToWorker::RateShares(_) if !shared.hears_shares => {}
            ToWorker::HeartbeatAck(_) => {}
            other => hears.send(other).await.unwrap(),
        }
    }
}

async fn answer(request: v1::WorkerRequest, says: &mpsc::Sender<v1::WorkerMessage>, shared: &Shared) {
    let answer = match request.request.unwrap() {
        v1::worker_request::Request::Validate(validate) => {
            let config = validate.config.unwrap().into();
            v1::worker_answer::Answer::Validated(v1::ValidationAnswer {
                claims: shared.has_claims.then(|| crate::conflicts::claims(&config)),
                ..script::validate(&config)
            })
        }
        v1::worker_request::Request::Shadow(question) => crate::guarded::shadows::differs(question),
        v1::worker_request::Request::ReadClaims(question) => crate::conflicts::read_claims(question),
        v1::worker_request::Request::GroupOffsets(_) => {
            v1::worker_answer::Answer::Offsets(v1::OffsetsAnswer {
                offsets: script::group_offsets(),
            })
        }
        v1::worker_request::Request::ChangeOffsets(question) => script::change_offsets(question),
        v1::worker_request::Request::DescribeUnits(_) => {
            v1::worker_answer::Answer::UnitsDescribed(script::described())
        }
        v1::worker_request::Request::MeasureUsage(_) | v1::worker_request::Request::ScaleTasks(_) => {
            script::unknown()
        }
        v1::worker_request::Request::ForgetTopics(forget) => {
            shared.forgotten.lock().unwrap().push(forget.connector);
            v1::worker_answer::Answer::TopicsForgotten(v1::TopicsForgotten {})
        }
        v1::worker_request::Request::ListLoggers(_) => {
            v1::worker_answer::Answer::Loggers(shared.loggers.lock().unwrap().clone())
        }
        v1::worker_request::Request::SetLogLevel(change) => {
            script::set_log_level(&mut shared.loggers.lock().unwrap(), &change)
        }
        v1::worker_request::Request::Records(_)
        | v1::worker_request::Request::CheckSettings(_)
        | v1::worker_request::Request::CheckPositions(_)
        | v1::worker_request::Request::CheckReadiness(_)
        | v1::worker_request::Request::CheckRun(_)
        | v1::worker_request::Request::PreviewTransforms(_)
        | v1::worker_request::Request::ReadSinkOffsets(_)
        | v1::worker_request::Request::Verify(_)
        | v1::worker_request::Request::RequestCommit(_)
        | v1::worker_request::Request::RepairRows(_)
        | v1::worker_request::Request::CleanUp(_)
        | v1::worker_request::Request::PreparePlugins(_)
        | v1::worker_request::Request::CheckBacklog(_) => script::unknown(),
        _ if !shared.knows_monitoring => script::unknown(),
        v1::worker_request::Request::ReadLog(question) => {
            let Some(read) = shared.log.asked(request.request_id, question) else {
                // The response is sent when a line is logged.
                return;
            };
            v1::worker_answer::Answer::LogRead(read)
        }
        v1::worker_request::Request::MeasureLoad(_) => {
            v1::worker_answer::Answer::LoadMeasured(script::load(&shared.running.lock().unwrap()))
        }
    };
    let answer = v1::WorkerAnswer {
        request_id: request.request_id,
        answer: Some(answer),
    };
    say(says, FromWorker::Answer(answer)).await;
}

/// Applies an assignment and reports the units that changed.
async fn follow_assignment(assignment: &Assignment, says: &mpsc::Sender<v1::WorkerMessage>, shared: &Shared) {
    let changed = shared.take_up(assignment);
    let releases = assignment.releases.iter().cloned().map(|release| v1::UnitReport {
        unit: release.unit,
        epoch: release.epoch,
        ended: true,
        ..Default::default()
    });
    let reports: Vec<_> = changed.iter().map(report).chain(releases).collect();
    if !reports.is_empty() {
        say(says, FromWorker::UnitReports(v1::UnitReports { reports })).await;
    }
    for desired in changed {
        if is_running_instance(&desired) {
            publish_tasks(desired, says).await;
        } else if desired.task_config.is_some() {
            begin_task(desired, says).await;
        }
    }
}

impl Shared {
    /// Updates the running units. Returns those that start a new run or have a new target state.
    fn take_up(&self, assignment: &Assignment) -> Vec<v1::DesiredUnit> {
        let mut running = self.running.lock().unwrap();
        let mut targets = self.targets.lock().unwrap();
        let wanted: BTreeMap<UnitId, &v1::DesiredUnit> = assignment
            .units()
            .map(|desired| (desired.unit.clone().unwrap().try_into().unwrap(), desired))
            .collect();
        running.retain(|unit, _| wanted.contains_key(unit));
        targets.retain(|unit, _| wanted.contains_key(unit));
        let mut changed = Vec::new();
        for (unit, desired) in wanted {
            let is_new_run = running.insert(unit.clone(), desired.epoch) != Some(desired.epoch);
            if is_new_run {
                *self.starts.lock().unwrap().entry(unit.clone()).or_default() += 1;
            }
            if targets.insert(unit, desired.target_state) != Some(desired.target_state) || is_new_run {
                changed.push(desired.clone());
            }
        }
        changed
    }
}

fn is_running_instance(desired: &v1::DesiredUnit) -> bool {
    desired.task_config.is_none() && desired.target_state() == v1::TargetState::Running
}

fn report(desired: &v1::DesiredUnit) -> v1::UnitReport {
    let config = desired
        .task_config
        .clone()
        .or(desired.connector_config.clone())
        .unwrap_or_default()
        .into();
    let mut report = script::task_report(desired.unit.clone().unwrap(), desired.epoch, &config);
    let state = match (desired.target_state(), desired.task_config.is_some()) {
        (v1::TargetState::Paused, _) => Some(v1::UnitState::Paused),
        (v1::TargetState::Stopped, _) => Some(v1::UnitState::Stopped),
        // Only tasks fail.
        (_, false) => Some(v1::UnitState::Running),
        (_, true) => None,
    };
    if let Some(state) = state {
        report.state = state.into();
        report.trace = None;
    }
    report
}

async fn publish_tasks(desired: v1::DesiredUnit, says: &mpsc::Sender<v1::WorkerMessage>) {
    let config = desired.connector_config.unwrap_or_default().into();
    let configs = v1::TaskConfigs {
        connector: desired.unit,
        epoch: desired.epoch,
        configs: script::task_configs(&config),
        connector_revision: desired.connector_revision,
    };
    say(says, whole_task_set(configs)).await;
}

pub(crate) fn whole_task_set(configs: v1::TaskConfigs) -> FromWorker {
    FromWorker::TaskConfigsPart(v1::TaskConfigsPart {
        configs: Some(configs),
        more: false,
    })
}

/// Reports the topic that a task uses.
async fn begin_task(task: v1::DesiredUnit, says: &mpsc::Sender<v1::WorkerMessage>) {
    let unit = task.unit.unwrap();
    let used = v1::TopicsUsed {
        connector: unit.connector.clone(),
        task: unit.task.unwrap_or_default(),
        topics: vec!["rec-topic".into()],
    };
    say(says, FromWorker::TopicsUsed(used)).await;
}
