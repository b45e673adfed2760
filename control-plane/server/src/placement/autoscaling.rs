//! Keeps one autoscaler for each autoscaled sink, and turns the usage of the sink's tasks into its samples.

use std::collections::BTreeMap;

use towpath_state::{Autoscaler, ClusterState, Connector, LagSample, Scaling};
use towpath_types::{ConnectorName, Epoch, Revision, TargetState, UnitId, UnitState, WorkerId};
use towpath_wire::v1;

/// A change for the connector instance that runs on `worker` in `epoch`.
#[derive(Debug)]
pub(super) struct ScaleOrder {
    pub(super) connector: ConnectorName,
    pub(super) worker: WorkerId,
    pub(super) epoch: Epoch,
    pub(super) scaling: Scaling,
    pub(super) adds_tasks: bool,
}

/// The autoscaler of each sink. Each belongs to one revision of the configuration, because another revision may change
/// what a task can deliver.
#[derive(Debug, Default)]
pub(super) struct Autoscalers(BTreeMap<ConnectorName, (Revision, Autoscaler)>);

impl Autoscalers {
    pub(super) fn observe(
        &mut self,
        state: &ClusterState,
        usages: &BTreeMap<UnitId, v1::TaskUsage>,
        at_ms: u64,
    ) -> Vec<ScaleOrder> {
        let mut known = std::mem::take(&mut self.0);
        let mut observe = |name: &ConnectorName| {
            let connector = state.connector(name.as_str())?;
            let settings = connector.autoscaling()?;
            let kept = known
                .remove(name)
                .filter(|(revision, _)| *revision == connector.config_revision);
            let kept = kept.unwrap_or_else(|| (connector.config_revision, Autoscaler::default()));
            let (_, autoscaler) = self.0.entry(name.clone()).or_insert(kept);

            let Some(sample) = sample(name, connector, usages, at_ms) else {
                autoscaler.interrupt();
                return None;
            };
            let scaling = autoscaler.observe(settings, sample)?;
            Some(ScaleOrder {
                connector: name.clone(),
                worker: connector.unit.holder.as_ref()?.worker.clone(),
                epoch: connector.unit.epoch,
                adds_tasks: scaling.tasks > sample.tasks,
                scaling,
            })
        };
        state.list().filter_map(&mut observe).collect()
    }
}

/// Returns a sample of the sink's usage, or `None` unless every task is running freely. A failed, paused, waiting or
/// throttled sink falls behind with any number of tasks.
fn sample(
    name: &ConnectorName,
    connector: &Connector,
    usages: &BTreeMap<UnitId, v1::TaskUsage>,
    at_ms: u64,
) -> Option<LagSample> {
    let mut sample = LagSample {
        at_ms,
        tasks: 0,
        partitions: 0,
        lag: 0,
        records_per_second: 0.0,
    };

    let mut has_idle_task = false;
    for task in &connector.tasks {
        let usage = usages.get(&UnitId::task(name, sample.tasks))?;
        if usage.is_blocked || task.unit.status.as_ref()?.state != UnitState::Running {
            return None;
        }
        // A task without partitions may report no lag.
        let lag = usage.lag.or((usage.partitions == 0).then_some(0))?;

        sample.tasks += 1;
        has_idle_task |= usage.partitions == 0;
        sample.partitions = sample.partitions.saturating_add(usage.partitions);
        sample.lag = sample.lag.saturating_add(lag);
        sample.records_per_second += usage.records_per_second;
    }

    // Cap the partition count if a task is idle. The range assignor divides each topic separately, so further tasks
    // would get no partitions either.
    if has_idle_task {
        sample.partitions = sample.partitions.min(sample.tasks);
    }
    (connector.target == TargetState::Running && sample.tasks > 0).then_some(sample)
}
