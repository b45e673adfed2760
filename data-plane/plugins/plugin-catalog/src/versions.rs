//! Selects the installed plugin version that a configuration requests.

use towpath_types::{Implementation, compare_versions, release};
pub use towpath_types::{LATEST_VERSION as LATEST, VersionRange};

use crate::{InstalledPlugin, InstalledPlugins};

/// An error from selecting a plugin version. Messages use Kafka Connect's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The text is not a valid version range.
    #[error("{0}")]
    NotARange(String),
    /// No installed version of the class is in the range.
    #[error(
        "Plugin {class} not found that matches the version range {range}, available versions: [{available}]"
    )]
    NotInstalled {
        /// The class.
        class: &'static str,
        /// The requested range.
        range: String,
        /// The installed versions.
        available: String,
    },
}

/// The name of the version key under a plugin's prefix.
pub const PLUGIN_VERSION: &str = "plugin.version";

/// Returns the newest version of a plugin that matches `asked`, or `newest` if no version is requested.
pub fn select<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let asked = asked.unwrap_or(LATEST);
    let Some(range) = VersionRange::parse(asked).map_err(VersionError::NotARange)? else {
        return Ok(newest);
    };
    if newest.satisfies(&range) {
        return Ok(newest);
    }

    let same_class = || {
        plugins
            .list(false)
            .iter()
            .filter(|listed| listed.class == newest.class)
            // If `newest` is not native, skip the native class: a version request must not switch implementations.
            .filter(|listed| listed.is_hosted() || !newest.is_hosted())
    };
    // The list is in ascending order, so the last match is the newest.
    let mut found = same_class().filter(|listed| listed.kind() == newest.kind() && listed.satisfies(&range));
    found.next_back().ok_or_else(|| {
        // A class with several plugin kinds is listed once per kind.
        let available: Vec<&str> = same_class().map(|listed| listed.version).collect();
        VersionError::NotInstalled {
            class: newest.class,
            range: range.to_string(),
            available: available.join(", "),
        }
    })
}

/// Like [`select`], for a connector. A native connector runs even if the requested version is not installed, because it
/// carries Towpath's version, which is unrelated to the original connector's.
pub fn select_connector<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let has_towpath_version = !newest.is_hosted() && newest.version == release::NUMBER;
    match select(plugins, newest, asked) {
        Err(VersionError::NotInstalled { .. }) if has_towpath_version => Ok(newest),
        selected => selected,
    }
}

/// Like [`select_connector`], for a stored connector. A native connector stays native even if a JAR with the requested
/// version is installed later, because a stored connector that runs in Java has `java.host` in its configuration.
pub fn select_stored<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let selected = select_connector(plugins, newest, asked)?;
    let would_switch = !newest.is_hosted() && selected.implementation == Some(Implementation::Java);
    Ok(if would_switch { newest } else { selected })
}

/// Every version of a plugin's class.
pub fn available(plugins: &InstalledPlugins, plugin: &InstalledPlugin) -> Vec<String> {
    let same = |listed: &&InstalledPlugin| listed.class == plugin.class && listed.kind() == plugin.kind();
    let listed = plugins.list(false).iter().filter(same);
    let mut versions: Vec<String> = listed.map(|listed| listed.version.to_owned()).collect();
    versions.sort_by(|one, other| compare_versions(one, other));
    // Remove duplicates, because the same version may be installed both natively and in Java.
    versions.dedup();
    versions
}
