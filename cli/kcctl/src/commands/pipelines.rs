//! The commands for an existing pipeline. The server plans, checks and judges it; kcctl only prints the answers.

pub(crate) mod delete;
pub(super) mod lifecycle;
pub(super) mod patch;
pub(crate) mod plan;
pub(super) mod show;

use towpath_wire::v1::Pipeline;

use crate::api::ApiError;
use crate::session::Session;

/// Returns the names of the pipeline's connectors: the source, and then the sinks.
pub(super) fn connectors_of(pipeline: Pipeline) -> Vec<String> {
    let sinks = pipeline.targets.into_iter().map(|target| target.sink);
    std::iter::once(pipeline.source).chain(sinks).collect()
}

impl Session<'_> {
    /// Returns the pipeline with this name, unless a connector has the name. Only lists are read, because they omit
    /// what the caller may not see, whereas a request by name would be denied and audited.
    pub(super) async fn resolve_pipeline(&self, name: &str) -> Result<Option<Pipeline>, ApiError> {
        let mut pipelines = match self.cluster.pipelines().await {
            Err(error) if error.is_transient() || matches!(error, ApiError::Unauthorized) => {
                return Err(error);
            }
            // Treat other errors as an empty list, because Kafka Connect or a gateway may lack the route.
            listed => listed.unwrap_or_default(),
        };
        pipelines.retain(|pipeline| pipeline.name == name);
        if pipelines.is_empty() || self.cluster.names().await?.iter().any(|other| other == name) {
            return Ok(None);
        }
        if pipelines.len() > 1 {
            // The server decides what an ambiguous name means.
            return self.cluster.pipeline(name).await.map(Some);
        }
        Ok(pipelines.pop())
    }

    /// Sends a request that creates, changes or deletes a pipeline, or its dry run. All of them are safe to repeat.
    pub(super) async fn submit_pipeline<T>(
        &self,
        is_dry_run: bool,
        request: impl AsyncFn() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let result = self.with_worker(request).await;
        if !is_dry_run && matches!(result, Err(ApiError::Lost { .. } | ApiError::TimedOut { .. })) {
            self.printer.warning(
                "the server may still complete the request; check with `kcctl get pipelines`, or repeat this command",
            );
        }
        result
    }
}
