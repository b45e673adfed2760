//! Manual moves, the preparation of workers, and the dry run of a rebalance.

use clap::ValueEnum as _;
use futures::future::join_all;
use http::StatusCode;
use towpath_state::{Autoscaling, Change, ClusterState, Pin, Revocation, Usage};
use towpath_types::{TaskNumber, UnitId, WorkerId};
use towpath_wire::v1;

use super::{App, unexpected};
use crate::error::ApiError;
use crate::placement::{Balance, Placement, Preparation, revocations, total_points};

/// Where a connector's units may run, and how many tasks it may have.
#[derive(Debug)]
pub(crate) struct PlacementView {
    pub(crate) pins: Vec<v1::PinnedUnit>,
    /// The workers that accept a move. `None` if the caller may not list workers.
    pub(crate) destinations: Option<Vec<String>>,
    pub(crate) autoscaling: Option<Autoscaling>,
}

impl App {
    pub(crate) async fn placement(&self, name: &str) -> Result<PlacementView, ApiError> {
        self.leader_only()?;
        let view = self.read(|state| {
            let info = state.connector_info(name)?;
            let connector = state.connector(name)?;
            let tasks = (0..info.task_count).map(|task| UnitId::task(info.name, task));
            let units = std::iter::once(UnitId::Connector(info.name.clone())).chain(tasks);

            let plannable = self.node.directory.plannable_workers(state);
            let destinations = state.workers().iter().filter(|(id, worker)| {
                !worker.draining && plannable.contains(id) && ClusterState::can_run(connector, worker)
            });
            let destinations = destinations.map(|(id, _)| id.to_string());
            Some(PlacementView {
                pins: units.filter_map(|unit| pinned_unit(state, &unit)).collect(),
                destinations: self.permit.may_view_cluster().then(|| destinations.collect()),
                autoscaling: connector.autoscaling(),
            })
        });
        view.await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    /// Starts a connector's plugin processes on every worker that could get one of its units, and waits for them.
    pub(crate) async fn prepare_workers(&self, name: &str) -> Result<(), ApiError> {
        self.leader_only()?;
        let preparations = self.read(|state| {
            let name = state.connector_info(name)?.name;
            let connector = state.connector(name.as_str())?;
            let workers = state.workers().iter();
            let able =
                workers.filter(|(_, worker)| !worker.draining && ClusterState::can_run(connector, worker));
            let preparations =
                able.filter_map(|(id, _)| Preparation::new(state, &self.node.directory, name, id));
            Some(preparations.collect::<Vec<_>>())
        });

        let preparations = preparations.await?;
        let preparations = preparations.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;
        join_all(preparations.into_iter().map(Preparation::run)).await;
        Ok(())
    }

    /// Pins a task or connector instance to `worker`, or removes its pin.
    pub(crate) async fn pin(
        &self,
        name: &str,
        task: Option<u32>,
        worker: Option<&str>,
    ) -> Result<(), ApiError> {
        self.leader_only()?;
        let worker = worker.map(WorkerId::new);
        let unit = self.read(|state| {
            let unit = find_unit(state, name, task)?;
            if let Some(worker) = &worker {
                self.check_destination(state, &unit, worker)?;
            }
            Ok::<_, ApiError>(unit)
        });
        let unit = unit.await??;

        let user = self.caller.user.as_deref().unwrap_or("a user");
        let pin = worker.map(|worker| Pin {
            worker,
            reason: format!("{user} pinned it to this worker").into(),
        });

        self.propose(Change::SetPin { unit, pin })
            .await?
            .map_err(unexpected)?;
        // Wake the reconcile loop. A pin raises no revision, so the loop would otherwise notice it only in its next
        // round.
        self.node.directory.notify();
        Ok(())
    }

    fn check_destination(&self, state: &ClusterState, unit: &UnitId, id: &WorkerId) -> Result<(), ApiError> {
        let Some(worker) = state.workers().get(id) else {
            return Err(ApiError::WorkerNotFound(id.to_string()));
        };
        let connector = state.connector(unit.connector_name().as_str());
        let problem = if worker.draining {
            "it is drained: undrain it, or choose another worker"
        } else if !connector.is_some_and(|connector| ClusterState::can_run(connector, worker)) {
            "it lacks the connector's plugin or does not match `worker.selector`: choose another worker"
        } else if !self.node.directory.plannable_workers(state).contains(id) {
            "it is not connected or cannot use Kafka: wait for it, or choose another worker"
        } else {
            return Ok(());
        };
        Err(bad_request(format!(
            "Cannot move {unit} to worker {id}, because {problem}"
        )))
    }

    /// Returns what a rebalance would do now. An empty `balance` means this node's setting.
    pub(crate) async fn dry_run(&self, balance: &str) -> Result<v1::RebalancePlan, ApiError> {
        self.leader_only()?;
        let directory = &self.node.directory;
        let placement = &directory.placement;
        let balance = match balance {
            "" => placement.settings.balance,
            word => Balance::from_str(word, false).map_err(|_| {
                bad_request(format!("`balance` is `{word}`, but it must be `count` or `load`"))
            })?,
        };

        self.read(|state| {
            let changes = placement.dry_run(state, &directory.plannable_workers(state), balance);
            let moves: Vec<&Revocation> = revocations(&changes).collect();
            let units = || state.workers().keys().flat_map(|worker| state.units_of(worker));
            let tasks = units().filter(|unit| unit.task_number().is_some());
            let workers = state.workers().keys();
            v1::RebalancePlan {
                balance: match balance {
                    Balance::Count => "count".to_owned(),
                    Balance::Load => "load".to_owned(),
                },
                workers: workers
                    .map(|id| planned_worker(state, placement, id, &moves))
                    .collect(),
                moves: moves.iter().map(|planned| planned_move(state, planned)).collect(),
                pins: units().filter_map(|unit| pinned_unit(state, unit)).collect(),
                unmeasured_tasks: count(tasks.filter(|unit| placement.usage(unit).is_none())),
            }
        })
        .await
    }
}

fn bad_request(message: String) -> ApiError {
    ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message,
    }
}

fn count(items: impl Iterator) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

fn find_unit(state: &ClusterState, name: &str, task: Option<u32>) -> Result<UnitId, ApiError> {
    let Some(info) = state.connector_info(name) else {
        return Err(ApiError::ConnectorNotFound(name.to_owned()));
    };
    match task {
        None => Ok(UnitId::Connector(info.name.clone())),
        Some(task) if task < info.task_count => Ok(UnitId::task(info.name, task)),
        Some(task) => Err(ApiError::UnknownTask(format!("{name}-{task}"))),
    }
}

pub(super) fn planned_worker(
    state: &ClusterState,
    placement: &Placement,
    id: &WorkerId,
    moves: &[&Revocation],
) -> v1::PlannedWorker {
    let is_task = |unit: &&UnitId| unit.task_number().is_some();
    let before = state.units_of(id).iter().filter(is_task);
    let staying = before
        .clone()
        .filter(|unit| moves.iter().all(|planned| planned.unit != **unit));
    let arriving = moves.iter().filter(|planned| planned.to.as_ref() == Some(id));
    let after: Vec<&UnitId> = staying
        .chain(arriving.map(|planned| &planned.unit).filter(is_task))
        .collect();

    let usages = placement.usages_on(state, id);
    let usages_after: Vec<Usage> = after.iter().filter_map(|unit| placement.usage(unit)).collect();
    let total = |part: fn(&Usage) -> f64| usages.iter().fold(0.0, |sum, usage| sum + part(usage));
    let zone_label = placement.settings.zone_label.as_ref();
    v1::PlannedWorker {
        name: id.to_string(),
        zone: zone_label.and_then(|label| state.workers()[id].labels.get(label).cloned()),
        tasks: count(before),
        tasks_after: count(after.iter()),
        load: total_points(&usages),
        load_after: total_points(&usages_after),
        cpu_cores: total(|usage| usage.cpu_cores),
        bytes_per_second: total(|usage| usage.bytes_per_second),
        memory_bytes: total(|usage| usage.memory_bytes),
    }
}

fn planned_move(state: &ClusterState, planned: &Revocation) -> v1::PlannedMove {
    let name = planned.unit.connector_name().as_str();
    let from = &state.workers()[&planned.worker];
    let reason = match (&planned.reason, state.connector(name)) {
        (Some(reason), _) => &**reason,
        (None, _) if from.draining => "that worker is drained",
        (None, Some(connector)) if !ClusterState::can_run(connector, from) => "that worker cannot run it",
        (None, _) => "that worker has more than its share of the units",
    };
    v1::PlannedMove {
        connector: name.to_owned(),
        task: planned.unit.task_number().map(TaskNumber::get),
        from_worker: planned.worker.to_string(),
        to_worker: planned.to.as_ref().map(ToString::to_string),
        reason: reason.to_owned(),
    }
}

fn pinned_unit(state: &ClusterState, unit: &UnitId) -> Option<v1::PinnedUnit> {
    Some(v1::PinnedUnit {
        worker: state.unit(unit)?.pin.as_ref()?.worker.to_string(),
        connector: unit.connector_name().as_str().to_owned(),
        task: unit.task_number().map(TaskNumber::get),
    })
}
