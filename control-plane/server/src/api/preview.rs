//! The preview of sample records through a configuration's transforms.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::entities::Config;
use super::operation::{Answer, Call, Operation};
use crate::error::ApiError;
use crate::guard::Need;
use crate::guard::Role::Editor;
use crate::rest::query::bad_query;
use crate::rest::{body, reply};

/// The size limit of a request, which is enough for twenty change events with their schemas.
const MAX_BODY_BYTES: usize = 256 * 1024;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::audited("transforms.preview", Need::Anywhere(Editor))
            .rest("POST /transforms/preview", "previewTransforms", preview)
            .summary("Run sample records through the transforms of a configuration")
            .description(
                "Only native transforms and predicates run, without converters. Config provider references are not \
                 resolved.",
            )
            .not_in_kafka_connect()
            .body::<PreviewRequest>()
            .max_body_bytes(MAX_BODY_BYTES)
            .returns::<Preview>(200, "The result, also if a transform failed on a record.")
            .error(400, "The configuration or a record is invalid, or the output is too large.")
            .error(413, "The body is larger than 256 KiB.")
            .error(503, "No connected worker can run a preview now."),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PreviewRequest {
    /// Needs `connector.class` and the keys of the transforms. `name` selects the tenant, as in a validation.
    #[schemars(with = "Config")]
    config: Value,
    /// At most 20, each with `topic` and optionally `partition`, `timestamp`, `key`, `key_schema`, `value`,
    /// `value_schema`, `headers` and, for a sink, `offset`. Data and schemas are in JsonConverter's notation.
    records: Vec<Map<String, Value>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TransformsPreview")]
struct Preview {
    /// Settings of the transforms that the preview or the connector does not honor.
    warnings: Vec<String>,
    /// One for each record, in order.
    results: Vec<RecordResult>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
struct RecordResult {
    /// The record after each transform that it passed. The last one is the output, unless it was dropped or failed.
    steps: Vec<Step>,
    /// The alias of the transform that dropped the record.
    dropped_by: Option<String>,
    /// Why a transform failed, or why the tenant may not write the record.
    error: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
struct Step {
    /// The transform's alias.
    transform: String,
    record: Map<String, Value>,
}

async fn preview(call: Call) -> Answer {
    // Do not use serde's message, which may quote a record or a password.
    let request: PreviewRequest = serde_json::from_slice(&call.body).map_err(|error| {
        bad_query(format!(
            "The body is wrong at line {}, column {}: it needs exactly `config`, an object, and `records`, a list of \
             objects",
            error.line(),
            error.column()
        ))
    })?;
    let config = body::config(request.config.to_string().as_bytes())?;
    let records = Value::from(request.records).to_string();
    let json = call.app.preview(&config, records).await?;
    let preview: Preview =
        serde_json::from_str(&json).map_err(|error| ApiError::Internal(Box::new(error)))?;
    Ok(reply::ok(&preview))
}
