//! Fills in `debezium.version`, so that Towpath's native plugins behave as the Debezium release in Kafka Connect does.
//! The key exists only in Towpath's copy of the configuration, unless the user has set it in Kafka Connect.

use towpath_types::debezium::{DEBEZIUM_VERSION, Unpinned, is_release, unpinned};
use towpath_types::{ConnectorConfig, compare_versions};

use super::sides::Sides;
use crate::failure::{CommandError, MigrateError};

/// Returns the configuration that Towpath gets for a connector of Kafka Connect.
pub(super) async fn with_version(
    sides: &Sides<'_>,
    name: &str,
    config: &ConnectorConfig,
) -> Result<ConnectorConfig, CommandError> {
    let unpinned = unpinned(config);
    let version = match unpinned {
        // Since Kafka 4.1, several versions can be installed, and the status shows which one runs.
        Some(Unpinned::NativeConnector(class) | Unpinned::OtherConnector(class)) => {
            match sides.connect.cluster.status(name).await?.connector.version {
                Some(version) => Some(version),
                None => newest_installed_version(sides, class).await?,
            }
        }
        Some(Unpinned::Transform(class)) => newest_installed_version(sides, class).await?,
        None => None,
    };

    let mut config = config.clone();
    if let Some(version) = version.filter(|version| is_release(version)) {
        config.insert(DEBEZIUM_VERSION, version);
    } else if let Some(Unpinned::NativeConnector(class)) = unpinned {
        let problem = format!(
            "Kafka Connect does not show the version of `{class}`; set `{DEBEZIUM_VERSION}` in the connector there"
        );
        return Err(MigrateError::Unfit(vec![problem]).into());
    }
    Ok(config)
}

/// Returns the newest version of a class in Kafka Connect.
async fn newest_installed_version(sides: &Sides<'_>, class: &str) -> Result<Option<String>, CommandError> {
    let plugins = sides.connect.cluster.plugins().await?.into_iter();
    let same = plugins.filter(|plugin| plugin.class == class || plugin.class.ends_with(&format!(".{class}")));
    let versions = same.filter_map(|plugin| plugin.version);
    Ok(versions.max_by(|one, other| compare_versions(one, other)))
}
