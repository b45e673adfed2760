//! The JSON of configuration warnings, which Kafka Connect does not have.

use axum::response::Response;
use serde_json::{Map, Value, json};
use towpath_wire::v1::{ConfigWarning, ValidationAnswer};

use super::reply;
use crate::app::App;
use crate::error::ApiError;

/// Handles `GET /connectors/{name}/warnings`.
pub(super) async fn list(app: &App, name: &str) -> Result<Response, ApiError> {
    let warnings = app.warnings(name).await?;
    Ok(reply::ok(&json!({ "warnings": to_json(&warnings) })))
}

/// Responds with a validation result plus a `warnings` field.
pub(super) fn with_validation(answer: &ValidationAnswer) -> Result<Response, ApiError> {
    let mut infos: Map<String, Value> = serde_json::from_str(&answer.config_infos_json)
        .map_err(|error| ApiError::Internal(Box::new(error)))?;
    infos.insert("warnings".to_owned(), to_json(&answer.warnings));
    Ok(reply::ok(&infos))
}

fn to_json(warnings: &[ConfigWarning]) -> Value {
    let one = |warning: &ConfigWarning| {
        let kind = warning
            .kind()
            .as_str_name()
            .trim_start_matches("CONFIG_WARNING_KIND_");
        json!({"key": warning.key, "message": warning.message, "kind": kind})
    };
    warnings.iter().map(one).collect()
}
