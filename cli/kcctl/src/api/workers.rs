//! Workers. Only Towpath lists them, and only over gRPC.

use std::collections::BTreeMap;

use serde::Serialize;
use towpath_rest::load::worker_state_name;
use towpath_types::UnitState;
use towpath_wire::v1;
use towpath_wire::v1::workers_client::WorkersClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, TracedChannel};

#[derive(Debug, Serialize)]
pub(crate) struct Worker {
    pub(crate) name: String,
    pub(crate) version: String,
    /// `LIVE`, `SILENT`, `DRAINING` or `LOST`.
    pub(crate) state: &'static str,
    pub(crate) labels: BTreeMap<String, String>,
    /// The number of connector instances and tasks on the worker, including those being stopped.
    #[serde(rename = "units")]
    pub(crate) unit_count: u32,
}

#[derive(Debug, Serialize)]
pub(crate) struct WorkerUnit {
    pub(crate) connector: String,
    /// The task number, or `None` for the connector instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<u32>,
    pub(crate) state: String,
    /// Why a pending move of the unit is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) obstacle: Option<String>,
}

impl WorkerUnit {
    /// The name as in other kcctl output: `connector/task`.
    pub(crate) fn name(&self) -> String {
        match self.task {
            Some(task) => format!("{}/{task}", self.connector),
            None => self.connector.clone(),
        }
    }
}

impl Client for WorkersClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel)
    }
}

impl Cluster {
    pub(crate) async fn workers(&self) -> Result<Vec<Worker>, ApiError> {
        let grpc = self.grpc("listing workers").await?;
        let answer = grpc.ask(WorkersClient::list, v1::ListWorkersRequest {}).await?;
        Ok(answer.workers.into_iter().map(Into::into).collect())
    }

    /// Returns a worker and the connector instances and tasks that run on it.
    pub(crate) async fn worker(&self, name: &str) -> Result<(Worker, Vec<WorkerUnit>), ApiError> {
        let grpc = self.grpc("describing a worker").await?;
        let request = v1::GetWorkerRequest { name: name.into() };
        let mut worker = grpc.ask(WorkersClient::get, request).await?;
        let units = std::mem::take(&mut worker.units);
        Ok((worker.into(), units.into_iter().map(Into::into).collect()))
    }

    pub(crate) async fn set_draining(&self, name: &str, draining: bool) -> Result<(), ApiError> {
        let grpc = self.grpc("draining a worker").await?;
        let name = name.to_owned();
        if draining {
            let process_id = String::new();
            let request = v1::DrainWorkerRequest { name, process_id };
            grpc.ask(WorkersClient::drain, request).await.map(drop)
        } else {
            let request = v1::UndrainWorkerRequest { name };
            grpc.ask(WorkersClient::undrain, request).await.map(drop)
        }
    }
}

impl From<v1::Worker> for Worker {
    fn from(worker: v1::Worker) -> Self {
        let state = worker_state_name(worker.state()).unwrap_or("UNKNOWN");
        Self {
            name: worker.name,
            version: worker.version,
            state,
            labels: worker.labels.into_iter().collect(),
            unit_count: worker.unit_count,
        }
    }
}

impl From<v1::WorkerUnit> for WorkerUnit {
    fn from(unit: v1::WorkerUnit) -> Self {
        let state = if unit.leaving {
            "STOPPING".to_owned()
        } else if UnitState::from(unit.state()) == UnitState::Unassigned {
            // The worker has the unit, but has not reported on it yet.
            towpath_rest::health::STARTING.to_owned()
        } else {
            UnitState::from(unit.state()).as_str().to_owned()
        };
        let v1::UnitId { connector, task } = unit.unit.unwrap_or_default();
        Self {
            connector,
            task,
            state,
            obstacle: unit.obstacle,
        }
    }
}
