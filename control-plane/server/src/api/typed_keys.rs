//! Converts key definitions and validation results, which workers send as Kafka Connect's JSON, to gRPC messages. A
//! missing or unknown value becomes the field's default, because the worker may run another version.

use serde_json::Value;
use towpath_types::ErrorCode;
use towpath_wire::v1;

use crate::error::ApiError;

pub(super) fn definitions(keys_json: &str) -> Result<Vec<v1::KeyDefinition>, ApiError> {
    Ok(items(&parse(keys_json)?).map(definition).collect())
}

pub(super) fn validation(answer: v1::ValidationAnswer) -> Result<v1::ValidateResponse, ApiError> {
    let infos = parse(&answer.config_infos_json)?;
    Ok(v1::ValidateResponse {
        keys: items(&infos["configs"]).map(key_validation).collect(),
        groups: texts(&infos["groups"]),
        error_codes: error_codes(&answer).collect(),
        config_infos_json: answer.config_infos_json,
        error_count: answer.error_count,
        warnings: answer.warnings,
    })
}

/// The message and code of each error that clients act on. The other causes are only for the checks of a pipeline.
pub(super) fn error_codes(answer: &v1::ValidationAnswer) -> impl Iterator<Item = (String, String)> {
    let is_public = |cause: &&v1::ValidationCause| {
        ErrorCode::from_name(&cause.code).is_some_and(|code| code != ErrorCode::Unrecognized)
    };
    answer
        .causes
        .iter()
        .filter(is_public)
        .map(|cause| (cause.message.clone(), cause.code.clone()))
}

fn key_validation(info: &Value) -> v1::KeyValidation {
    let key = &info["definition"];
    let value = &info["value"];
    v1::KeyValidation {
        name: text(&value["name"])
            .or_else(|| text(&key["name"]))
            .unwrap_or_default(),
        definition: key.is_object().then(|| definition(key)),
        value: text(&value["value"]),
        errors: texts(&value["errors"]),
        recommended_values: texts(&value["recommended_values"]),
        visible: value["visible"].as_bool().unwrap_or(true),
    }
}

fn definition(key: &Value) -> v1::KeyDefinition {
    let variant = |prefix: &str, field: &str| format!("{prefix}_{}", key[field].as_str().unwrap_or_default());
    let kind = v1::KeyType::from_str_name(&variant("KEY_TYPE", "type"));
    let importance = v1::KeyImportance::from_str_name(&variant("KEY_IMPORTANCE", "importance"));
    let width = v1::KeyWidth::from_str_name(&variant("KEY_WIDTH", "width"));
    let order = key["order_in_group"].as_i64();
    v1::KeyDefinition {
        name: text(&key["name"]).unwrap_or_default(),
        r#type: kind.unwrap_or_default().into(),
        required: key["required"].as_bool().unwrap_or_default(),
        default_value: text(&key["default_value"]),
        importance: importance.unwrap_or_default().into(),
        documentation: text(&key["documentation"]).unwrap_or_default(),
        group: text(&key["group"]).unwrap_or_default(),
        order_in_group: order.and_then(|order| i32::try_from(order).ok()).unwrap_or(-1),
        width: width.unwrap_or_default().into(),
        display_name: text(&key["display_name"]).unwrap_or_default(),
        dependents: texts(&key["dependents"]),
    }
}

fn parse(json: &str) -> Result<Value, ApiError> {
    serde_json::from_str(json).map_err(|error| ApiError::Internal(Box::new(error)))
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn texts(array: &Value) -> Vec<String> {
    items(array).filter_map(text).collect()
}
