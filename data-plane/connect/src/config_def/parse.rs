//! Parses and validates a single key. As in Kafka, if parsing fails, the error is recorded and the validator still runs
//! on null.

use std::collections::HashSet;

use super::{ConfigKey, ConfigType, ConfigValue, Default};
use crate::config::{ConfigMap, Password};
use crate::data::java_text;

/// The result of parsing and validating one key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyResult {
    /// The name of the key.
    pub name: String,
    /// The parsed value, or null if parsing failed.
    pub value: ConfigValue,
    /// All error messages for the key, worded as in Kafka Connect.
    pub errors: Vec<String>,
}

impl towpath_types::KeyErrors for KeyResult {
    fn key(&self) -> &str {
        &self.name
    }

    fn add_error(&mut self, message: String) {
        self.errors.push(message);
    }
}

/// Parses `text` as a value of the given type.
///
/// # Errors
/// A message that does not name the key, for example `Not a number of type INT`.
pub fn parse_value(kind: ConfigType, text: &str) -> Result<ConfigValue, String> {
    // Like Java's `trim`, strips spaces and the ASCII control characters below them.
    let trimmed = text.trim_matches(|c| c <= ' ');
    Ok(match kind {
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("true") => ConfigValue::Boolean(true),
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("false") => ConfigValue::Boolean(false),
        ConfigType::Boolean => return Err("Expected value to be either true or false".to_owned()),
        ConfigType::String => ConfigValue::String(trimmed.to_owned()),
        ConfigType::Int => ConfigValue::Int(number(kind, trimmed)?),
        ConfigType::Short => ConfigValue::Short(number(kind, trimmed)?),
        ConfigType::Long => ConfigValue::Long(number(kind, trimmed)?),
        ConfigType::Double => {
            ConfigValue::Double(java_text::parse_float64(trimmed).ok_or_else(|| not_a_number(kind))?)
        }
        ConfigType::List if trimmed.is_empty() => ConfigValue::List(Vec::new()),
        ConfigType::List => {
            ConfigValue::List(trimmed.split(',').map(|item| item.trim().to_owned()).collect())
        }
        // Whether the class exists is checked later, against the `PluginSet`.
        ConfigType::Class if trimmed.is_empty() => return Err(format!("Class {text} could not be found.")),
        ConfigType::Class => ConfigValue::Class(trimmed.to_owned()),
        ConfigType::Password => ConfigValue::Password(Password::new(trimmed)),
    })
}

fn number<N: std::str::FromStr>(kind: ConfigType, text: &str) -> Result<N, String> {
    text.parse().map_err(|_| not_a_number(kind))
}

fn not_a_number(kind: ConfigType) -> String {
    format!("Not a number of type {}", kind.name())
}

/// Parses and validates a key, collecting all errors.
pub(super) fn validate_key(key: &ConfigKey, config: &ConfigMap) -> KeyResult {
    let mut errors = Vec::new();
    let value = read(key, config, &mut errors);
    check(key, value, errors)
}

/// Parses and validates a key for use by a plugin. Unlike `validate_key`, drops duplicates from a list whose items must
/// be unique.
pub(super) fn parse_key(key: &ConfigKey, config: &ConfigMap) -> KeyResult {
    let mut errors = Vec::new();
    let mut value = read(key, config, &mut errors);
    if let ConfigValue::List(items) = &mut value
        && key
            .validator
            .is_some_and(|validator| validator.drops_repeated_items())
    {
        let mut seen = HashSet::new();
        items.retain(|item| seen.insert(item.clone()));
    }
    check(key, value, errors)
}

fn check(key: &ConfigKey, value: ConfigValue, mut errors: Vec<String>) -> KeyResult {
    if let Some(validator) = &key.validator
        && let Err(message) = validator.check(&key.name, &value)
    {
        // If the key was missing or failed to parse, the validator saw null, which most validators accept.
        errors.push(message);
    }
    KeyResult {
        name: key.name.clone(),
        value,
        errors,
    }
}

fn read(key: &ConfigKey, config: &ConfigMap, errors: &mut Vec<String>) -> ConfigValue {
    let text = match (
        config.contains_key(&key.name),
        config.get(&key.name),
        &key.default,
    ) {
        (true, Some(text), _) => text,
        (false, _, Default::Text(text)) => text.as_str(),
        (true, None, _) | (false, _, Default::Null) => return ConfigValue::Null,
        (false, _, Default::Required) => {
            errors.push(format!(
                "Missing required configuration \"{}\" which has no default value.",
                key.name
            ));
            return ConfigValue::Null;
        }
    };

    parse_value(key.kind, text).unwrap_or_else(|problem| {
        let shown = if key.kind == ConfigType::Password {
            "[hidden]"
        } else {
            text
        };
        errors.push(format!(
            "Invalid value {shown} for configuration {}: {problem}",
            key.name
        ));
        ConfigValue::Null
    })
}
