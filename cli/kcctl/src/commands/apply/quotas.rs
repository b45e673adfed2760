//! Checks a whole `apply` against the tenants' quotas. The server checks one connector at a time, so it counts neither
//! the other new connectors nor those that will be pruned.

use std::collections::HashMap;

use towpath_types::{ConnectorConfig, ErrorCode, matches_pattern};
use towpath_wire::v1;

use super::plan::Plan;
use crate::api::{ApiError, StoredConnectors};
use crate::failure::CommandError;
use crate::session::Session;

const TASKS_MAX: &str = "tasks.max";

/// Which connectors would exceed a quota.
#[derive(Default)]
pub(super) struct Forecast {
    /// The tenants that the user may see.
    tenants: Vec<v1::Tenant>,
    /// The key and the message of each error, by connector.
    exceeded: HashMap<String, (&'static str, String)>,
}

/// Whether the server has rejected a configuration for a quota, which it checks only if the configuration is valid.
pub(super) fn is_over_quota(error: &CommandError) -> bool {
    matches!(error, CommandError::Api(error) if error.has_code(ErrorCode::OverQuota))
}

impl Forecast {
    /// Computes the usage after `pruned` are deleted and `plans` are applied.
    pub(super) async fn fetch(
        session: &Session<'_>,
        plans: &[&Plan<'_>],
        pruned: &[String],
        stored: &StoredConnectors,
    ) -> Result<Self, ApiError> {
        let mut changed: Vec<_> = plans
            .iter()
            .copied()
            .filter(|plan| plan.changes_config())
            .collect();
        if changed.is_empty() {
            return Ok(Self::default());
        }

        let tenants = match session.cluster.tenants().await {
            Err(error) if error.is_transient() => return Err(error),
            // Kafka Connect has no tenants.
            listed => listed.unwrap_or_default(),
        };

        // Count the changes that free tasks first, because they make room for the others.
        changed.sort_by_key(|plan| tasks_of(&plan.config) > stored_tasks(plan));
        let mut exceeded = HashMap::new();
        for tenant in &tenants {
            let mut usage = tenant.usage.unwrap_or_default();
            let own = pruned.iter().filter(|name| owns(tenant, name));
            for connector in own.filter_map(|name| stored.get(name)) {
                usage.connectors = usage.connectors.saturating_sub(1);
                usage.tasks = usage.tasks.saturating_sub(tasks_of(&connector.config));
            }

            for plan in changed
                .iter()
                .filter(|plan| plan.name.is_some_and(|name| owns(tenant, name)))
            {
                if let Err(error) = admit(tenant, &mut usage, plan) {
                    exceeded.insert(plan.label.clone(), error);
                }
            }
        }

        Ok(Self { tenants, exceeded })
    }

    /// Whether the connector's tenant is known, so that the forecast is better than the server's check.
    pub(super) fn covers(&self, name: &str) -> bool {
        self.tenants.iter().any(|tenant| owns(tenant, name))
    }

    pub(super) fn error_of(&self, name: &str) -> Option<&(&'static str, String)> {
        self.exceeded.get(name)
    }

    pub(super) fn fits(&self, name: &str) -> bool {
        self.covers(name) && self.error_of(name).is_none()
    }
}

/// Adds a change to `usage` if it fits. As on the server, a change that does not increase the usage always fits.
fn admit(
    tenant: &v1::Tenant,
    usage: &mut v1::TenantUsage,
    plan: &Plan<'_>,
) -> Result<(), (&'static str, String)> {
    let name = &tenant.name;
    let quotas = tenant.quotas.unwrap_or_default();
    let connectors = usage.connectors + u64::from(plan.stored.is_none());
    let tasks = (usage.tasks + tasks_of(&plan.config)).saturating_sub(stored_tasks(plan));

    for (key, resource, before, after, quota) in [
        (
            "name",
            "connectors",
            usage.connectors,
            connectors,
            quotas.connectors,
        ),
        (TASKS_MAX, "tasks", usage.tasks, tasks, quotas.tasks),
    ] {
        if let Some(quota) = quota.filter(|quota| after > *quota && after > before) {
            let message = format!(
                "tenant \"{name}\" would have {after} {resource}, and its quota is {quota}; use fewer, or ask your \
                 operator to raise `tenants.{name}.quotas.{resource}` in the access file"
            );
            return Err((key, message));
        }
    }

    usage.connectors = connectors;
    usage.tasks = tasks;
    Ok(())
}

fn owns(tenant: &v1::Tenant, name: &str) -> bool {
    tenant
        .connectors
        .iter()
        .any(|pattern| matches_pattern(pattern, name))
}

fn stored_tasks(plan: &Plan<'_>) -> u64 {
    plan.stored.map_or(0, |stored| tasks_of(&stored.config))
}

fn tasks_of(config: &ConnectorConfig) -> u64 {
    let tasks = config
        .get(TASKS_MAX)
        .and_then(|tasks| tasks.trim().parse::<u32>().ok());
    tasks.map_or(1, u64::from)
}
