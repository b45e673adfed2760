//! Converts the fields of a parsed document to strings, states and configurations.

use serde_json::{Map, Value};
use towpath_types::{ConnectorConfig, TargetState};

use super::DocumentError;

pub(super) fn invalid(key: &str, expected: &'static str, origin: &str) -> DocumentError {
    DocumentError::Value {
        origin: origin.to_owned(),
        key: key.to_owned(),
        expected,
    }
}

/// Returns a string, number or boolean as the text that was written.
fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

pub(super) fn text(
    members: &Map<String, Value>,
    key: &str,
    origin: &str,
) -> Result<Option<String>, DocumentError> {
    let value = members.get(key).filter(|value| !value.is_null());
    let text = |value| scalar(value).ok_or_else(|| invalid(key, "a string, a number or a boolean", origin));
    value.map(text).transpose()
}

/// Reads a boolean in any of the spellings that Kubernetes accepts in YAML.
pub(super) fn flag(
    members: &Map<String, Value>,
    key: &str,
    origin: &str,
) -> Result<Option<bool>, DocumentError> {
    let parse = |text: String| match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(invalid(key, "true or false", origin)),
    };
    text(members, key, origin)?.map(parse).transpose()
}

pub(super) fn object<'a>(
    members: &'a Map<String, Value>,
    key: &str,
    origin: &str,
) -> Result<Option<&'a Map<String, Value>>, DocumentError> {
    match members.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Object(object)) => Ok(Some(object)),
        Some(_) => Err(invalid(key, "an object", origin)),
    }
}

pub(super) fn state(
    members: &Map<String, Value>,
    key: &'static str,
    origin: &str,
) -> Result<Option<TargetState>, DocumentError> {
    let state = text(members, key, origin)?.map(|word| word.parse()).transpose();
    state.map_err(|source| DocumentError::State {
        origin: origin.to_owned(),
        key,
        source,
    })
}

/// Reads a configuration. A list becomes comma-separated text, which is how Kafka Connect writes lists.
pub(super) fn config(members: &Map<String, Value>, origin: &str) -> Result<ConnectorConfig, DocumentError> {
    let mut config = ConnectorConfig::new();
    for (key, value) in members {
        let text = match value {
            Value::Array(items) => {
                let item = |item| scalar(item).filter(|text| !text.contains(','));
                let items: Option<Vec<_>> = items.iter().map(item).collect();
                let expected = "a list of strings without commas, or one quoted string";
                Some(items.ok_or_else(|| invalid(key, expected, origin))?.join(","))
            }
            Value::Object(_) => return Err(invalid(key, "a string, a number, a boolean or a list", origin)),
            value => scalar(value),
        };
        config.extend([(key.clone(), text)]);
    }
    Ok(config)
}
