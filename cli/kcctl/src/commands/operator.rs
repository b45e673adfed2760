//! Warns about changes in a cluster that Strimzi's operator manages, because the operator may revert them.

use std::time::Duration;

use crate::api::Worker;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The timeout for listing workers, so that a proxy that does not forward gRPC cannot hold up the command.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

impl Session<'_> {
    /// Returns a worker that Strimzi manages, recognized by a label that its start script sets. Only the first call
    /// looks for one. Returns `None` if the workers cannot be listed.
    async fn strimzi_worker(&self) -> Option<Worker> {
        if !self.should_look_for_operator.take() || !self.has_warnings().await {
            return None;
        }
        let listed = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(self.cluster.workers())).await;
        let mut workers = listed.ok()?.ok()?.into_iter();
        workers.find(|worker| worker.labels.contains_key("strimzi.io/kind"))
    }

    /// Warns before a pipeline is deleted.
    pub(super) async fn warn_of_recreation(&self) {
        if self.strimzi_worker().await.is_some() {
            self.printer.warning(
                "Strimzi's operator recreates connectors that have a `KafkaConnector` resource, and they create a new \
                 slot and topics. Annotate the pipeline's resources with `strimzi.io/pause-reconciliation=true` first, \
                 and delete them after this command",
            );
        }
    }

    /// Warns if a connector is created or changed.
    pub(super) async fn warn_of_operator(&self) {
        let Some(worker) = self.strimzi_worker().await else {
            return;
        };
        let label = |name: &str| {
            worker
                .labels
                .get(&format!("strimzi.io/{name}"))
                .map(String::as_str)
        };
        let text = if label("kind") == Some("KafkaMirrorMaker2") {
            "Strimzi's operator deletes connectors that are added to a `KafkaMirrorMaker2`; use another cluster".to_owned()
        } else {
            format!(
                "if this cluster has `strimzi.io/use-connector-resources`, Strimzi's operator deletes connectors that \
                 have no `KafkaConnector` resource, and reverts changes to the others. Apply resources with `kubectl` \
                 instead; `kcctl replicate` prints them with `--strimzi {}/{}`",
                label("namespace").unwrap_or("NAMESPACE"),
                label("cluster").unwrap_or("NAME")
            )
        };
        self.printer.warning(&sanitize_line(&text));
    }
}
