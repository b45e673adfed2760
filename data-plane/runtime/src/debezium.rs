//! Finds the Debezium release whose format a native CDC connector continues to use if its configuration names no
//! release.

mod records;

use towpath_config::handling::Handling;
use towpath_connect::{ConfigMap, OffsetMap, OffsetValue};
use towpath_plugin_catalog::debezium::{DEFAULT_RELEASE, release_of};
use towpath_types::debezium::{DEBEZIUM_VERSION, VERSION_FIELD, native_connector};

pub use self::records::version_in_topics;
use crate::unit::Environment;

/// Whether the connector is a native CDC source that keeps its earlier format.
pub(crate) fn keeps_format(environment: &Environment, config: &ConfigMap) -> bool {
    let plugin = environment.plugins.set.connector(config);
    plugin.is_ok_and(|plugin| !plugin.is_hosted() && native_connector(plugin.class).is_some())
        && !Handling::from_config(config).has_encoded_batches
}

/// Returns the source partition whose offset determines the format, or `None` if the configuration determines it.
pub fn format_partition(environment: &Environment, config: &ConfigMap) -> Option<OffsetMap> {
    let prefix = setting(config, "topic.prefix")?;
    (setting(config, DEBEZIUM_VERSION).is_none() && keeps_format(environment, config))
        .then(|| OffsetMap::new().with("server", prefix))
}

/// Returns the release that an offset names.
pub fn version_in_offset(offset: &OffsetMap) -> Option<&str> {
    match offset.get(VERSION_FIELD) {
        Some(OffsetValue::String(version)) => Some(version),
        _ => None,
    }
}

/// Whether `version` is the default release. The default is never added to a configuration, because transforms would
/// then ignore their deprecated keys.
pub fn is_default(version: &str) -> bool {
    release_of(version) == Some(DEFAULT_RELEASE)
}

pub(crate) fn setting<'a>(config: &'a ConfigMap, key: &str) -> Option<&'a str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}
