//! Previews transforms. Only workers have plugins, so the transforms run on a worker that has the connector's plugin.

use towpath_types::ConnectorConfig;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use super::asking::error_from_answer;
use super::shown::shown;
use crate::error::ApiError;

impl App {
    /// Runs a JSON array of records through the transforms of `config`, and returns the worker's result as JSON.
    pub(crate) async fn preview(
        &self,
        config: &ConnectorConfig,
        records_json: String,
    ) -> Result<String, ApiError> {
        let class = config
            .get("connector.class")
            .ok_or_else(|| ApiError::NoConnectorType { shown: shown(config) })?;
        let request = Request::PreviewTransforms(v1::PreviewTransforms {
            config: Some(config.into()),
            records_json,
        });

        let selector = config.get("worker.selector").unwrap_or_default();
        let workers = || async {
            let workers = self.workers_with(class).await?;
            Ok(self.chosen_first(workers, selector))
        };

        match self.ask_with_retries(workers, &request).await? {
            Answer::TransformsPreviewed(answer) => Ok(answer.preview_json),
            other => Err(error_from_answer(other)),
        }
    }
}
