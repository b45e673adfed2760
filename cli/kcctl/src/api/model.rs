//! Response types, in the format of the REST API. `-o json` prints the same format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_types::{ConnectorConfig, ErrorCode};

use super::{ConfigWarning, WarningKind};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ServerInfo {
    pub(crate) version: String,
    #[serde(default)]
    pub(crate) commit: String,
    #[serde(default)]
    pub(crate) kafka_cluster_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) towpath_version: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ConnectorInfo {
    pub(crate) name: String,
    pub(crate) config: ConnectorConfig,
    #[serde(default)]
    pub(crate) tasks: Vec<TaskRef>,
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TaskRef {
    pub(crate) connector: String,
    pub(crate) task: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ConnectorStatus {
    pub name: String,
    pub connector: UnitStatus,
    #[serde(default)]
    pub tasks: Vec<TaskStatus>,
    #[serde(rename = "type", default)]
    pub kind: String,
    /// Whether the connector runs natively or in Java. Set only if its class is installed both natively and as a jar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub implementation: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct UnitStatus {
    pub state: String,
    #[serde(default)]
    pub worker_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TaskStatus {
    pub id: u32,
    #[serde(flatten)]
    pub status: UnitStatus,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TaskConfig {
    pub(crate) id: TaskRef,
    pub(crate) config: ConnectorConfig,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Offsets {
    pub(crate) offsets: Vec<Offset>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Offset {
    pub(crate) partition: Value,
    #[serde(default)]
    pub(crate) offset: Value,
}

/// The response to a validation request: key definitions and errors.
#[derive(Debug, Deserialize)]
pub(crate) struct ConfigInfos {
    pub(crate) error_count: u64,
    #[serde(default)]
    configs: Vec<ConfigInfo>,
    /// Warnings about settings. Empty for Kafka Connect, which reports none.
    #[serde(default)]
    pub(crate) warnings: Vec<ConfigWarning>,
    #[serde(default)]
    pub(crate) error_codes: ErrorCodes,
}

/// The codes of a validation's errors, by message.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ErrorCodes(BTreeMap<String, String>);

impl ErrorCodes {
    pub(crate) fn get(&self, message: &str) -> Option<ErrorCode> {
        ErrorCode::from_name(self.0.get(message)?)
    }
}

impl FromIterator<(String, String)> for ErrorCodes {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(codes: I) -> Self {
        Self(codes.into_iter().collect())
    }
}

#[derive(Debug, Deserialize)]
struct ConfigInfo {
    definition: Option<ConfigKey>,
    value: Option<ConfigValue>,
}

#[derive(Debug, Deserialize)]
struct ConfigKey {
    name: String,
    default_value: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ConfigValue {
    name: String,
    #[serde(default)]
    errors: Option<Vec<String>>,
}

impl ConfigInfos {
    /// Every defined key with its default, which is empty if there is none.
    pub(crate) fn defaults(&self) -> BTreeMap<&str, &str> {
        let keys = self
            .configs
            .iter()
            .filter_map(|config| config.definition.as_ref());
        keys.map(|key| {
            (
                key.name.as_str(),
                key.default_value.as_deref().unwrap_or_default(),
            )
        })
        .collect()
    }

    /// Turns conflicts with other connectors into warnings. Validation assumes that the connector will run, but the
    /// server stores a stopped one despite a conflict.
    pub(crate) fn assume_stopped(&mut self) {
        for value in self.configs.iter_mut().filter_map(|config| config.value.as_mut()) {
            let Some(errors) = &mut value.errors else { continue };
            let is_conflict =
                |error: &mut String| self.error_codes.get(error) == Some(ErrorCode::ResourceInUse);
            for error in errors.extract_if(.., is_conflict) {
                self.error_count = self.error_count.saturating_sub(1);
                self.warnings.push(ConfigWarning {
                    key: value.name.clone(),
                    message: format!("this connector should stay stopped, because {error}"),
                    kind: WarningKind::Advisory,
                });
            }
        }
    }

    /// Returns the keys that have errors, in response order.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&str, &[String])> {
        let values = self.configs.iter().filter_map(|config| config.value.as_ref());
        values.filter_map(|value| {
            Some((
                value.name.as_str(),
                value.errors.as_deref().filter(|errors| !errors.is_empty())?,
            ))
        })
    }
}
