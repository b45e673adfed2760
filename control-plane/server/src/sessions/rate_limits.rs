//! Divides each connector's rate limits among the workers that run its tasks. Kept only in the leader's memory: a new
//! leader starts with shares in proportion to the tasks, and corrects them with the workers' first reports.

mod division;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;
use towpath_state::ClusterState;
use towpath_types::{ConnectorName, RateLimit, Revision, WorkerId};
use towpath_wire::v1;

use self::division::Division;
use crate::tenants::{TenantSet, Tenants};

#[derive(Debug, Default)]
pub(crate) struct RateLimits {
    /// A std mutex: never held across an await.
    table: Mutex<Table>,
    tenants: Arc<Tenants>,
}

#[derive(Debug, Default)]
struct Table {
    /// The layout revision and the count of failure changes that `connectors` was computed for.
    basis: Option<(Revision, u64)>,
    /// The tenants that `connectors` was computed for.
    tenants: Arc<TenantSet>,
    connectors: BTreeMap<ConnectorName, Limited>,
}

#[derive(Debug, Default)]
struct Limited {
    limit: RateLimit,
    records: Division,
    bytes: Division,
}

impl RateLimits {
    pub(super) fn new(tenants: Arc<Tenants>) -> Self {
        Self {
            table: Mutex::default(),
            tenants,
        }
    }

    /// Returns the limit in force for each connector that has one. This is the only place that decides it. It is called
    /// once per change of the layout, the failed units or the tenants.
    fn effective_limits(state: &ClusterState, tenants: &TenantSet) -> BTreeMap<ConnectorName, RateLimit> {
        let limited = state.list().filter_map(|name| {
            let limit = RateLimit::from_config(&state.connector(name.as_str())?.config);
            limit.is_set().then(|| (name.clone(), limit))
        });
        let mut limits = limited.collect();
        tenants.apply_rate_quotas(state, &mut limits);
        limits
    }

    pub(crate) fn limit_of(&self, state: &ClusterState, connector: &str) -> RateLimit {
        let table = self.current(state);
        table
            .connectors
            .get(connector)
            .map(|limited| limited.limit)
            .unwrap_or_default()
    }

    pub(super) fn shares_of(&self, state: &ClusterState, worker: &WorkerId) -> v1::RateShares {
        let table = self.current(state);
        let connectors = table.connectors.iter().filter_map(|(name, limited)| {
            let records = limited.records.share_of(worker);
            let bytes = limited.bytes.share_of(worker);
            (records.is_some() || bytes.is_some()).then(|| v1::ConnectorRateShares {
                connector: name.as_str().to_owned(),
                records,
                bytes,
            })
        });
        v1::RateShares {
            connectors: connectors.collect(),
        }
    }

    pub(super) fn note_usage(&self, worker: &WorkerId, usage: &v1::RateUsage) {
        let mut table = self.lock();
        let now = Instant::now();
        for used in &usage.connectors {
            let Some(limited) = table.connectors.get_mut(used.connector.as_str()) else {
                continue;
            };
            for (division, usage) in [
                (&mut limited.records, used.records),
                (&mut limited.bytes, used.bytes),
            ] {
                if let Some(usage) = usage {
                    division.note_usage(worker, usage, now);
                }
            }
        }
    }

    fn current(&self, state: &ClusterState) -> MutexGuard<'_, Table> {
        let mut table = self.lock();
        let tenants = self.tenants.current();
        let is_reloaded = !Arc::ptr_eq(
            &std::mem::replace(&mut table.tenants, Arc::clone(&tenants)),
            &tenants,
        );
        let basis = (state.layout_revision(), state.failure_changes());
        if table.basis.replace(basis) == Some(basis) && !is_reloaded {
            return table;
        }
        let mut before = std::mem::take(&mut table.connectors);
        for (name, limit) in Self::effective_limits(state, &tenants) {
            let tasks = tasks_by_worker(state, &name);
            let mut limited = before.remove(&name).unwrap_or_default();
            limited.limit = limit;
            limited.records.set(limit.records, &tasks);
            limited.bytes.set(limit.bytes, &tasks);
            table.connectors.insert(name, limited);
        }
        table
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a connector's tasks on each worker. Stopping tasks count too, because they would otherwise lose their limit
/// and end with a burst.
fn tasks_by_worker(state: &ClusterState, name: &ConnectorName) -> BTreeMap<WorkerId, u32> {
    let tasks = state
        .connector(name.as_str())
        .into_iter()
        .flat_map(|connector| &connector.tasks);
    let assigned = tasks.filter_map(|task| Some(&task.unit.holder.as_ref()?.worker));
    let stopping = state
        .leaving()
        .filter(|(unit, _)| unit.connector_name() == name && unit.task_number().is_some());
    let mut counts = BTreeMap::new();
    for worker in assigned.chain(stopping.map(|(_, worker)| worker)) {
        *counts.entry(worker.clone()).or_default() += 1;
    }
    counts
}
