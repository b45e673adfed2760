//! Warns before a connector is created in a cluster that Strimzi's operator manages, because the operator may delete it.

use std::time::Duration;

use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// A proxy that does not pass gRPC on must not hold up the command.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

impl Session<'_> {
    /// Warns at most once, and not at all if the workers cannot be listed. Their start script sets the labels.
    pub(super) async fn warn_of_operator(&self) {
        if !self.should_look_for_operator.take() || !self.has_warnings().await {
            return;
        }
        let Ok(Ok(workers)) = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(self.cluster.workers())).await
        else {
            return;
        };
        let Some(worker) = workers
            .iter()
            .find(|worker| worker.labels.contains_key("strimzi.io/kind"))
        else {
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
