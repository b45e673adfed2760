//! A tenant's usage, and its quotas on connectors and tasks. A write reserves its share first, so concurrent requests
//! cannot exceed a quota together, and none waits for another.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::ClusterState;
use towpath_types::{ConnectorConfig, ErrorCode};
use towpath_wire::v1;

use super::TenantSet;
use super::definition::Tenant;
use crate::app::REQUEST_DEADLINE;

const TASKS_MAX: &str = "tasks.max";
const ENFORCE: &str = "tasks.max.enforce";

/// A configuration that does not fit its tenant's quotas.
#[derive(Debug, thiserror::Error)]
#[error("`{key}` is not allowed: {reason}")]
pub(crate) struct QuotaError {
    pub(crate) key: &'static str,
    /// The error code. `None` if the configuration's tasks cannot be counted, which no change to the tenant's other
    /// connectors can fix.
    pub(crate) code: Option<ErrorCode>,
    reason: String,
}

/// The writes that may not have been applied yet. A std mutex: never held across an await, and locked before the state.
#[derive(Debug, Default)]
pub(crate) struct Reservations(Mutex<Ledger>);

#[derive(Clone, Debug, Default)]
struct Ledger {
    last_id: u64,
    pending: BTreeMap<u64, Pending>,
    /// The number of rejected writes, by tenant.
    rejections: BTreeMap<String, u64>,
}

#[derive(Clone, Debug)]
struct Pending {
    connector: String,
    tasks: u64,
    /// A write whose request was cancelled or timed out may still be applied, so it counts until this time.
    expires: Instant,
}

impl Reservations {
    /// Checks a configuration against the quotas. The caller must have made a linearizable read.
    pub(crate) fn check(
        &self,
        store: &dyn ClusterStore,
        tenant: &Tenant,
        connector: &str,
        config: &ConnectorConfig,
    ) -> Result<(), QuotaError> {
        self.lock().check(store, tenant, connector, config).map(drop)
    }

    /// Like [`Self::check`], and counts the configuration until [`Self::release`] is called with the returned id, or
    /// for at most `timeout`.
    pub(crate) fn reserve(
        &self,
        store: &dyn ClusterStore,
        tenant: &Tenant,
        connector: &str,
        config: &ConnectorConfig,
        timeout: Duration,
    ) -> Result<u64, QuotaError> {
        let mut ledger = self.lock();
        let checked = ledger.check(store, tenant, connector, config);
        let tasks =
            checked.inspect_err(|_| *ledger.rejections.entry(tenant.name.clone()).or_default() += 1)?;
        ledger.last_id += 1;
        let id = ledger.last_id;
        let pending = Pending {
            connector: connector.to_owned(),
            tasks,
            expires: Instant::now() + timeout,
        };
        ledger.pending.insert(id, pending);
        Ok(id)
    }

    /// Like [`Self::check`], for the connectors of a pipeline. They are reserved only in a copy of the ledger.
    pub(crate) fn check_together(
        &self,
        store: &dyn ClusterStore,
        tenants: &TenantSet,
        connectors: &[(&str, &ConnectorConfig)],
    ) -> Result<(), String> {
        let trial = Self(Mutex::new(self.lock().clone()));
        for (name, config) in connectors {
            if let Some(tenant) = tenants.owner_of(name)
                && let Err(QuotaError { reason, .. }) =
                    trial.reserve(store, tenant, name, config, REQUEST_DEADLINE)
            {
                return Err(format!(
                    "connector \"{name}\" does not fit: counting the pipeline's others, {reason}"
                ));
            }
        }
        Ok(())
    }

    /// Ends a reservation whose write has been applied or rejected.
    pub(crate) fn release(&self, id: u64) {
        self.lock().pending.remove(&id);
    }

    pub(super) fn rejections(&self, tenant: &Tenant) -> u64 {
        self.lock().rejections.get(&tenant.name).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    /// Returns the number of tasks that the configuration may have, if it fits. A tenant that is above a lowered quota
    /// may still make changes that do not increase its usage.
    fn check(
        &mut self,
        store: &dyn ClusterStore,
        tenant: &Tenant,
        connector: &str,
        config: &ConnectorConfig,
    ) -> Result<u64, QuotaError> {
        let now = Instant::now();
        self.pending.retain(|_, pending| pending.expires > now);

        let mut used = store.read_local(|state| tenant.tasks_by_connector(state));
        for pending in self
            .pending
            .values()
            .filter(|pending| tenant.owns(&pending.connector))
        {
            let tasks = used.entry(pending.connector.clone()).or_default();
            *tasks = pending.tasks.max(*tasks);
        }

        let name = &tenant.name;
        let before = used.get(connector).copied();
        let total = usage_of(&used);
        if let Some(quota) = tenant.quotas.connectors
            && before.is_none()
            && total.connectors >= quota
        {
            let reason = format!(
                "tenant \"{name}\" has {} connectors, and its quota is {quota}; delete one, or ask your operator to raise \
                 `tenants.{name}.quotas.connectors` in the access file",
                total.connectors
            );
            return Err(QuotaError {
                key: "name",
                code: Some(ErrorCode::OverQuota),
                reason,
            });
        }

        let Some(quota) = tenant.quotas.tasks else {
            return Ok(max_tasks(config).unwrap_or(1));
        };
        let tasks = countable_tasks(name, config)?;
        let before = before.unwrap_or(0);
        let after = total.tasks - before + tasks;
        if after > quota && tasks > before {
            let reason = format!(
                "tenant \"{name}\" would have {after} tasks, and its quota is {quota}; lower `{TASKS_MAX}` in one of its \
                 connectors, or ask your operator to raise `tenants.{name}.quotas.tasks` in the access file"
            );
            return Err(QuotaError {
                key: TASKS_MAX,
                code: Some(ErrorCode::OverQuota),
                reason,
            });
        }

        Ok(tasks)
    }
}

impl Tenant {
    pub(crate) fn usage(&self, state: &ClusterState) -> v1::TenantUsage {
        usage_of(&self.tasks_by_connector(state))
    }

    fn tasks_by_connector(&self, state: &ClusterState) -> BTreeMap<String, u64> {
        let own = state
            .list()
            .map(towpath_types::ConnectorName::as_str)
            .filter(|name| self.owns(name));
        own.filter_map(|name| {
            let connector = state.connector(name)?;
            let tasks = max_tasks(&connector.config).unwrap_or(connector.tasks.len() as u64);
            Some((name.to_owned(), tasks))
        })
        .collect()
    }
}

fn usage_of(tasks: &BTreeMap<String, u64>) -> v1::TenantUsage {
    v1::TenantUsage {
        connectors: tasks.len() as u64,
        tasks: tasks.values().sum(),
    }
}

/// Returns `tasks.max`, or `None` if it is not a number, such as a config provider reference.
fn max_tasks(config: &ConnectorConfig) -> Option<u64> {
    let tasks = config.get(TASKS_MAX).unwrap_or("1").trim().parse::<u32>();
    tasks.ok().map(u64::from)
}

/// Returns `tasks.max` if it really bounds the connector's tasks.
fn countable_tasks(tenant: &str, config: &ConnectorConfig) -> Result<u64, QuotaError> {
    let error = |key, fix| QuotaError {
        key,
        code: None,
        reason: format!("tenant \"{tenant}\" has a quota on tasks; {fix}"),
    };
    if config
        .get(ENFORCE)
        .is_some_and(|value| !value.trim().eq_ignore_ascii_case("true"))
    {
        return Err(error(ENFORCE, "remove the key"));
    }
    max_tasks(config).ok_or_else(|| error(TASKS_MAX, "write a number"))
}
