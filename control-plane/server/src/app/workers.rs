//! Lists workers and their units, and drains workers.

use std::collections::BTreeMap;

use towpath_state::{ApplyError, Change, ClusterState, EventKind, LiveWorkers, WithoutKafka, Worker};
use towpath_types::{ProcessId, UnitId, UnitState, WorkerId};
use towpath_wire::v1;

use super::{App, unexpected};
use crate::clock::now_ms;
use crate::error::ApiError;

/// How long a lost worker stays listed. Entries must expire, because a worker named after its container never returns.
const SHOWN_LOST_MS: u64 = 24 * 60 * 60 * 1_000;

impl App {
    pub(crate) async fn workers(&self) -> Result<Vec<v1::Worker>, ApiError> {
        let live = self.known_live()?;
        self.read(|state| {
            let workers = state.workers().iter();
            let registered = workers.map(|(id, worker)| worker_view(state, id, worker, &live));
            let mut views: Vec<v1::Worker> = registered.chain(lost_workers(state)).collect();
            views.sort_by(|one, other| one.name.cmp(&other.name));
            views
        })
        .await
    }

    pub(crate) async fn worker(&self, name: &str) -> Result<v1::Worker, ApiError> {
        let live = self.known_live()?;
        let found = self.read(|state| {
            let Some((id, worker)) = state.workers().get_key_value(&WorkerId::new(name)) else {
                return lost_workers(state).find(|lost| lost.name == name);
            };
            Some(v1::Worker {
                units: units(state, (id, worker), &self.node.directory.failed_kafka_checks()),
                ..worker_view(state, id, worker, &live)
            })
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
        let change = Change::SetDraining {
            worker: WorkerId::new(name),
            draining,
            process,
        };
        match self.propose(change).await? {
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

fn worker_view(state: &ClusterState, id: &WorkerId, worker: &Worker, live: &LiveWorkers) -> v1::Worker {
    let worker_state = match (live.contains(id), worker.draining) {
        (false, _) => v1::WorkerState::Silent,
        (true, true) => v1::WorkerState::Draining,
        (true, false) => v1::WorkerState::Live,
    };
    let unit_count = state.units_of(id).len() + state.releases(id).len();
    v1::Worker {
        name: id.to_string(),
        version: worker.version.clone(),
        state: worker_state.into(),
        labels: worker.labels.clone().into_iter().collect(),
        unit_count: u32::try_from(unit_count).unwrap_or(u32::MAX),
        units: Vec::new(),
    }
}

/// Returns the workers that were recently lost, according to the events, and have not registered again.
fn lost_workers(state: &ClusterState) -> impl Iterator<Item = v1::Worker> {
    loss_times(state).into_keys().map(|id| v1::Worker {
        name: id.into(),
        state: v1::WorkerState::Lost.into(),
        ..v1::Worker::default()
    })
}

/// Returns when each of the [`lost_workers`] was lost, in milliseconds since the Unix epoch.
pub(super) fn loss_times(state: &ClusterState) -> BTreeMap<WorkerId, u64> {
    let since = now_ms().saturating_sub(SHOWN_LOST_MS);
    let mut last = BTreeMap::new();
    for event in state.events() {
        if let (EventKind::WorkerLost | EventKind::WorkerLeft, Some(worker)) = (event.kind, &event.worker) {
            last.insert(WorkerId::new(&**worker), (event.kind, event.at_ms));
        }
    }
    let gone = last.into_iter().filter(move |(id, (kind, at_ms))| {
        *kind == EventKind::WorkerLost && *at_ms >= since && !state.workers().contains_key(id)
    });
    gone.map(|(id, (_, at_ms))| (id, at_ms)).collect()
}

pub(super) fn units(
    state: &ClusterState,
    (id, worker): (&WorkerId, &Worker),
    without_kafka: &WithoutKafka,
) -> Vec<v1::WorkerUnit> {
    let held = state.units_of(id).iter().map(|unit| (unit.clone(), false));
    let leaving = state.releases(id).into_iter().map(|release| (release.unit, true));
    let mut units: Vec<(UnitId, bool)> = held.chain(leaving).collect();
    units.sort();

    let describe = |(unit, leaving): (UnitId, bool)| {
        // A unit that has not reported yet, or no longer exists, is UNASSIGNED.
        let status = state.unit(&unit).and_then(|unit| unit.status.as_ref());
        let unit_state = status.map_or(UnitState::Unassigned, |status| status.state);
        let connector = state.connector(unit.connector_name().as_str());
        let must_move = connector.filter(|_| worker.draining && !leaving);
        let obstacle =
            must_move.and_then(|connector| state.obstacle_given(connector, Some(id), without_kafka));
        v1::WorkerUnit {
            unit: Some((&unit).into()),
            state: v1::UnitState::from(unit_state).into(),
            leaving,
            obstacle: obstacle.map(|obstacle| obstacle.to_string()),
        }
    };
    units.into_iter().map(describe).collect()
}
