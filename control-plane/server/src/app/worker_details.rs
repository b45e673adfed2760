//! Combines each worker's labels, process statistics and measured load, for `GET /workers`.

use std::collections::{BTreeMap, BTreeSet};

use towpath_types::WorkerId;
use towpath_wire::v1;

use super::App;
use super::placement::planned_worker;
use super::workers::{loss_times, units};
use crate::error::ApiError;

#[derive(Debug)]
pub(crate) struct WorkerDetails {
    pub(crate) load: v1::WorkerLoad,
    pub(crate) labels: BTreeMap<String, String>,
    /// The zone, the task count and the measured load. Empty for a lost worker.
    pub(crate) placement: v1::PlannedWorker,
    /// Why units cannot leave a draining worker.
    pub(crate) obstacles: BTreeSet<String>,
    /// When a lost worker was lost, in milliseconds since the Unix epoch.
    pub(crate) lost_ms: Option<u64>,
}

impl App {
    pub(crate) async fn worker_details(&self) -> Result<Vec<WorkerDetails>, ApiError> {
        let workers = self.load().await?.workers;
        let directory = &self.node.directory;
        self.read(|state| {
            let without_kafka = directory.failed_kafka_checks();
            let lost = loss_times(state);
            let describe = |load: v1::WorkerLoad| {
                let found = state.workers().get_key_value(&WorkerId::new(&load.name));
                let draining = found.into_iter().filter(|(_, worker)| worker.draining);
                let held = draining.flat_map(|worker| units(state, worker, &without_kafka));
                WorkerDetails {
                    lost_ms: lost.get(&WorkerId::new(&load.name)).copied(),
                    load,
                    labels: found.map(|(_, worker)| worker.labels.clone()).unwrap_or_default(),
                    placement: found
                        .map(|(id, _)| planned_worker(state, &directory.placement, id, &[]))
                        .unwrap_or_default(),
                    obstacles: held.filter_map(|unit| unit.obstacle).collect(),
                }
            };
            workers.into_iter().map(describe).collect()
        })
        .await
    }
}
