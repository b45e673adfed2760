//! Asks a worker to start the plugin processes of a connector that is about to run there.

use std::sync::Arc;
use std::time::Duration;

use towpath_state::ClusterState;
use towpath_types::{Chain, ConnectorName, Implementation, Protocol, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use crate::sessions::{Directory, LiveSession};
use crate::tenants::Tenant;

/// How long a worker may take to prepare. A move then proceeds anyway, because a slow start is better than none.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that has not been sent yet.
pub(crate) struct Preparation {
    session: Arc<LiveSession>,
    tenant: Option<v1::TenantRules>,
    request: v1::PreparePlugins,
}

impl Preparation {
    /// Returns `None` if the worker is not connected, has only native plugins, or may not know the request.
    pub(crate) fn new(
        state: &ClusterState,
        directory: &Directory,
        name: &ConnectorName,
        worker: &WorkerId,
    ) -> Option<Self> {
        let session = directory.session(worker)?;
        // The worker decides what the connector needs, because its default converters can be Java plugins too.
        let mut plugins = session.offer.plugins.iter();
        let has_processes = plugins.any(|plugin| plugin.implementation != Some(Implementation::Native));
        if !has_processes || state.protocol() < Protocol::CURRENT {
            return None;
        }

        let tenants = directory.tenants.current();
        Some(Self {
            session,
            tenant: tenants.owner_of(name.as_str()).and_then(Tenant::rules),
            request: v1::PreparePlugins {
                connector: name.as_str().to_owned(),
                config: Some((&*state.connector(name.as_str())?.config_for_workers()).into()),
            },
        })
    }

    /// Waits until the worker is prepared. A failure is only logged, because the connector's start will report it.
    pub(crate) async fn run(self) {
        let connector = self.request.connector.clone();
        let request = Request::PreparePlugins(self.request);
        let error = match self.session.ask_for(self.tenant, request, PREPARE_TIMEOUT).await {
            Ok(Answer::Error(error)) => error.message,
            Ok(_) => return,
            Err(error) => Chain(&error).to_string(),
        };

        let worker = &self.session.reporter.worker;
        tracing::warn!(connector, %worker, error, "the worker could not start the connector's plugin processes in advance");
    }
}
