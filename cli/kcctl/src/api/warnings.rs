//! Warnings about settings that are not honored, in the format of Towpath's REST API.

use std::fmt;

use serde::{Deserialize, Serialize};
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::rest::connector_path;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ConfigWarning {
    pub(crate) key: String,
    pub(crate) message: String,
    pub(crate) kind: WarningKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum WarningKind {
    Unknown,
    Blocking,
    Unresolved,
    /// A setting that the connector inherits from the worker configuration.
    Worker,
    /// An informational warning. Also used for unknown kinds from a newer server.
    #[serde(other)]
    Advisory,
}

/// Formats the warning as one line that is safe to print on a terminal.
impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&sanitize_line(&format!("`{}`: {}", self.key, self.message)))
    }
}

impl Cluster {
    /// Returns the settings of a stored connector that are not honored. Kafka Connect reports none.
    pub(crate) async fn warnings(&self, name: &str) -> Result<Vec<ConfigWarning>, ApiError> {
        match self {
            Self::Rest(rest) => {
                match rest.get(&connector_path(name, "/warnings")).await {
                    Ok(Warnings { warnings }) => Ok(warnings),
                    // A proxy in front of Kafka Connect may forbid the paths that it does not know.
                    Err(error) if error.is_not_found() || error.is_forbidden() => Ok(Vec::new()),
                    Err(error) => Err(error),
                }
            }
            Self::Grpc(grpc) => {
                let request = v1::GetWarningsRequest { name: name.into() };
                let answer = grpc.ask(ConnectorsClient::get_warnings, request).await?;
                Ok(answer.warnings.into_iter().map(Into::into).collect())
            }
        }
    }
}

impl From<v1::ConfigWarning> for ConfigWarning {
    fn from(warning: v1::ConfigWarning) -> Self {
        let kind = match warning.kind() {
            v1::ConfigWarningKind::Unknown => WarningKind::Unknown,
            v1::ConfigWarningKind::Blocking => WarningKind::Blocking,
            v1::ConfigWarningKind::Unresolved => WarningKind::Unresolved,
            v1::ConfigWarningKind::Worker => WarningKind::Worker,
            v1::ConfigWarningKind::Advisory | v1::ConfigWarningKind::Unspecified => WarningKind::Advisory,
        };
        Self {
            key: warning.key,
            message: warning.message,
            kind,
        }
    }
}

#[derive(Deserialize)]
struct Warnings {
    warnings: Vec<ConfigWarning>,
}
