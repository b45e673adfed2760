//! What the nodes and workers of release 0.1.7 need during a rolling upgrade.

use crate::copy::CASTS;

/// The connector key with which 0.1.7 chooses between its own defaults and those of earlier releases. The control plane
/// adds it to the configurations that it sends to workers. This release's workers ignore it.
pub const BEHAVIOR_VERSION: &str = "behavior.version";
/// The value of [`BEHAVIOR_VERSION`] that selects 0.1.7's own defaults.
pub const LATEST_BEHAVIOR_VERSION: u32 = 2;

/// Whether 0.1.7 lacks this setting of the connector class, so that its workers would ignore or reject it. A value that
/// asks for that release's own behavior is not such a setting.
pub fn lacks_setting(class: &str, key: &str, value: &str) -> bool {
    let value = value.trim();
    match key {
        "column.mask.none" => true,
        "ownership.policy" => value != "shared",
        "look.back.ms" => value != "0",
        "unavailable.value.placeholder" => class.ends_with(".JdbcSinkConnector") && !value.is_empty(),
        "replace.null.with.default" => {
            class == "io.aiven.connect.jdbc.JdbcSinkConnector" && !value.eq_ignore_ascii_case("true")
        }
        "collection.naming.strategy" => value.ends_with(".PassthroughCollectionNamingStrategy"),
        "schema.evolution" => value.eq_ignore_ascii_case("validate-only"),
        CASTS => value.split(',').any(|rule| {
            let action = rule.rsplit_once('=').map(|(_, action)| action.trim());
            action.is_some_and(|action| action.eq_ignore_ascii_case("replace"))
        }),
        _ if key.ends_with(".table.json.payload.empty.array.behavior") => {
            !value.eq_ignore_ascii_case("ignore")
        }
        // The short names could mean a user's Java classes. Workers that lack a class reject it anyway.
        _ if key.ends_with(".type") => value.starts_with("io.towpath.connect.transforms."),
        _ if key.ends_with(".json.array.elements.optional") => !value.eq_ignore_ascii_case("true"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_value_of_a_known_key_is_lacking_and_the_old_behavior_is_not() {
        let sink = "io.debezium.connector.jdbc.JdbcSinkConnector";
        for (key, known, new) in [
            (CASTS, "a.replace=null", "decimal=decimal(9, 2), a.b = replace"),
            ("schema.evolution", "basic", "validate-only"),
            ("look.back.ms", " 0", "10"),
            ("transforms.t.json.array.elements.optional", "true", "false"),
            ("ownership.policy", "shared", "exclusive"),
            ("unavailable.value.placeholder", "", "?"),
        ] {
            assert!(!lacks_setting(sink, key, known), "{key}={known}");
            assert!(lacks_setting(sink, key, new), "{key}={new}");
        }
    }
}
