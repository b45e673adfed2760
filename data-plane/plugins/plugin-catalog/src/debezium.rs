//! The connector key `debezium.version`, which names the release that native versions of Debezium's plugins imitate,
//! and the choice between the two implementations of CloudEventsConverter and of Apicurio's ExtJsonConverter.

use towpath_connect::{ConfigMap, PluginKind};

use crate::versions::{self, PLUGIN_VERSION};
use crate::{CONNECTOR_CLASS, InstalledPlugin, InstalledPlugins, JAVA_HOST, NO_JAVA, find_hosted};

/// The key that names the release.
pub const DEBEZIUM_VERSION: &str = "debezium.version";
/// The release that a native connector imitates if `debezium.version` is not set. It must never change, because that
/// would change the records.
pub const DEFAULT_RELEASE: (u16, u16) = (3, 7);
/// The release that the native JDBC sink imitates, regardless of the key.
pub const JDBC_SINK_RELEASE: (u16, u16) = (3, 1);

const CLOUD_EVENTS: &str = "io.debezium.converters.CloudEventsConverter";
const BINARY_DATA: &str = "io.debezium.converters.BinaryDataConverter";
/// The key that names the converter to which BinaryDataConverter delegates.
pub const DELEGATE: &str = "delegate.converter.type";
const EXT_JSON: &str = "io.apicurio.registry.utils.converter.ExtJsonConverter";

/// Returns the major and minor number of a version such as `3.1` or `3.1.3.Final`.
pub fn release_of(version: &str) -> Option<(u16, u16)> {
    let mut numbers = version.trim().split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Whether the plugin has one of Debezium's class names, natively or in Java.
pub fn is_debezium(plugin: &InstalledPlugin) -> bool {
    plugin.class.starts_with("io.debezium.")
}

/// Copies the connector's `debezium.version` into the settings of a native Debezium transform.
pub fn inherit_version(plugin: &InstalledPlugin, connector: &ConfigMap, own: &mut ConfigMap) {
    if let Some(version) = connector.get(DEBEZIUM_VERSION)
        && is_debezium(plugin)
        && !plugin.is_hosted()
    {
        own.insert(DEBEZIUM_VERSION, version);
    }
}

/// Transforms whose output differs between Debezium releases, and which earlier versions of Towpath ran from Debezium's
/// JAR. Upgrading Towpath must not change their output.
const FOLLOW_JAR: [&str; 3] = [
    "io.debezium.transforms.ExtractChangedRecordState",
    "io.debezium.transforms.HeaderToValue",
    "io.debezium.transforms.TimezoneConverter",
];

/// Whether this is a native transform that, without `debezium.version`, imitates the JAR of a Java connector.
pub fn follows_jar(plugin: &InstalledPlugin) -> bool {
    !plugin.is_hosted() && FOLLOW_JAR.contains(&plugin.class)
}

/// Returns the version of the installed JAR whose behavior this native plugin follows.
pub fn followed_jar(plugins: &InstalledPlugins, plugin: &InstalledPlugin) -> Option<&'static str> {
    if !follows_jar(plugin) {
        return None;
    }
    let mut listed = plugins.list(false).iter();
    let jar = listed.rfind(|jar| jar.class == plugin.class && jar.is_hosted())?;
    Some(jar.version)
}

/// Returns the version of a Debezium connector that runs in Java.
pub fn jar_version(connector: &InstalledPlugin) -> Option<&'static str> {
    (is_debezium(connector) && connector.is_hosted()).then_some(connector.version)
}

/// Returns the plugin that runs in place of `found`, whose settings are `own`. That is `found` itself, except that
/// the jars of CloudEventsConverter and ExtJsonConverter take precedence over the native versions. The jars support
/// more databases and settings, so a connector that has run with a jar must keep using it. The same applies to a
/// BinaryDataConverter that delegates to one of these converters.
pub fn preferred_converter<'p>(
    plugins: &'p InstalledPlugins,
    found: &'p InstalledPlugin,
    connector: &ConfigMap,
    own: &ConfigMap,
) -> &'p InstalledPlugin {
    let asks_for_native = own
        .get(JAVA_HOST)
        .is_some_and(|host| host.trim().eq_ignore_ascii_case(NO_JAVA));
    let writer = match own.get(DELEGATE) {
        Some(delegate) if found.class == BINARY_DATA => delegate.trim(),
        _ => found.class,
    };
    if ![CLOUD_EVENTS, EXT_JSON].contains(&writer) || found.is_hosted() || asks_for_native {
        return found;
    }

    // Check for the connector's jar, because the Java CloudEventsConverter can write a Debezium connector's records
    // only if that jar is installed.
    let class = connector.get(CONNECTOR_CLASS).unwrap_or_default().trim();
    let lacks_its_jar = plugins.find_connector(class).is_ok_and(|connector| {
        is_debezium(connector)
            && connector.kind() == PluginKind::Source
            && find_hosted(plugins, connector.class).is_err()
    });

    let jar_of = |class: &str| {
        let mut listed = plugins.list(false).iter();
        listed.rfind(|plugin| plugin.class == class && plugin.is_hosted())
    };
    jar_of(found.class)
        .filter(|_| jar_of(writer).is_some() && (writer != CLOUD_EVENTS || !lacks_its_jar))
        .and_then(|jar| versions::select(plugins, jar, own.get(PLUGIN_VERSION)).ok())
        .unwrap_or(found)
}

/// Returns the class of the converter that reads the `avro.` keys of the native CloudEventsConverter.
pub fn avro_delegate(plugin: &InstalledPlugin, own: &ConfigMap) -> Option<&'static str> {
    if plugin.class != CLOUD_EVENTS || plugin.is_hosted() {
        return None;
    }
    let is_set = |key| own.get(key).is_some_and(|urls| !urls.trim().is_empty());
    if is_set("avro.apicurio.registry.url") {
        return Some("io.apicurio.registry.utils.converter.AvroConverter");
    }
    is_set("avro.schema.registry.url").then_some("io.confluent.connect.avro.AvroConverter")
}
