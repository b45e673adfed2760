//! The REST API's view of a plugin's configuration keys.

use towpath_connect::{LookupError, PluginKind};
use towpath_plugin_catalog::versions::{self, VersionError};
use towpath_plugin_catalog::{CONNECTOR_VERSION, InstalledPlugin, InstalledPlugins};

use crate::validation::ConfigKeyInfo;
use crate::validation::framework;

/// An error from listing a plugin's keys. `Display` gives the user-facing message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluginViewError {
    #[error("Unknown plugin {0}.")]
    Unknown(String),
    #[error(
        "Invalid plugin class {0}. Valid types are sink, source, converter, header_converter, transformation, predicate."
    )]
    OtherKind(String),
    /// The name is the abstract outer class of a transform that has `$Key` and `$Value` variants.
    #[error("Instantiation error")]
    Abstract,
    #[error("Invalid version specification: {0}")]
    VersionRange(String),
    #[error("{0}")]
    OtherVersion(String),
}

impl PluginViewError {
    /// The HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self {
            Self::Unknown(_) => 404,
            Self::OtherKind(_) | Self::VersionRange(_) | Self::OtherVersion(_) => 400,
            Self::Abstract => 500,
        }
    }
}

/// The simple names and kinds of Kafka Connect plugins that a configuration may name, but whose keys cannot be listed.
const OTHER_KINDS: [(&str, &str); 8] = [
    ("FileConfigProvider", "ConfigProvider"),
    ("DirectoryConfigProvider", "ConfigProvider"),
    ("EnvVarConfigProvider", "ConfigProvider"),
    ("BasicAuthSecurityRestExtension", "RestExtension"),
    (
        "AllConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "NoneConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "PrincipalConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "AllowlistConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
];

/// Returns a plugin's own keys, followed by those that the framework adds to every connector.
///
/// # Errors
/// When no plugin with this name and version exists, or it is of a kind that has no keys.
pub fn config_keys(
    plugins: &InstalledPlugins,
    name: &str,
    version: Option<&str>,
) -> Result<Vec<ConfigKeyInfo>, PluginViewError> {
    let Some(newest) = plugins.find_any(name) else {
        return Err(missing(plugins, name));
    };
    let plugin = versions::select(plugins, newest, version).map_err(|error| match error {
        VersionError::NotARange(_) => PluginViewError::VersionRange(version.unwrap_or_default().to_owned()),
        VersionError::NotInstalled { .. } => PluginViewError::OtherVersion(error.to_string()),
    })?;
    Ok(keys_of(plugin))
}

/// Like [`config_keys`], for a plugin that has already been found.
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

fn missing(plugins: &InstalledPlugins, name: &str) -> PluginViewError {
    if let Err(LookupError::Abstract { .. }) = plugins.find(PluginKind::Transformation, name) {
        return PluginViewError::Abstract;
    }
    let simple = name.rsplit('.').next().unwrap_or(name);
    let other = OTHER_KINDS
        .iter()
        .any(|(class, word)| *class == simple || class.strip_suffix(word) == Some(simple));
    if other {
        PluginViewError::OtherKind(name.to_owned())
    } else {
        PluginViewError::Unknown(name.to_owned())
    }
}
