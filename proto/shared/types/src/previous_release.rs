//! What the nodes and workers of release 0.1.7 need during a rolling upgrade.

use crate::copy::CASTS;

/// The connector key with which 0.1.7 chooses between its own defaults and those of earlier releases. The control plane
/// adds it to the configurations that it sends to workers. This release's workers ignore it.
pub const BEHAVIOR_VERSION: &str = "behavior.version";
/// The value of [`BEHAVIOR_VERSION`] that selects 0.1.7's own defaults.
pub const LATEST_BEHAVIOR_VERSION: u32 = 2;

/// Whether 0.1.7 lacks this setting of the connector class, so that its workers would ignore or reject it.
pub fn lacks_setting(class: &str, key: &str, value: &str) -> bool {
    match key {
        "look.back.ms" | "column.mask.none" => true,
        "unavailable.value.placeholder" => class.ends_with(".JdbcSinkConnector"),
        "replace.null.with.default" => class == "io.aiven.connect.jdbc.JdbcSinkConnector",
        CASTS => value.split(',').any(|rule| {
            let action = rule.rsplit_once('=').map(|(_, action)| action.trim());
            action.is_some_and(|action| action.eq_ignore_ascii_case("replace"))
        }),
        _ => false,
    }
}
