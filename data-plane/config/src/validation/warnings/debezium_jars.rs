//! Warns if a native Debezium transform imitates an installed JAR, so that removing the JAR would change its records.

use towpath_connect::{ConfigMap, PluginKind};
use towpath_plugin_catalog::debezium::{self, DEBEZIUM_VERSION, DEFAULT_RELEASE, release_of};
use towpath_plugin_catalog::versions::PLUGIN_VERSION;
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};

use super::{Warning, WarningKind, keys};
use crate::validation::framework::TRANSFORMS;

pub(super) fn check(
    config: &ConfigMap,
    connector: &InstalledPlugin,
    plugins: &InstalledPlugins,
) -> Vec<Warning> {
    if config.get(DEBEZIUM_VERSION).is_some() || debezium::jar_version(connector).is_some() {
        return Vec::new();
    }

    let check = |alias: &str| {
        let key = format!("{TRANSFORMS}.{alias}.type");
        let version_key = format!("{TRANSFORMS}.{alias}.{PLUGIN_VERSION}");
        let native = plugins
            .find(PluginKind::Transformation, config.get(&key)?.trim())
            .ok()?;
        if config.get(&version_key).is_some() {
            return None;
        }

        let (major, minor) = DEFAULT_RELEASE;
        let version = debezium::followed_jar(plugins, native)?;
        (release_of(version)? < DEFAULT_RELEASE).then(|| {
            let message = format!(
                "the native transform behaves as the installed Debezium {version}, but as {major}.{minor} on a worker \
                 without that JAR; set `{DEBEZIUM_VERSION}` to either release, or set `{version_key}={version}` to run the JAR"
            );
            Warning::new(key, message, WarningKind::Advisory)
        })
    };

    keys::aliases(config, TRANSFORMS).filter_map(check).collect()
}
