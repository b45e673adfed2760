//! Pending messages for the control plane: the latest report, task configurations and used topics of each unit
//! (connector instance or task), plus offset requests that await a response. A session sends what has changed, and a
//! new session resends everything. Only the latest state is kept, so the size is bounded by the number of units.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tokio::sync::{Notify, oneshot};
use towpath_connect::{ConnectorError, Result, Topic};
use towpath_runtime::offsets::{KeptOffsets, OffsetCommit, OffsetStore};
use towpath_runtime::unit::{Reports, TaskConfigsReport, UnitReport};
use towpath_types::{Epoch, UnitId, shortened_trace};

/// Delivers the result of a commit to the waiting task.
pub(crate) type CommitAnswer = oneshot::Sender<Result<()>>;
/// Delivers a connector's offsets to one of the tasks that wait for them.
pub(crate) type ReadAnswer = oneshot::Sender<Result<Arc<KeptOffsets>>>;

/// The messages that the session should send now.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) units: Vec<UnitReport>,
    pub(crate) task_configs: Vec<TaskConfigsReport>,
    pub(crate) topics: Vec<(UnitId, Vec<Topic>)>,
    pub(crate) commits: Vec<(OffsetCommit, CommitAnswer)>,
    pub(crate) reads: HashMap<String, Vec<ReadAnswer>>,
}

#[derive(Debug, Default)]
struct State {
    /// The latest report of each unit on this worker.
    units: HashMap<UnitId, UnitReport>,
    /// Units whose latest report has not been sent in this session.
    news: HashSet<UnitId>,
    /// Reports for units that have ended. Each is sent once, and the reconciler repeats it until the release is
    /// confirmed.
    ended: HashMap<UnitId, UnitReport>,
    /// The latest task configurations of each connector on this worker.
    task_configs: HashMap<UnitId, TaskConfigsReport>,
    task_config_news: HashSet<UnitId>,
    topics: HashMap<UnitId, Vec<Topic>>,
    topic_news: HashSet<UnitId>,
    commits: Vec<(OffsetCommit, CommitAnswer)>,
    reads: HashMap<String, Vec<ReadAnswer>>,
    /// The units on this worker, running or stopping, with their epochs.
    held: HashMap<UnitId, Epoch>,
}

impl State {
    fn ask(&mut self, connector: &str, answer: ReadAnswer) {
        let waiting = self.reads.entry(connector.to_owned()).or_default();
        // Drop the waiters that have given up. They would accumulate while there is no session, because reads then time
        // out and are repeated.
        waiting.retain(|answer| !answer.is_closed());
        waiting.push(answer);
    }
}

/// The pending messages, shared by the connectors and tasks, the reconciler and the session.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The pending messages. A std mutex: never held across an await.
    state: Mutex<State>,
    wake: Notify,
    /// How often any connector's active topics were reset. An atomic, because every task reads it for each batch.
    topic_resets: AtomicU64,
}

impl Outbox {
    /// Waits until there may be something to send. Cancel safe.
    pub(crate) async fn news(&self) {
        self.wake.notified().await;
    }

    /// Wakes the session to send anything that an earlier [`Self::take`] left behind.
    pub(crate) fn wake_session(&self) {
        self.wake.notify_one();
    }

    /// Marks all state for resending in a new session, and returns the connectors and tasks on this worker. Commits
    /// sent in the old session get no response.
    pub(crate) fn begin_session(&self) -> HashMap<UnitId, Epoch> {
        let mut state = self.lock();
        state.news = state.units.keys().cloned().collect();
        state.task_config_news = state.task_configs.keys().cloned().collect();
        state.topic_news = state.topics.keys().cloned().collect();
        let held = state.held.clone();
        drop(state);
        self.wake.notify_one();
        held
    }

    /// Takes the pending messages. While a commit is in flight, further commits stay queued so that they are sent
    /// together.
    pub(crate) fn take(&self, commit_in_flight: bool) -> Outgoing {
        let mut guard = self.lock();
        let state = &mut *guard;
        let news = std::mem::take(&mut state.news);
        let mut units: Vec<UnitReport> = state.ended.drain().map(|(_, report)| report).collect();
        units.extend(news.iter().filter_map(|unit| state.units.get(unit).cloned()));

        let task_configs = std::mem::take(&mut state.task_config_news);
        let topics = std::mem::take(&mut state.topic_news);
        Outgoing {
            units,
            task_configs: task_configs
                .iter()
                .filter_map(|unit| state.task_configs.get(unit).cloned())
                .collect(),
            topics: topics
                .iter()
                .filter_map(|unit| Some((unit.clone(), state.topics.get(unit)?.clone())))
                .collect(),
            commits: if commit_in_flight {
                Vec::new()
            } else {
                take_open(&mut state.commits)
            },
            reads: std::mem::take(&mut state.reads),
        }
    }

    /// Records that a connector instance or task starts on this worker with this epoch.
    pub(crate) fn hold(&self, unit: &UnitId, epoch: Epoch) {
        let mut state = self.lock();
        state.held.insert(unit.clone(), epoch);
        // Discard the reports of an earlier run.
        state.units.remove(unit);
        state.ended.remove(unit);
        state.task_configs.remove(unit);
        state.topics.remove(unit);
    }

    /// Records that a connector instance or task has ended on this worker, and discards its reports.
    pub(crate) fn release(&self, unit: &UnitId) {
        let mut state = self.lock();
        state.held.remove(unit);
        state.units.remove(unit);
        state.task_configs.remove(unit);
        state.topics.remove(unit);
    }

    /// Discards the topics reported for a connector, after its active topics were reset.
    pub(crate) fn forget_topics(&self, connector: &str) {
        let is_other = |task: &UnitId| task.connector_name().as_str() != connector;
        let mut state = self.lock();
        state.topics.retain(|task, _| is_other(task));
        state.topic_news.retain(is_other);
        drop(state);
        self.topic_resets.fetch_add(1, Ordering::Relaxed);
    }

    /// Reports to the control plane that a connector instance or task is not running on this worker.
    pub(crate) fn ended(&self, unit: &UnitId, epoch: Epoch) {
        let report = UnitReport {
            unit: unit.clone(),
            epoch,
            state: towpath_types::UnitState::Unassigned,
            trace: None,
            version: None,
            ended: true,
        };
        self.lock().ended.insert(unit.clone(), report);
        self.wake.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes the queued commits, dropping those whose task has stopped waiting. That task will commit again.
fn take_open(commits: &mut Vec<(OffsetCommit, CommitAnswer)>) -> Vec<(OffsetCommit, CommitAnswer)> {
    std::mem::take(commits)
        .into_iter()
        .filter(|(_, answer)| !answer.is_closed())
        .collect()
}

impl Reports for Outbox {
    fn unit(&self, mut report: UnitReport) {
        report.trace = report.trace.map(shortened_trace);
        let mut state = self.lock();
        // Ignore late reports from an earlier run.
        if state.held.get(&report.unit) == Some(&report.epoch) {
            state.news.insert(report.unit.clone());
            state.units.insert(report.unit.clone(), report);
            drop(state);
            self.wake.notify_one();
        }
    }

    fn task_configs(&self, report: TaskConfigsReport) {
        let mut state = self.lock();
        if state.held.get(&report.connector) == Some(&report.epoch) {
            state.task_config_news.insert(report.connector.clone());
            state.task_configs.insert(report.connector.clone(), report);
            drop(state);
            self.wake.notify_one();
        }
    }

    fn topic_resets(&self) -> u64 {
        self.topic_resets.load(Ordering::Relaxed)
    }

    fn topics(&self, task: &UnitId, topics: Vec<Topic>) {
        let mut state = self.lock();
        let known = state.topics.entry(task.clone()).or_default();
        known.extend(topics);
        state.topic_news.insert(task.clone());
        drop(state);
        self.wake.notify_one();
    }
}

/// Stores offsets in the control plane. A commit succeeds once it is acknowledged.
#[async_trait]
impl OffsetStore for Outbox {
    async fn commit(&self, commit: OffsetCommit) -> Result<()> {
        let (answer, answered) = oneshot::channel();
        self.lock().commits.push((commit, answer));
        self.wake.notify_one();
        answered.await.unwrap_or_else(|_| Err(unanswered("committed")))
    }

    async fn read(&self, connector: &str) -> Result<KeptOffsets> {
        let (answer, answered) = oneshot::channel();
        self.lock().ask(connector, answer);
        self.wake.notify_one();
        let found = answered.await.unwrap_or_else(|_| Err(unanswered("read")))?;
        Ok(Arc::unwrap_or_clone(found))
    }
}

fn unanswered(what: &str) -> ConnectorError {
    ConnectorError::retriable(format!(
        "source offsets could not be {what}: the connection to the control plane broke before it answered"
    ))
}
