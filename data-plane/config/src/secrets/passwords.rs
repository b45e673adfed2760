//! Finds the passwords in a configuration.

use towpath_connect::ConfigMap;
use towpath_connect::config_def::ConfigType;
use towpath_plugin_catalog::{CONNECTOR_CLASS, InstalledPlugins, find_connector};
use towpath_types::secrets::passwords_in;

use crate::validation::DELEGATE;

pub(super) fn find_all<'c>(config: &'c ConfigMap, plugins: &InstalledPlugins) -> Vec<&'c str> {
    let mut found = Vec::new();
    for (key, value) in config.iter() {
        let Some(value) = value else { continue };
        // Judge by the key's name too, because a plugin may pass undeclared keys to a driver or Kafka client.
        found.extend(passwords_in(key, value));
        let typed = password_keys(key, config, plugins).unwrap_or_default();
        found.extend(typed.iter().filter_map(|key| config.get(key)));
    }
    found
}

/// If `key` names a plugin, returns the full names of that plugin's PASSWORD keys.
fn password_keys(key: &str, config: &ConfigMap, plugins: &InstalledPlugins) -> Option<Vec<String>> {
    let class = config.get(key)?.trim();
    let (prefix, plugin) = if key == CONNECTOR_CLASS {
        (String::new(), find_connector(plugins, class, config).ok()?)
    } else {
        let is_own_prefix = key.ends_with(".converter") || key.ends_with(DELEGATE);
        let owner = if is_own_prefix {
            key
        } else {
            key.strip_suffix(".type")?
        };
        (format!("{owner}."), plugins.find_any(class)?)
    };
    let definition = plugin.config_def();
    let passwords = definition
        .keys()
        .iter()
        .filter(|key| key.kind == ConfigType::Password);
    Some(passwords.map(|key| format!("{prefix}{}", key.name)).collect())
}
