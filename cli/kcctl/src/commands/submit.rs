//! Submits a configuration for `apply`, `patch` and `rollback`, and prints what `apply --dry-run` would find.
//!
//! A configuration is validated before it is submitted, because that is the only way to get all of its warnings. The
//! response to a change has no warnings, and the warnings of a stored connector lack the checks of its external system.
//! A rejected configuration is not stored at all, although a warning often explains its error.

use towpath_types::ConnectorConfig;

use crate::api::{ApiError, Cluster, ConfigInfos, NewConnector, WarningKind};
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// A placeholder connector name. The server requires a name before it validates the other keys.
const PLACEHOLDER: &str = "dummy-name";

impl Session<'_> {
    pub(super) async fn create(&self, connector: &NewConnector) -> Result<(), ApiError> {
        self.warn_of_operator().await;
        let invalid_keys = self.preflight(&connector.name, &connector.config).await;
        let result = self.cluster.create(connector).await;
        result.map_err(|error| with_keys(error, &invalid_keys))
    }

    /// Returns `true` if the connector was created, `false` if it was updated.
    pub(super) async fn put_config(&self, name: &str, config: &ConnectorConfig) -> Result<bool, ApiError> {
        let invalid_keys = self.preflight(name, config).await;
        let result = self.cluster.put_config(name, config).await;
        result.map_err(|error| with_keys(error, &invalid_keys))
    }

    pub(super) async fn patch_config(&self, name: &str, patch: &ConnectorConfig) -> Result<(), ApiError> {
        let mut invalid_keys = Vec::new();
        // If the connector cannot be read, the patch reports why.
        if self.has_warnings().await
            && let Ok(stored) = self.cluster.connector(name).await
        {
            invalid_keys = self.preflight(name, &patched(stored.config, patch)).await;
        }
        let result = self.cluster.patch_config(name, patch).await;
        result.map_err(|error| with_keys(error, &invalid_keys))
    }

    /// Validates a configuration as the dry run does.
    pub(super) async fn validate(
        &self,
        name: Option<&str>,
        class: &str,
        config: &ConnectorConfig,
    ) -> Result<ConfigInfos, ApiError> {
        let mut config = config.clone();
        if !config.contains_key("name") {
            config.insert("name", name.unwrap_or(PLACEHOLDER));
        }
        let simple = class.rsplit('.').next().unwrap_or(class);
        let mut infos = self.cluster.validate(simple, &config).await?;
        // Omit warnings about the worker's own settings, which would repeat for every connector. `migrate plan` shows
        // them.
        infos
            .warnings
            .retain(|warning| warning.kind != WarningKind::Worker);
        Ok(infos)
    }

    /// Prints the warnings of a configuration, and returns the keys that have errors. A failed validation is ignored,
    /// because the server validates the change again and its response decides.
    async fn preflight(&self, name: &str, config: &ConnectorConfig) -> Vec<String> {
        if let Some(class) = config.get("connector.class")
            && self.has_warnings().await
            && let Ok(infos) = self.validate(Some(name), class, config).await
        {
            self.print_warnings(name, &infos.warnings);
            return infos.errors().map(|(key, _)| key.to_owned()).collect();
        }
        Vec::new()
    }

    /// Whether the server's validation returns warnings. Kafka Connect's does not, so it is spared a second, possibly
    /// slow validation.
    pub(super) async fn has_warnings(&self) -> bool {
        let is_towpath = || async {
            match &self.cluster {
                Cluster::Grpc(_) => true,
                rest @ Cluster::Rest(_) => rest.info().await.is_ok_and(|info| info.towpath_version.is_some()),
            }
        };
        *self.is_towpath.get_or_init(is_towpath).await
    }
}

fn patched(mut config: ConnectorConfig, patch: &ConnectorConfig) -> ConnectorConfig {
    for (key, value) in patch.iter() {
        if let Some(value) = value {
            config.insert(key, value);
        } else {
            config.remove(key);
        }
    }
    config
}

/// Adds the invalid keys that a rejection does not name.
fn with_keys(mut error: ApiError, invalid_keys: &[String]) -> ApiError {
    let ApiError::Refused {
        status: 400, message, ..
    } = &mut error
    else {
        return error;
    };
    let unnamed = invalid_keys.iter().filter(|key| !message.contains(key.as_str()));
    let unnamed: Vec<_> = unnamed.map(|key| format!("`{}`", sanitize_line(key))).collect();
    if !unnamed.is_empty() {
        *message += &format!("\nCheck {}.", unnamed.join(", "));
    }
    error
}
