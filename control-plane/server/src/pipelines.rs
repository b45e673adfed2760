//! Derives the pipelines from the stored connectors.

use towpath_pipelines::members::{self, Members};
use towpath_state::ClusterState;

use crate::tenants::TenantSet;

/// Returns the pipelines, sorted by name. A sink cannot join another tenant's pipeline by naming its source.
pub(crate) fn pipelines_in(state: &ClusterState, tenants: &TenantSet) -> Vec<Members> {
    let connectors = state
        .list()
        .filter_map(|name| Some((name.as_str(), &*state.connector(name.as_str())?.config)));
    let tenant = |name: &str| tenants.owner_of(name).map(|tenant| &tenant.name);
    let mut pipelines = members::find(connectors);
    for pipeline in &mut pipelines {
        let owner = tenant(&pipeline.source);
        pipeline.sinks.retain(|sink| tenant(sink) == owner);
    }
    pipelines
}
