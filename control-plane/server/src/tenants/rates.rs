//! Divides a tenant's rate quotas among its running connectors.

use std::collections::BTreeMap;

use towpath_state::{ClusterState, Connector};
use towpath_types::{ConnectorName, RateLimit, TargetState};

use super::TenantSet;

impl TenantSet {
    /// Lowers each connector's limits in `limits` to its share of its tenant's quotas.
    pub(crate) fn apply_rate_quotas(
        &self,
        state: &ClusterState,
        limits: &mut BTreeMap<ConnectorName, RateLimit>,
    ) {
        let limited = self.all().iter();
        for tenant in limited.filter(|tenant| tenant.quotas.record_rate.or(tenant.quotas.byte_rate).is_some())
        {
            let names: Vec<_> = state.list().filter(|name| tenant.owns(name.as_str())).collect();
            let is_running = |name: &ConnectorName| {
                let connector = state.connector(name.as_str());
                connector.is_some_and(|connector| {
                    connector.target == TargetState::Running && !has_failed(connector)
                })
            };

            let running = names.iter().filter(|name| is_running(name));
            let own: Vec<RateLimit> = running
                .map(|name| limits.get(*name).copied().unwrap_or_default())
                .collect();
            let records = tenant.quotas.record_rate;
            let bytes = tenant.quotas.byte_rate;
            let records = records.map(|quota| share(quota, own.iter().map(|own| own.records)));
            let bytes = bytes.map(|quota| share(quota, own.iter().map(|own| own.bytes)));

            for name in names {
                let limit = limits.entry(name.clone()).or_default();
                limit.records = limit.records.into_iter().chain(records).min();
                limit.bytes = limit.bytes.into_iter().chain(bytes).min();
            }
        }
    }
}

/// Whether failures have left the connector without a task that could use its share.
fn has_failed(connector: &Connector) -> bool {
    if connector.tasks.is_empty() {
        connector.unit.is_failed()
    } else {
        connector.tasks.iter().all(|task| task.unit.is_failed())
    }
}

/// Returns the highest rate for one connector at which all together stay within `quota`, but at least 1. A connector
/// whose own limit is lower leaves the rest to the others.
fn share(quota: u64, own_limits: impl Iterator<Item = Option<u64>>) -> u64 {
    let mut limits: Vec<u64> = own_limits.map(|limit| limit.unwrap_or(u64::MAX)).collect();
    limits.sort_unstable();
    let mut left = quota;
    for (connectors, limit) in (1..=limits.len() as u64).rev().zip(limits) {
        if limit > left / connectors {
            return (left / connectors).max(1);
        }
        left -= limit;
    }
    quota
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_quota_unused_by_limited_connectors_is_shared_by_the_rest() {
        for (own, expected) in [
            (&[][..], 900),
            (&[None, None, None][..], 300),
            (&[None, Some(100), Some(5_000)][..], 400),
            (&[Some(100), Some(700)][..], 900),
            (&[None; 1_000][..], 1),
        ] {
            assert_eq!(share(900, own.iter().copied()), expected);
        }
    }
}
