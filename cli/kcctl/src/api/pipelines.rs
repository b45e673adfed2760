//! Checks, creates, changes, reads and deletes pipelines. REST and gRPC use the same message types.

use percent_encoding::utf8_percent_encode;
use reqwest::Method;
use serde_json::{Value, json};
use towpath_wire::v1;
use towpath_wire::v1::pipelines_client::PipelinesClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::ENCODED;
use crate::kafka_connect_text;
use crate::untrusted_text::sanitize_trace;

const WHAT: &str = "a pipeline";
/// The request fields that older servers lack. Their REST API rejects them, but their gRPC API would ignore them.
const SHAPING_FIELDS: [&str; 6] = [
    "conditions",
    "target_schemas",
    "embeds",
    "remove_conditions",
    "remove_target_schemas",
    "remove_embeds",
];

/// The fields that servers lack until a later release than [`SHAPING_FIELDS`].
const COLUMN_FIELDS: [&str; 5] = [
    "exclude_columns",
    "masks",
    "remove_exclude_columns",
    "remove_masks",
    "update_rules",
];

impl Client for PipelinesClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn pipelines(&self) -> Result<Vec<v1::Pipeline>, ApiError> {
        let listed: v1::ListPipelinesResponse = self.require_pipelines(match self {
            Self::Rest(rest) => rest.get("/pipelines").await,
            Self::Grpc(grpc) => grpc.ask(PipelinesClient::list, v1::ListPipelinesRequest {}).await,
        })?;
        Ok(listed.pipelines)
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
        let body = self.supported_body(json!(request)).await?;
        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "/check");
                rest.send_long(Method::POST, &path, Some(&body)).await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::check, request.clone()).await,
        })
    }

    pub(crate) async fn create_pipeline(
        &self,
        request: &v1::CreatePipelineRequest,
    ) -> Result<v1::PipelinePlan, ApiError> {
        let body = self.supported_body(json!(request)).await?;
        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "");
                rest.send_long(Method::PUT, &path, Some(&body)).await
            }
            Self::Grpc(grpc) => grpc.ask_long(PipelinesClient::create, request.clone()).await,
        })
    }

    pub(crate) async fn change_pipeline(
        &self,
        request: &v1::ChangePipelineRequest,
    ) -> Result<v1::PipelinePlan, ApiError> {
        let body = self.supported_body(json!(request)).await?;
        self.require_pipelines(match self {
            Self::Rest(rest) => {
                let path = pipeline_path(&request.name, "");
                rest.send_long(Method::PATCH, &path, Some(&body)).await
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

    /// Omits the unused fields that an older server would reject. Fails if the server would ignore a used one.
    async fn supported_body(&self, mut body: Value) -> Result<Value, ApiError> {
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|name, value| match name.as_str() {
                "adopt" => *value == json!(true),
                "update_rules" => !value.is_null(),
                name => {
                    !(SHAPING_FIELDS.contains(&name) || COLUMN_FIELDS.contains(&name)) || *value != json!([])
                }
            });
        }

        let uses = |names: &[&str]| names.iter().any(|name| body.get(name).is_some());
        let uses_shaping = uses(&SHAPING_FIELDS);
        let uses_columns = uses(&COLUMN_FIELDS);
        if let Self::Grpc(grpc) = self
            && (uses_shaping || uses_columns)
        {
            let listed = Box::pin(grpc.ask(PipelinesClient::list, v1::ListPipelinesRequest {})).await;
            let listed = self.require_pipelines(listed)?;
            if uses_columns && !listed.supports_column_rules {
                return Err(ApiError::NoColumnRules);
            }
            if !listed.supports_shaping {
                return Err(ApiError::NoShaping);
            }
        }
        Ok(body)
    }

    /// Maps the error for an unknown route or method to `NoPipelines`, and that for an unknown field to its feature.
    fn require_pipelines<T>(&self, answer: Result<T, ApiError>) -> Result<T, ApiError> {
        let answer = answer.map_err(|error| match self {
            Self::Rest(rest) => rest.map_unsupported(error, WHAT),
            Self::Grpc(_) => map_unsupported(error, WHAT),
        });
        let lacks = |names: &[&str], message: &str| {
            let mut names = names.iter();
            names.any(|name| kafka_connect_text::is_unknown_field(message, name))
        };
        answer.map_err(|error| match error {
            ApiError::Refused {
                code: None, message, ..
            } if lacks(&SHAPING_FIELDS, &message) => ApiError::NoShaping,
            ApiError::Refused {
                code: None, message, ..
            } if lacks(&COLUMN_FIELDS, &message) => ApiError::NoColumnRules,
            ApiError::NeedsTowpath { url, .. } => ApiError::NoPipelines { url },
            // Sanitize the message, because it may quote a database's names and errors.
            ApiError::Refused {
                status,
                code,
                message,
            } => ApiError::from_response(status, code, &sanitize_trace(&message)),
            other => other,
        })
    }
}

fn pipeline_path(name: &str, rest: &str) -> String {
    format!("/pipelines/{}{rest}", utf8_percent_encode(name, ENCODED))
}
