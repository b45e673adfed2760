//! Asks the plugin host process to validate the configuration of a plugin.

use async_trait::async_trait;
use towpath_connect::{ConfigMap, Result};
use towpath_plugin_catalog::{ConfigValueInfo, RemoteValidator};

use crate::link::Frame;
use crate::messages::{CheckedKey, FromHost, PluginSpec, ToHost};
use crate::{HostedPlugin, failure};

#[async_trait]
impl RemoteValidator for HostedPlugin {
    async fn validate(&self, prefix: &str, config: &ConfigMap) -> Result<Option<Vec<ConfigValueInfo>>> {
        let question = ToHost::Validate {
            wanted: PluginSpec::new(self, &self.class, config),
            prefix,
        };
        let host = self.host.current();
        let mut link = host.open(&question).await?;
        match link.next().await.map_err(failure::process_exited)? {
            Frame::Message(FromHost::Validated { results, is_complete }) => {
                let has_checked = is_complete || !results.is_empty();
                Ok(has_checked.then(|| results.into_iter().map(value_of).collect()))
            }
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            other => Err(failure::unexpected(&other)),
        }
    }
}

fn value_of(key: CheckedKey) -> ConfigValueInfo {
    ConfigValueInfo {
        name: key.name,
        value: key.value,
        recommended_values: key.recommended_values,
        errors: key.errors,
        visible: key.visible.unwrap_or(true),
    }
}
