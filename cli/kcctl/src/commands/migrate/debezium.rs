//! Fills in `debezium.version`, so that Towpath's native plugins behave as the Debezium release in Kafka Connect does.
//! The key exists only in Towpath's copy of the configuration, unless the user has set it in Kafka Connect.

use towpath_types::{ConnectorConfig, compare_versions};

use super::sides::Sides;
use crate::failure::{CommandError, MigrateError};

pub(super) const DEBEZIUM_VERSION: &str = "debezium.version";
const PACKAGE: &str = "io.debezium.";
/// The Debezium connectors that Towpath has natively.
const NATIVE_CONNECTORS: [&str; 3] = [
    "io.debezium.connector.mariadb.MariaDbConnector",
    "io.debezium.connector.mysql.MySqlConnector",
    "io.debezium.connector.postgresql.PostgresConnector",
];

/// Returns the full name of a native Debezium connector that `class` names, in full or by one of Kafka Connect's aliases.
pub(crate) fn native_connector(class: &str) -> Option<&'static str> {
    let class = class.trim();
    NATIVE_CONNECTORS.into_iter().find(|full| {
        let simple = full.rsplit('.').next().unwrap_or_default();
        [*full, simple, simple.trim_end_matches("Connector")].contains(&class)
    })
}

/// Returns the configuration that Towpath gets for a connector of Kafka Connect.
pub(super) async fn with_version(
    sides: &Sides<'_>,
    name: &str,
    config: &ConnectorConfig,
) -> Result<ConnectorConfig, CommandError> {
    let mut config = config.clone();
    let class = config.get("connector.class").unwrap_or_default().trim();
    let native = native_connector(class);
    let (class, is_native) = (native.unwrap_or(class), native.is_some());
    let transform = debezium_transform(&config);
    if config.contains_key(DEBEZIUM_VERSION) || (!is_native && transform.is_none()) {
        return Ok(config);
    }
    let version = if is_native || class.starts_with(PACKAGE) {
        // Since Kafka 4.1, several versions can be installed, and the status shows which one runs.
        match sides.connect.cluster.status(name).await?.connector.version {
            Some(version) => Some(version),
            None => installed(sides, class).await?,
        }
    } else {
        installed(sides, transform.unwrap_or_default()).await?
    };
    match version.filter(|version| version.starts_with(|first: char| first.is_ascii_digit())) {
        Some(version) => config.insert(DEBEZIUM_VERSION, version),
        None if is_native => {
            let problem = format!(
                "Kafka Connect does not show the version of `{class}`; set `{DEBEZIUM_VERSION}` in the connector there"
            );
            return Err(MigrateError::Unfit(vec![problem]).into());
        }
        None => {}
    }
    Ok(config)
}

/// Returns the class of the first transform that is one of Debezium's.
fn debezium_transform(config: &ConnectorConfig) -> Option<&str> {
    let aliases = config.get("transforms")?.split(',');
    let classes = aliases.filter_map(|alias| config.get(&format!("transforms.{}.type", alias.trim())));
    classes.map(str::trim).find(|class| class.starts_with(PACKAGE))
}

/// Returns the newest version of a class in Kafka Connect.
async fn installed(sides: &Sides<'_>, class: &str) -> Result<Option<String>, CommandError> {
    let plugins = sides.connect.cluster.plugins().await?.into_iter();
    let same = plugins.filter(|plugin| plugin.class == class || plugin.class.ends_with(&format!(".{class}")));
    let versions = same.filter_map(|plugin| plugin.version);
    Ok(versions.max_by(|one, other| compare_versions(one, other)))
}
