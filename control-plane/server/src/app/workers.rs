//! Lists workers and their units, and drains workers.

use std::collections::BTreeMap;

use towpath_state::{
    ApplyError, ClusterState, Command, EventKind, LiveWorkers, PlacementError, WithoutKafka, Worker,
};
use towpath_types::{Labels, ProcessId, UnitId, UnitState, WorkerId};
use towpath_wire::v1;

use super::{App, unexpected};
use crate::clock::automatic_origin;
use crate::error::ApiError;

/// How long a lost worker stays listed. The listing must expire, because container names are never reused.
const SHOWN_LOST_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerState {
    Live,
    /// The worker is disconnected, but its lease has not expired.
    Silent,
    Draining,
    /// The worker died or its lease expired. It is no longer registered, and its units have been reassigned.
    Lost,
}

#[derive(Debug)]
pub(crate) struct WorkerView {
    pub(crate) id: WorkerId,
    /// Empty for a lost worker, as are the labels.
    pub(crate) version: String,
    pub(crate) state: WorkerState,
    pub(crate) labels: Labels,
    pub(crate) unit_count: usize,
}

#[derive(Debug)]
pub(crate) struct WorkerUnit {
    pub(crate) unit: UnitId,
    pub(crate) state: UnitState,
    /// The unit is stopping and will not restart on this worker.
    pub(crate) is_leaving: bool,
    /// Why no other worker can take the unit. Set only while this worker drains.
    pub(crate) obstacle: Option<PlacementError>,
}

impl App {
    pub(crate) async fn workers(&self) -> Result<Vec<WorkerView>, ApiError> {
        let live = self.known_live()?;
        self.read(|state| {
            let workers = state.workers().iter();
            let registered = workers.map(|(id, worker)| worker_view(state, (id, worker), &live));
            let mut views: Vec<WorkerView> = registered.chain(lost(state)).collect();
            views.sort_by(|one, other| one.id.cmp(&other.id));
            views
        })
        .await
    }

    pub(crate) async fn worker(&self, name: &str) -> Result<(WorkerView, Vec<WorkerUnit>), ApiError> {
        let live = self.known_live()?;
        let found = self.read(|state| {
            let Some((id, worker)) = state.workers().get_key_value(&WorkerId::new(name)) else {
                let view = lost(state).find(|view| view.id.as_str() == name)?;
                return Some((view, Vec::new()));
            };
            let view = worker_view(state, (id, worker), &live);
            Some((
                view,
                units(state, (id, worker), &self.node.directory.without_kafka()),
            ))
        });
        found
            .await?
            .ok_or_else(|| ApiError::WorkerNotFound(name.to_owned()))
    }

    /// Starts or stops draining a worker. If `process` is set, acts only if it is the worker's registered process.
    pub(crate) async fn set_draining(
        &self,
        name: &str,
        process: Option<ProcessId>,
        draining: bool,
    ) -> Result<(), ApiError> {
        let command = Command::SetDraining {
            worker: WorkerId::new(name),
            draining,
            process,
        };
        match self.propose(command).await? {
            Ok(_) => Ok(()),
            Err(ApplyError::WorkerNotFound { worker }) => Err(ApiError::WorkerNotFound(worker.into())),
            Err(other) => Err(unexpected(other)),
        }
    }

    /// Returns the connected workers. Only the leader knows them.
    fn known_live(&self) -> Result<LiveWorkers, ApiError> {
        self.leader_only()?;
        Ok(self.node.directory.live_workers())
    }
}

fn worker_view(state: &ClusterState, (id, worker): (&WorkerId, &Worker), live: &LiveWorkers) -> WorkerView {
    let is_silent = !live.contains(id);
    WorkerView {
        id: id.clone(),
        version: worker.version.clone(),
        state: match (is_silent, worker.draining) {
            (true, _) => WorkerState::Silent,
            (false, true) => WorkerState::Draining,
            (false, false) => WorkerState::Live,
        },
        labels: worker.labels.clone(),
        unit_count: state.units_of(id).len() + state.releases(id).len(),
    }
}

/// Returns the workers that were recently lost, according to the events, and have not registered again.
fn lost(state: &ClusterState) -> impl Iterator<Item = WorkerView> {
    let since = automatic_origin().at_ms.saturating_sub(SHOWN_LOST_MS);
    let mut last = BTreeMap::new();
    for event in state.events() {
        if let (EventKind::WorkerLost | EventKind::WorkerLeft, Some(worker)) = (event.kind, &event.worker) {
            last.insert(WorkerId::new(&**worker), (event.kind, event.at_ms));
        }
    }
    let gone = last.into_iter().filter(move |(id, (kind, at_ms))| {
        *kind == EventKind::WorkerLost && *at_ms >= since && !state.workers().contains_key(id)
    });
    gone.map(|(id, _)| WorkerView {
        id,
        version: String::new(),
        state: WorkerState::Lost,
        labels: Labels::default(),
        unit_count: 0,
    })
}

fn units(
    state: &ClusterState,
    (id, worker): (&WorkerId, &Worker),
    without_kafka: &WithoutKafka,
) -> Vec<WorkerUnit> {
    let held = state.units_of(id).iter().map(|unit| {
        let connector = state.connector(unit.connector_name().as_str());
        let leaving_for_good = connector.filter(|_| worker.draining);
        WorkerUnit {
            unit: unit.clone(),
            state: state_of(state, unit),
            is_leaving: false,
            obstacle: leaving_for_good
                .and_then(|connector| state.obstacle_given(connector, Some(id), without_kafka)),
        }
    });
    let leaving = state.releases(id).into_iter().map(|release| WorkerUnit {
        state: state_of(state, &release.unit),
        unit: release.unit,
        is_leaving: true,
        obstacle: None,
    });
    let mut units: Vec<WorkerUnit> = held.chain(leaving).collect();
    units.sort_by(|one, other| one.unit.cmp(&other.unit));
    units
}

/// UNASSIGNED if the unit has not reported yet or no longer exists.
fn state_of(state: &ClusterState, unit: &UnitId) -> UnitState {
    let status = state.unit(unit).and_then(|unit| unit.status.as_ref());
    status.map_or(UnitState::Unassigned, |status| status.state)
}

impl From<WorkerView> for v1::Worker {
    fn from(view: WorkerView) -> Self {
        let state = match view.state {
            WorkerState::Live => v1::WorkerState::Live,
            WorkerState::Silent => v1::WorkerState::Silent,
            WorkerState::Draining => v1::WorkerState::Draining,
            WorkerState::Lost => v1::WorkerState::Lost,
        };
        Self {
            name: view.id.into(),
            version: view.version,
            state: state.into(),
            labels: view.labels.into_iter().collect(),
            unit_count: u32::try_from(view.unit_count).unwrap_or(u32::MAX),
            units: Vec::new(),
        }
    }
}

impl From<WorkerUnit> for v1::WorkerUnit {
    fn from(unit: WorkerUnit) -> Self {
        Self {
            unit: Some((&unit.unit).into()),
            state: v1::UnitState::from(unit.state).into(),
            leaving: unit.is_leaving,
            obstacle: unit.obstacle.map(|obstacle| obstacle.to_string()),
        }
    }
}
