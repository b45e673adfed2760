//! Reads and changes log levels.

use std::collections::BTreeMap;

use percent_encoding::utf8_percent_encode;
use reqwest::Method;
use serde_json::json;
use towpath_rest::logs::LoggerLevel;
use towpath_wire::v1;
use towpath_wire::v1::workers_client::WorkersClient;

use super::ApiError;
use super::cluster::Cluster;
use super::rest::ENCODED;

/// A request to change the level of a logger.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LevelChange<'a> {
    pub(crate) logger: &'a str,
    pub(crate) level: &'a str,
    /// Whether to change all Kafka Connect workers, not only the one that receives the request.
    pub(crate) is_cluster_wide: bool,
}

impl Cluster {
    pub(crate) async fn loggers(&self) -> Result<BTreeMap<String, LoggerLevel>, ApiError> {
        match self {
            Self::Rest(rest) => rest.get("/admin/loggers").await,
            Self::Grpc(grpc) => {
                let answer = grpc
                    .ask(WorkersClient::list_loggers, v1::ListLoggersRequest {})
                    .await?;
                let loggers = answer.loggers.into_iter().map(|logger| {
                    let level = logger.level;
                    let last_modified = logger.last_modified;
                    (logger.name, LoggerLevel { level, last_modified })
                });
                Ok(loggers.collect())
            }
        }
    }

    pub(crate) async fn logger(&self, name: &str) -> Result<LoggerLevel, ApiError> {
        match self {
            Self::Rest(rest) => rest.get(&logger_path(name)).await,
            Self::Grpc(_) => {
                let found = self.loggers().await?.remove(name);
                found.ok_or_else(|| ApiError::refused(404, &format!("Logger {name} not found.")))
            }
        }
    }

    /// Returns the names of the changed loggers. The list is empty for cluster scope, where Kafka Connect does not
    /// report them.
    pub(crate) async fn set_log_level(&self, change: LevelChange<'_>) -> Result<Vec<String>, ApiError> {
        match self {
            Self::Rest(rest) => {
                let scope = if change.is_cluster_wide {
                    "cluster"
                } else {
                    "worker"
                };
                let path = format!("{}?scope={scope}", logger_path(change.logger));
                let body = json!({ "level": change.level });
                let answer = rest.send(Method::PUT, &path, Some(&body)).await?;
                if answer.body.is_empty() {
                    return Ok(Vec::new());
                }
                rest.parse(&answer.body)
            }
            Self::Grpc(grpc) => {
                let request = v1::SetLogLevelRequest {
                    logger: change.logger.to_owned(),
                    level: change.level.to_owned(),
                };
                let answer = grpc.ask(WorkersClient::set_log_level, request).await?;
                Ok(answer.changed)
            }
        }
    }
}

fn logger_path(name: &str) -> String {
    format!("/admin/loggers/{}", utf8_percent_encode(name, ENCODED))
}
