//! Creates a source or sink connector instance from a plugin.

use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::{ConfigMap, ConnectorContext, ConnectorError, Result, SinkConnector, SourceConnector};

use crate::{Constructor, InstalledPlugin};

/// Dispatches the calls common to sources and sinks. For other calls, match on the variant.
pub enum ConnectorInstance {
    Source(Box<dyn SourceConnector>),
    Sink(Box<dyn SinkConnector>),
}

impl std::fmt::Debug for ConnectorInstance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ConnectorInstance")
            .field(&self.task_class())
            .finish()
    }
}

impl ConnectorInstance {
    /// Creates an instance of the plugin. Fails with `Bug` if the plugin is not a connector.
    pub fn new(plugin: &InstalledPlugin) -> Result<Self> {
        match &plugin.constructor {
            Constructor::Source(new) => Ok(Self::Source(new())),
            Constructor::Sink(new) => Ok(Self::Sink(new())),
            Constructor::Converter(_)
            | Constructor::HeaderConverter(_)
            | Constructor::Transform(_)
            | Constructor::Predicate(_) => Err(ConnectorError::bug(format!(
                "plugin {} is not a connector",
                plugin.class
            ))),
        }
    }

    pub async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        match self {
            Self::Source(connector) => connector.start(context, config).await,
            Self::Sink(connector) => connector.start(context, config).await,
        }
    }

    pub async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        match self {
            Self::Source(connector) => connector.task_configs(max_tasks).await,
            Self::Sink(connector) => connector.task_configs(max_tasks).await,
        }
    }

    /// Adds the connector's errors to `results`, and returns its warnings.
    pub async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) -> Vec<ConfigWarning> {
        match self {
            Self::Source(connector) => connector.validate_with_warnings(config, results).await,
            Self::Sink(connector) => connector.validate_with_warnings(config, results).await,
        }
    }

    /// Returns the recommended values, by key, that the preceding validation found.
    pub fn recommended_values(&self) -> Vec<(String, Vec<String>)> {
        match self {
            Self::Source(connector) => connector.recommended_values(),
            Self::Sink(_) => Vec::new(),
        }
    }

    pub async fn stop(&mut self) {
        match self {
            Self::Source(connector) => connector.stop().await,
            Self::Sink(connector) => connector.stop().await,
        }
    }

    pub fn task_class(&self) -> &'static str {
        match self {
            Self::Source(connector) => connector.task_class(),
            Self::Sink(connector) => connector.task_class(),
        }
    }
}
