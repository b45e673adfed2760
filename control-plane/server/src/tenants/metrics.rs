//! The metrics of tenants. A node without tenants reports none.

use std::borrow::Cow;

use towpath_raft::{ClusterStore, Reads as _};
use towpath_telemetry::metrics::{Kind, Samples, number};

use super::{Tenant, Tenants};

const TENANT: &str = "tenant";

impl Tenants {
    pub(crate) fn write_metrics(&self, store: &dyn ClusterStore, out: &mut dyn Samples) {
        let tenants = self.current();
        if tenants.all().is_empty() {
            return;
        }

        let help = "A tenant's connectors, and the sum of their tasks.max";
        out.family("towpath_tenant_usage", Kind::Gauge, help);
        for tenant in tenants.all() {
            let usage = store.read_local(|state| tenant.usage(state));
            sample(out, tenant, "connectors", Some(usage.connectors));
            sample(out, tenant, "tasks", Some(usage.tasks));
        }

        out.family(
            "towpath_tenant_quota",
            Kind::Gauge,
            "A tenant's quota for a resource",
        );
        for tenant in tenants.all() {
            sample(out, tenant, "connectors", tenant.quotas.connectors);
            sample(out, tenant, "tasks", tenant.quotas.tasks);
            sample(out, tenant, "record_rate", tenant.quotas.record_rate);
            sample(out, tenant, "byte_rate", tenant.quotas.byte_rate);
        }

        let help = "Configurations that this node has rejected because of a quota";
        out.family("towpath_tenant_quota_rejections_total", Kind::Counter, help);
        for tenant in tenants.all() {
            let rejections = number(self.reservations.rejections(tenant));
            out.sample(&[(TENANT, Cow::Borrowed(tenant.name.as_str()))], rejections);
        }
    }
}

fn sample(out: &mut dyn Samples, tenant: &Tenant, resource: &str, value: Option<u64>) {
    if let Some(value) = value {
        let labels = [
            (TENANT, Cow::Borrowed(tenant.name.as_str())),
            ("resource", Cow::Borrowed(resource)),
        ];
        out.sample(&labels, number(value));
    }
}
