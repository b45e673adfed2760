//! The load of every task and worker. States come from the replicated state, and measurements from one request to each
//! worker.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use towpath_raft::Reads as _;
use towpath_state::ClusterState;
use towpath_types::{ConnectorKind, UnitId, UnitState, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::asking::error_from_answer;
use super::{App, Expansion, ListedConnector};
use crate::error::ApiError;
use crate::health::{UNAVAILABLE, Verdicts};
use crate::sessions::LiveSession;

/// Timeout for a worker's response. It is short because the measurements are in memory and clients refresh often.
const DEADLINE: Duration = Duration::from_secs(2);

const WITH_STATUS: Expansion = Expansion {
    info: true,
    status: true,
};

/// The task loads that the workers reported. Keyed by worker too, because a worker may still hold a reassigned task.
type Loads = HashMap<(WorkerId, UnitId), v1::TaskLoad>;

impl App {
    pub(crate) async fn connector_load(&self, name: &str) -> Result<v1::ConnectorLoad, ApiError> {
        let mut connectors = self.load().await?.connectors.into_iter();
        let found = connectors.find(|connector| connector.name == name);
        found.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    /// Returns the load of the connectors and workers that the caller may view.
    pub(crate) async fn load(&self) -> Result<v1::Load, ApiError> {
        let workers = if self.permit.may_view_cluster() {
            self.workers().await?
        } else {
            Vec::new()
        };

        self.node.load_history.note_request();
        let sessions = self.node.directory.sessions();
        let mut idle_sinks = self.node.store.read_local(idle_sinks_by_worker);
        let answers = join_all(sessions.iter().map(|session| {
            let idle_sinks = idle_sinks.remove(&session.reporter.worker).unwrap_or_default();
            measure(session, v1::MeasureLoad { idle_sinks })
        }))
        .await;

        let mut group_lags = HashMap::new();
        let mut loads = Loads::new();
        let mut processes = BTreeMap::new();
        for (session, answer) in sessions.iter().zip(answers) {
            let worker = &session.reporter.worker;
            let process = answer.map(|answer| {
                loads.extend(
                    answer
                        .tasks
                        .into_iter()
                        .filter_map(|task| task_load(worker, task)),
                );
                group_lags.extend(answer.group_lags.into_iter().map(|one| (one.connector, one.lag)));
                answer.process.unwrap_or_default()
            });
            processes.insert(worker.clone(), process);
        }

        let mut connectors = self.list(WITH_STATUS).await?;
        connectors.sort_by(|one, other| one.name.cmp(&other.name));
        let connectors = self.node.store.read_local(|state| {
            let verdicts = Verdicts::new(state, &self.node.directory);
            let owned = |unit: &UnitId| state.owner_of(unit).cloned();
            connectors
                .iter()
                .map(|connector| {
                    let limit = self
                        .node
                        .directory
                        .rate_limits
                        .limit_of(state, connector.name.as_str());
                    v1::ConnectorLoad {
                        committed_lag: group_lags.get(connector.name.as_str()).copied(),
                        record_rate_limit: limit.records,
                        byte_rate_limit: limit.bytes,
                        ..connector_load(connector, owned, &verdicts, &mut loads)
                    }
                })
                .collect()
        });

        Ok(v1::Load {
            connectors,
            workers: workers
                .into_iter()
                .map(|worker| worker_load(processes.remove(&WorkerId::new(&worker.name)), worker))
                .collect(),
        })
    }
}

/// Returns the sinks that have no task to report their lag, grouped by the worker that runs their connector instance.
/// The result must not be filtered by the caller's roles, because workers stop tracking any sink that the result omits.
pub(super) fn idle_sinks_by_worker(state: &ClusterState) -> HashMap<WorkerId, Vec<String>> {
    let mut by_worker: HashMap<_, Vec<_>> = HashMap::new();
    for name in state.list() {
        let is_sink = || {
            state
                .connector_info(name.as_str())
                .is_some_and(|info| info.kind == ConnectorKind::Sink)
        };
        let has_consumer = || {
            state.status(name.as_str()).is_some_and(|status| {
                let mut tasks = status.tasks.iter();
                tasks.any(|(_, task)| matches!(task.state, UnitState::Running | UnitState::Paused))
            })
        };

        if is_sink()
            && !has_consumer()
            && let Some(worker) = state.owner_of(&UnitId::Connector(name.clone()))
        {
            by_worker
                .entry(worker.clone())
                .or_default()
                .push(name.as_str().to_owned());
        }
    }
    by_worker
}

/// Requests a worker's load. Returns an error message on failure.
pub(super) async fn measure(
    session: &LiveSession,
    question: v1::MeasureLoad,
) -> Result<v1::LoadMeasured, String> {
    match session.ask(Request::MeasureLoad(question), DEADLINE).await {
        Ok(Answer::LoadMeasured(load)) => Ok(load),
        Ok(other) => Err(error_from_answer(other).to_string()),
        Err(error) => Err(error.to_string()),
    }
}

fn task_load(worker: &WorkerId, task: v1::MeasuredTask) -> Option<((WorkerId, UnitId), v1::TaskLoad)> {
    let unit = task.unit?.try_into().ok()?;
    Some(((worker.clone(), unit), task.load?))
}

fn connector_load(
    listed: &ListedConnector,
    owner_of: impl Fn(&UnitId) -> Option<WorkerId>,
    verdicts: &Verdicts<'_>,
    loads: &mut Loads,
) -> v1::ConnectorLoad {
    let kind = listed.info.as_ref().map(|info| info.kind);
    let count = listed.info.as_ref().map_or(0, |info| info.task_count);
    let status = listed.status.as_ref();
    let (state, worker) = state_of(status.map(|status| &status.connector));

    let task = |number| {
        let found = status.and_then(|status| status.tasks.iter().find(|(task, _)| task.get() == number));
        let (state, reporter) = state_of(found.map(|(_, status)| status));
        let unit = UnitId::task(&listed.name, number);
        let owner = owner_of(&unit);
        let findings = verdicts.findings(&unit);
        let is_starting = verdicts.is_starting(&unit);
        let load = owner
            .as_ref()
            .and_then(|owner| loads.remove(&(owner.clone(), unit)));

        let running = found.filter(|(_, status)| status.state == UnitState::Running);
        let has_trace = running.is_some_and(|(_, status)| status.trace.is_some());
        let is_skipping = load.is_some_and(|load| load.is_skipping);
        // Until the worker has reported its findings, only the trace shows an outage.
        let is_waiting = findings.map_or(has_trace && !is_skipping, |findings| {
            running.is_some() && findings.iter().any(is_outage)
        });

        v1::ConnectorTask {
            task: number,
            state,
            load,
            worker: owner.map_or(reporter, Into::into),
            is_waiting,
            is_skipping: has_trace && is_skipping,
            is_starting,
        }
    };

    v1::ConnectorLoad {
        name: listed.name.as_str().to_owned(),
        kind: kind.map_or(v1::ConnectorKind::Unspecified, Into::into).into(),
        state,
        worker,
        tasks: (0..count).map(task).collect(),
        committed_lag: None,
        is_starting: verdicts.is_starting(&UnitId::Connector(listed.name.clone())),
        record_rate_limit: None,
        byte_rate_limit: None,
    }
}

fn is_outage(finding: &v1::HealthReason) -> bool {
    finding.code == UNAVAILABLE && finding.severity() == v1::Severity::Failing
}

/// Returns a unit's state and worker ID. The state is UNASSIGNED until a worker has reported.
fn state_of(status: Option<&towpath_state::UnitStatus>) -> (i32, String) {
    let state = status.map_or(UnitState::Unassigned, |status| status.state);
    let worker = status.map(|status| status.worker_id.as_ref().to_owned());
    (v1::UnitState::from(state).into(), worker.unwrap_or_default())
}

fn worker_load(answer: Option<Result<v1::ProcessLoad, String>>, worker: v1::Worker) -> v1::WorkerLoad {
    let unconnected = || Err("it is not connected to the control plane".to_owned());
    let (process, problem) = match answer.unwrap_or_else(unconnected) {
        Ok(process) => (Some(process), None),
        Err(problem) => (None, Some(problem)),
    };
    v1::WorkerLoad {
        name: worker.name,
        version: worker.version,
        state: worker.state,
        unit_count: worker.unit_count,
        process,
        problem,
    }
}
