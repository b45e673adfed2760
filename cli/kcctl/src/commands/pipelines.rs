//! The commands for an existing pipeline. The server plans, checks and judges it; kcctl only prints the answers.

pub(super) mod delete;
pub(super) mod patch;
pub(super) mod plan;
pub(super) mod show;

use crate::api::ApiError;
use crate::session::Session;

impl Session<'_> {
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
