//! Samples each connector's rate, lag and errors for the web UI's charts. Each node runs the loop until it stops, but
//! only the leader samples. The samples are in memory, so a new leader starts without any.

mod window;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, MissedTickBehavior};
use towpath_raft::Reads as _;
use towpath_state::ClusterState;
use towpath_types::{ConnectorKind, ConnectorName, UnitId, WorkerId};
use towpath_wire::v1;

pub(crate) use self::window::Sample;
use self::window::{CounterRates, Figures, Window};
use super::load::{idle_sinks_by_worker, measure};
use super::{App, Node};
use crate::clock::now_ms;
use crate::error::ApiError;
use crate::pipeline_status::links;

/// The number of load intervals between samples, which makes 30 seconds by default.
const LOAD_INTERVALS_PER_SAMPLE: u32 = 3;
/// How long after a client's load request the samples include the lag of sinks without a running task.
const IDLE_SINK_PERIOD: Duration = Duration::from_secs(600);

/// The recorded load samples. The std mutex is never held across an await, or while the cluster state is being read.
#[derive(Debug, Default)]
pub(super) struct LoadHistory(Mutex<Recorded>);

#[derive(Debug, Default)]
struct Recorded {
    window: Window,
    last_request: Option<Instant>,
}

impl LoadHistory {
    /// Notes that a client has asked for the current load.
    pub(super) fn note_request(&self) {
        self.lock().last_request = Some(Instant::now());
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    fn sample_interval(&self) -> Duration {
        let load_interval = self.directory.placement.settings.load_interval;
        (load_interval * LOAD_INTERVALS_PER_SAMPLE).max(Duration::from_millis(1))
    }

    pub(super) async fn record_load_history(&self) {
        let mut counter_rates = CounterRates::default();
        let mut ticks = tokio::time::interval(self.sample_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            if !self.directory.is_leading() {
                self.load_history.lock().window = Window::default();
                counter_rates = CounterRates::default();
                continue;
            }

            let asked_at = Instant::now();
            let answers = self.measure_workers().await;
            counter_rates.begin_round(asked_at..Instant::now(), self.sample_interval());
            let mut connectors = self
                .store
                .read_local(|state| connector_figures(state, answers, &mut counter_rates));
            for link in self.store.read_local(|state| links(state, &self.directory)) {
                if let Some(figures) = connectors.get_mut(&link.sink_name) {
                    figures.set_lag_ms(link.lag_ms(&self.directory));
                }
            }
            self.load_history.lock().window.push(now_ms(), connectors);
        }
    }

    /// Returns the responses of the workers that answered.
    async fn measure_workers(&self) -> Vec<(WorkerId, v1::LoadMeasured)> {
        // Name the idle sinks only while clients are watching. Measuring an idle sink's lag opens Kafka clients, which
        // an unwatched cluster should not pay for. While clients do watch, omitting the idle sinks would make the
        // workers evict their cached lags.
        let last_request = self.load_history.lock().last_request;
        let mut idle_sinks = if last_request.is_some_and(|at| at.elapsed() < IDLE_SINK_PERIOD) {
            self.store.read_local(idle_sinks_by_worker)
        } else {
            HashMap::new()
        };
        let sessions = self.directory.sessions();
        let answers = join_all(sessions.iter().map(|session| {
            let idle_sinks = idle_sinks.remove(&session.reporter.worker).unwrap_or_default();
            measure(session, v1::MeasureLoad { idle_sinks })
        }))
        .await;
        let answered = sessions.iter().zip(answers);
        answered
            .filter_map(|(session, answer)| Some((session.reporter.worker.clone(), answer.ok()?)))
            .collect()
    }
}

/// Sums the tasks of each connector. Only a task's holder counts, because a worker may still be stopping a reassigned task.
fn connector_figures(
    state: &ClusterState,
    answers: Vec<(WorkerId, v1::LoadMeasured)>,
    counter_rates: &mut CounterRates,
) -> HashMap<ConnectorName, Figures> {
    let mut connectors: HashMap<_, _> = state
        .list()
        .map(|name| (name.clone(), Figures::default()))
        .collect();

    for (worker, answer) in answers {
        for task in answer.tasks {
            if let Some(load) = task.load
                && let Some(unit) = task.unit.and_then(|unit| UnitId::try_from(unit).ok())
                && state.owner_of(&unit) == Some(&worker)
                && let Some(info) = state.connector_info(unit.connector_name().as_str())
                && let Some(figures) = connectors.get_mut(unit.connector_name())
            {
                let age = task.age_ms.map(Duration::from_millis);
                let rates = counter_rates.observe((worker.clone(), unit), &load, age);
                figures.add(Figures::from_task(info.kind == ConnectorKind::Sink, &load, rates));
            }
        }

        for group in answer.group_lags {
            if let Some(figures) = connectors.get_mut(group.connector.as_str()) {
                figures.add(Figures::from_lag(group.lag));
            }
        }
    }

    connectors
}

impl App {
    pub(crate) fn load_sample_interval(&self) -> Duration {
        self.node.sample_interval()
    }

    /// Returns the totals of the connectors that the caller may view, oldest first.
    pub(crate) fn load_history(&self) -> Result<Vec<Sample>, ApiError> {
        self.leader_only()?;
        let recorded = self.node.load_history.lock();
        Ok(if self.permit.may_view_cluster() {
            recorded.window.cluster()
        } else {
            recorded.window.sum(|name| self.permit.may_view(name))
        })
    }

    pub(crate) async fn connector_load_history(&self, name: &str) -> Result<Vec<Sample>, ApiError> {
        self.leader_only()?;
        if self.read(|state| state.connector(name).is_none()).await? {
            return Err(ApiError::ConnectorNotFound(name.to_owned()));
        }
        Ok(self.node.load_history.lock().window.sum(|other| other == name))
    }
}
