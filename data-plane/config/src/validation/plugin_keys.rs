//! Validates a key that names a converter, transform or predicate, along with its version key.

use towpath_connect::config_def::{ConfigValue, KeyResult};
use towpath_connect::{ConfigKey, ConfigMap, LookupError, PluginKind};
use towpath_plugin_catalog::versions::{self, VersionError};
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};

use super::report::evaluate;

/// The validation result for a key that names a plugin.
pub(super) struct Named<'p> {
    pub(super) result: KeyResult,
    /// The plugin, if the name resolves to one of the right kind.
    pub(super) plugin: Option<&'p InstalledPlugin>,
    /// The lookup error, if any.
    pub(super) problem: Option<String>,
}

/// Validates the key and looks up its class. A lookup error goes in `problem` rather than `result`, so that the caller
/// can prefer another error. The key's default value causes no lookup error.
pub(super) fn look_up<'p>(
    key: &ConfigKey,
    kind: PluginKind,
    config: &ConfigMap,
    plugins: &'p InstalledPlugins,
) -> Named<'p> {
    let mut result = evaluate(key, config);
    let ConfigValue::Class(name) = &result.value else {
        return Named {
            result,
            plugin: None,
            problem: None,
        };
    };

    let (plugin, problem) = match plugins.find(kind, name) {
        Ok(plugin) => {
            result.value = ConfigValue::Class(plugin.class.to_owned());
            (Some(plugin), None)
        }
        Err(_) if !config.contains_key(&key.name) => (None, None),
        Err(LookupError::NotFound { .. }) => {
            result.value = ConfigValue::Null;
            let text = config.get(&key.name).unwrap_or_default();
            let problem = format!(
                "Invalid value {text} for configuration {}: Class {text} could not be found. {}",
                key.name,
                plugins.advice(text.trim())
            );
            (None, Some(problem))
        }
        Err(error) => {
            if let LookupError::WrongKind { class, .. } = &error {
                result.value = ConfigValue::Class((*class).to_owned());
            }
            (None, Some(error.to_string()))
        }
    };

    Named {
        result,
        plugin,
        problem,
    }
}

/// Sets the version key's default and recommended values from the installed versions of the plugin.
pub(super) fn with_version_of(
    mut key: ConfigKey,
    plugin: Option<&InstalledPlugin>,
    plugins: &InstalledPlugins,
) -> ConfigKey {
    if let Some(plugin) = plugin {
        let versions = versions::available(plugins, plugin);
        let newest = plugins
            .list(false)
            .iter()
            .rfind(|listed| listed.class == plugin.class && listed.is_hosted() == plugin.is_hosted());
        key = key
            .default(newest.unwrap_or(plugin).version)
            .recommended(versions);
    }
    key
}

/// Returns the plugin in the version that the configuration explicitly requests, if it requests one.
pub(super) fn in_version<'p>(
    result: &KeyResult,
    config: &ConfigMap,
    plugin: Option<&'p InstalledPlugin>,
    plugins: &'p InstalledPlugins,
) -> Result<Option<&'p InstalledPlugin>, VersionError> {
    match (&result.value, plugin) {
        (ConfigValue::String(asked), Some(plugin)) if config.contains_key(&result.name) => {
            versions::select(plugins, plugin, Some(asked)).map(Some)
        }
        _ => Ok(plugin),
    }
}
