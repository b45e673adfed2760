//! What a connector's configuration says about its transforms, which the control plane cannot run.

use towpath_types::ConnectorConfig;

/// The packages in which a transform's name says whether it renames topics.
const KNOWN_PACKAGES: [&str; 3] = ["org.apache.kafka.", "io.debezium.", "io.confluent."];

/// Whether the transform with this alias may change a record's topic. A plugin in Java or another language may.
pub(crate) fn may_rename_topic(config: &ConnectorConfig, alias: &str) -> bool {
    let setting = |key: &str| config.get(&format!("transforms.{alias}.{key}"));
    let class = setting("type").unwrap_or_default().trim();
    if matches!(class, "Compute" | "io.towpath.connect.transforms.Compute") {
        return setting("set.topic").is_some();
    }

    let is_known = KNOWN_PACKAGES.iter().any(|package| class.starts_with(package));
    !is_known || class.contains("Router") || class.contains("Topic")
}
