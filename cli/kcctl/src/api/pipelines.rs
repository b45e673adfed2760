//! Checks, creates, changes, reads and deletes pipelines. REST and gRPC use the same message types.

use percent_encoding::utf8_percent_encode;
use reqwest::Method;
use serde_json::json;
use towpath_types::Protocol;
use towpath_wire::v1;
use towpath_wire::v1::pipelines_client::PipelinesClient;

use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::ENCODED;
use super::{ApiError, previous_release};
use crate::untrusted_text::sanitize_trace;

const WHAT: &str = "a pipeline";
/// The text with which the REST API of every release rejects a field that it lacks. That error has no code.
const UNKNOWN_FIELD: &str = "unknown field `";
/// What a server is too old for, if no option is to blame.
const THIS_KCCTL: &str = "this kcctl";

impl Client for PipelinesClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn pipelines(&self) -> Result<Vec<v1::Pipeline>, ApiError> {
        Ok(self.list_pipelines().await?.pipelines)
    }

    pub(crate) async fn pipeline(&self, name: &str) -> Result<v1::Pipeline, ApiError> {
        self.require_pipelines(match self {
            Self::Rest(rest) => rest.get(&pipeline_path(name, "")).await,
            Self::Grpc(grpc) => {
                let request = v1::DescribePipelineRequest {
                    name: name.to_owned(),
                };
                grpc.ask(PipelinesClient::describe, request).await
            }
        })
    }

    pub(crate) async fn check_pipeline(
        &self,
        request: &v1::CreatePipelineRequest,
    ) -> Result<v1::PipelinePlan, ApiError> {
        self.require_options(previous_release::new_option_of_create(request))
            .await?;

        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "/check");
                let body = previous_release::create_body(request);
                rest.send_long(Method::POST, &path, Some(&body)).await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::check, request.clone()).await,
        })
    }

    pub(crate) async fn create_pipeline(
        &self,
        request: &v1::CreatePipelineRequest,
    ) -> Result<v1::PipelinePlan, ApiError> {
        self.require_options(previous_release::new_option_of_create(request))
            .await?;

        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "");
                let body = previous_release::create_body(request);
                rest.send_long(Method::PUT, &path, Some(&body)).await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::create, request.clone()).await,
        })
    }

    pub(crate) async fn change_pipeline(
        &self,
        request: &v1::ChangePipelineRequest,
    ) -> Result<v1::PipelinePlan, ApiError> {
        self.require_options(previous_release::new_option_of_change(request))
            .await?;

        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "");
                rest.send_long(Method::PATCH, &path, Some(&json!(request))).await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::change, request.clone()).await,
        })
    }

    pub(crate) async fn resync_pipeline(
        &self,
        request: v1::ResyncPipelineRequest,
    ) -> Result<v1::ResyncResponse, ApiError> {
        self.require_pipelines(match self {
            Self::Rest(rest) => {
                rest.post(&pipeline_path(&request.name, "/resync"), &json!(request))
                    .await
            }
            Self::Grpc(grpc) => grpc.ask(PipelinesClient::resync, request).await,
        })
    }

    pub(crate) async fn delete_pipeline(
        &self,
        request: &v1::DeletePipelineRequest,
    ) -> Result<Vec<v1::PipelineResource>, ApiError> {
        let deleted: v1::DeletePipelineResponse = self.require_pipelines(match self {
            Self::Rest(rest) => {
                let query = format!("?dry_run={}&force={}", request.dry_run, request.force);
                rest.send_long(Method::DELETE, &pipeline_path(&request.name, &query), None)
                    .await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::delete, request.clone()).await,
        })?;
        Ok(deleted.resources)
    }

    async fn list_pipelines(&self) -> Result<v1::ListPipelinesResponse, ApiError> {
        self.require_pipelines(match self {
            Self::Rest(rest) => rest.get("/pipelines").await,
            Self::Grpc(grpc) => grpc.ask(PipelinesClient::list, v1::ListPipelinesRequest {}).await,
        })
    }

    /// Fails unless the server knows all options of a request. `new_option` is one that the previous release lacks.
    async fn require_options(&self, new_option: Option<&'static str>) -> Result<(), ApiError> {
        // REST rejects an unknown field. gRPC would silently drop it, even if it hides rows or columns.
        if new_option.is_none() && matches!(self, Self::Rest(_)) {
            return Ok(());
        }

        let listed = Box::pin(self.list_pipelines()).await?;
        if Protocol::new(listed.protocol) >= Protocol::CURRENT {
            return Ok(());
        }
        match new_option {
            None if previous_release::is_reached_by(&listed) => Ok(()),
            option => Err(ApiError::ServerTooOld {
                what: option.unwrap_or(THIS_KCCTL),
            }),
        }
    }

    /// Maps the error for an unknown route or method to `NoPipelines`, and that for an unknown field to `ServerTooOld`.
    fn require_pipelines<T>(&self, answer: Result<T, ApiError>) -> Result<T, ApiError> {
        let answer = answer.map_err(|error| match self {
            Self::Rest(rest) => rest.map_unsupported(error, WHAT),
            Self::Grpc(_) => map_unsupported(error, WHAT),
        });
        answer.map_err(|error| match error {
            ApiError::Refused {
                code: None, message, ..
            } if message.contains(UNKNOWN_FIELD) => ApiError::ServerTooOld { what: THIS_KCCTL },
            ApiError::NeedsTowpath { url, .. } => ApiError::NoPipelines { url },
            // Sanitize the message, because it may quote a database's names and errors.
            ApiError::Refused {
                status,
                code,
                message,
                ..
            } => ApiError::from_response(status, code, &sanitize_trace(&message)),
            other => other,
        })
    }
}

fn pipeline_path(name: &str, rest: &str) -> String {
    format!("/pipelines/{}{rest}", utf8_percent_encode(name, ENCODED))
}
