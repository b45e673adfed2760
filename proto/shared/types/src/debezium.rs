//! Finds the connectors whose records depend on a Debezium release, so that a move from Kafka Connect can pin it.

pub mod causes;
pub mod topics;

use crate::ConnectorConfig;

/// The key that selects the Debezium release that Towpath's native plugins follow.
pub const DEBEZIUM_VERSION: &str = "debezium.version";
/// The key that the control plane adds for a native CDC task whose topics have earlier records. Its value is a JSON
/// object with the log position of the offset that was reset. The object is empty if another connector wrote the
/// records.
pub const PREVIOUS_POSITION: &str = "towpath.previous.position";
/// The field of a native CDC source's offset that names the Debezium release whose format its records have.
pub const VERSION_FIELD: &str = "towpath_debezium_version";
/// The key of the note that stores the Debezium release of a connector's last task. The note survives a reset or
/// replacement of the offset.
pub const VERSION_NOTE: &str = "debezium/version";
const PACKAGE: &str = "io.debezium.";
/// The Debezium connectors that Towpath has natively.
const NATIVE_CONNECTORS: [&str; 3] = [
    "io.debezium.connector.mariadb.MariaDbConnector",
    "io.debezium.connector.mysql.MySqlConnector",
    "io.debezium.connector.postgresql.PostgresConnector",
];

/// The class whose version is a connector's Debezium release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unpinned<'a> {
    /// A connector that Towpath has natively. It must not move without a version.
    NativeConnector(&'a str),
    /// Another of Debezium's connectors, which uses one of Debezium's transforms.
    OtherConnector(&'a str),
    /// One of Debezium's transforms, in a connector that is not Debezium's.
    Transform(&'a str),
}

/// Returns the class that determines the connector's Debezium release. Returns `None` if the configuration sets
/// [`DEBEZIUM_VERSION`] or does not depend on it.
pub fn unpinned(config: &ConnectorConfig) -> Option<Unpinned<'_>> {
    if config.contains_key(DEBEZIUM_VERSION) {
        return None;
    }
    let class = config.get("connector.class").unwrap_or_default().trim();
    if let Some(native) = native_connector(class) {
        return Some(Unpinned::NativeConnector(native));
    }
    let aliases = config.get("transforms")?.split(',');
    let classes = aliases.filter_map(|alias| config.get(&format!("transforms.{}.type", alias.trim())));
    let transform = classes.map(str::trim).find(|class| class.starts_with(PACKAGE))?;
    Some(if class.starts_with(PACKAGE) {
        Unpinned::OtherConnector(class)
    } else {
        Unpinned::Transform(transform)
    })
}

/// Returns the full name of a native Debezium connector that `class` names, in full or by one of Kafka Connect's aliases.
pub fn native_connector(class: &str) -> Option<&'static str> {
    let class = class.trim();
    NATIVE_CONNECTORS.into_iter().find(|full| {
        let simple = full.rsplit('.').next().unwrap_or_default();
        [*full, simple, simple.trim_end_matches("Connector")].contains(&class)
    })
}

/// Whether a plugin version that Kafka Connect reports names a release, unlike `undefined`.
pub fn is_release(version: &str) -> bool {
    version.starts_with(|first: char| first.is_ascii_digit())
}
