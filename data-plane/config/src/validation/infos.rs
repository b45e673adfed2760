//! The REST API's `ConfigInfos` response and its parts. The fields and their order match Kafka Connect.

use serde::Serialize;
use towpath_connect::ConfigKey;
use towpath_connect::config_def::{Default, KeyResult, Recommend, parse_value};
use towpath_plugin_catalog::ConfigValueInfo;

/// The result of validating a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigInfos {
    /// `connector.class` as submitted.
    pub name: String,
    pub error_count: usize,
    pub groups: Vec<String>,
    pub configs: Vec<ConfigInfo>,
}

/// The definition of one key, if it has one, and its validation result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigInfo {
    pub definition: Option<ConfigKeyInfo>,
    pub value: Option<ConfigValueInfo>,
}

/// The definition of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigKeyInfo {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub required: bool,
    pub default_value: Option<String>,
    pub importance: &'static str,
    pub documentation: String,
    pub group: Option<String>,
    pub order_in_group: i32,
    pub width: &'static str,
    pub display_name: String,
    pub dependents: Vec<String>,
}

impl ConfigInfos {
    /// Every error message, in order.
    pub fn errors(&self) -> impl Iterator<Item = &str> {
        self.configs
            .iter()
            .filter_map(|config| config.value.as_ref())
            .flat_map(|value| value.errors.iter().map(String::as_str))
    }
}

impl ConfigKeyInfo {
    pub(crate) fn new(key: &ConfigKey) -> Self {
        Self {
            name: key.name.clone(),
            kind: key.kind.name(),
            required: key.default == Default::Required,
            default_value: default_text(key),
            importance: key.importance.name(),
            documentation: key.documentation.clone(),
            group: key.group.clone(),
            order_in_group: key.order_in_group,
            width: key.width.name(),
            display_name: key.display_name.clone(),
            dependents: key.dependents.clone(),
        }
    }
}

pub(super) fn value_info(result: &KeyResult, key: Option<&ConfigKey>, visible: bool) -> ConfigValueInfo {
    let recommended_values = match key.map(|key| &key.recommend) {
        Some(Recommend::Values(values)) => values.clone(),
        Some(Recommend::Nothing) | None => Vec::new(),
    };
    ConfigValueInfo {
        name: result.name.clone(),
        value: result.value.to_text(),
        recommended_values,
        errors: result.errors.clone(),
        visible,
    }
}

/// Formats a key's default. It is parsed like any value, so that lists are normalized and secrets are hidden.
fn default_text(key: &ConfigKey) -> Option<String> {
    let Default::Text(text) = &key.default else {
        return None;
    };
    parse_value(key.kind, text).map_or_else(|_| Some(text.clone()), |value| value.to_text())
}
