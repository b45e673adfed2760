//! The REST API's view of a plugin's configuration keys.

use towpath_connect::PluginKind;
use towpath_plugin_catalog::{CONNECTOR_VERSION, InstalledPlugin};

use crate::validation::ConfigKeyInfo;
use crate::validation::framework;

/// Returns a plugin's own keys, followed by those that the framework adds to every connector.
pub fn keys_of(plugin: &InstalledPlugin) -> Vec<ConfigKeyInfo> {
    let mut keys: Vec<_> = plugin.config_def().keys().to_vec();
    keys.retain(|key| !key.internal);
    let own = keys.len();
    if matches!(plugin.kind(), PluginKind::Source | PluginKind::Sink) {
        for key in framework::keys(plugin.kind()) {
            if keys.iter().take(own).any(|known| known.name == key.name) {
                continue;
            }
            keys.push(if key.name == CONNECTOR_VERSION {
                key.default(plugin.version)
            } else {
                key
            });
        }
    }
    keys.iter().map(ConfigKeyInfo::new).collect()
}
