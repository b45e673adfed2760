//! Lists plugins and validates configurations.

use percent_encoding::utf8_percent_encode;
use reqwest::Method;
use serde_json::{Map, Value, json};
use towpath_rest::plugins::PluginInfo;
use towpath_types::ConnectorConfig;
use towpath_wire::v1;
use towpath_wire::v1::plugins_client::PluginsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel};
use super::model::ConfigInfos;
use super::rest::ENCODED;

impl Client for PluginsClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn plugins(&self) -> Result<Vec<PluginInfo>, ApiError> {
        match self {
            Self::Rest(rest) => rest.get("/connector-plugins?connectorsOnly=false").await,
            Self::Grpc(grpc) => {
                let request = v1::ListPluginsRequest {
                    connectors_only: false,
                };
                let answer = grpc.ask(PluginsClient::list, request).await?;
                Ok(answer.plugins.into_iter().map(Into::into).collect())
            }
        }
    }

    /// The configuration keys of a plugin, as the server describes them.
    pub(crate) async fn plugin_keys(&self, name: &str) -> Result<Vec<Map<String, Value>>, ApiError> {
        match self {
            Self::Rest(rest) => rest.get(&plugin_path(name, "/config")).await,
            Self::Grpc(grpc) => {
                let request = v1::DescribePluginRequest { name: name.into() };
                let answer = grpc.ask(PluginsClient::describe, request).await?;
                serde_json::from_str(&answer.keys_json).map_err(|error| grpc.unexpected_response(&error))
            }
        }
    }

    pub(crate) async fn validate(
        &self,
        plugin: &str,
        config: &ConnectorConfig,
    ) -> Result<ConfigInfos, ApiError> {
        match self {
            Self::Rest(rest) => {
                // Kafka Connect ignores the `warnings` parameter.
                let path = plugin_path(plugin, "/config/validate?warnings=true");
                let answer = rest.send(Method::PUT, &path, Some(&json!(config))).await?;
                rest.parse(&answer.body)
            }
            Self::Grpc(grpc) => {
                let request = v1::ValidateRequest {
                    plugin: plugin.to_owned(),
                    config: Some(config.into()),
                };
                let answer = grpc.ask(PluginsClient::validate, request).await?;
                let mut infos: ConfigInfos = serde_json::from_str(&answer.config_infos_json)
                    .map_err(|error| grpc.unexpected_response(&error))?;
                infos.warnings = answer.warnings.into_iter().map(Into::into).collect();
                infos.error_codes = answer.error_codes.into_iter().collect();
                Ok(infos)
            }
        }
    }
}

fn plugin_path(name: &str, rest: &str) -> String {
    format!("/connector-plugins/{}{rest}", utf8_percent_encode(name, ENCODED))
}
