//! The keys of Debezium 1 that later releases renamed or removed. Debezium 3 ignores them, and working configurations
//! often still have one, so a connector with such a key is rejected only if the key cannot be ignored.

use towpath_connect::config_def::ConfigWarning;
use towpath_connect::{ConfigDef, ConfigMap, UnsupportedKey};

use crate::claims::value;

const FILTERS: [&str; 3] = ["table", "schema", "column"];
const LISTS: [(&str, &str); 2] = [("whitelist", "include"), ("blacklist", "exclude")];

/// Declares a key that is ignored with a warning that names its replacement.
pub fn renamed(old: &str, new: &str) -> UnsupportedKey {
    UnsupportedKey::ignored(old, format!("it is from Debezium 1; use `{new}`"))
}

/// Declares `KIND.whitelist` and `KIND.blacklist`. Check them with [`ignored_filters`].
pub fn filter_keys(kind: &str) -> [UnsupportedKey; 2] {
    LISTS.map(|(old, new)| renamed(&format!("{kind}.{old}"), &format!("{kind}.{new}.list")))
}

/// Rejects a new connector that has `KIND.whitelist` or `KIND.blacklist` without its replacement.
pub fn ignored_filters(config: &ConfigMap, kind: &str) -> Vec<ConfigWarning> {
    let check = |(old, new)| {
        let old = format!("{kind}.{old}");
        let new = format!("{kind}.{new}.list");
        lacks_replacement(
            config,
            &old,
            &new,
            "the connector would otherwise capture what this key excludes",
        )
    };
    LISTS.into_iter().filter_map(check).collect()
}

/// Rejects a new connector that sets the key `old` but not its required replacement `new`.
pub fn missing_replacement(config: &ConfigMap, old: &str, new: &str) -> Option<ConfigWarning> {
    lacks_replacement(config, old, new, "the connector requires that key")
}

fn lacks_replacement(config: &ConfigMap, old: &str, new: &str, reason: &str) -> Option<ConfigWarning> {
    let is_lacking = value(config, old).is_some() && value(config, new).is_none();
    is_lacking.then(|| ConfigWarning::blocking(old, format!("rename it to `{new}`: {reason}")))
}

/// Adds the keys that all Debezium 1 connectors had.
pub(crate) fn define(definition: ConfigDef) -> ConfigDef {
    let replaced =
        |old, advice: &str| UnsupportedKey::ignored(old, format!("it is from Debezium 1; {advice}"));
    let keys = [
        renamed("database.server.name", "topic.prefix"),
        renamed("heartbeat.topics.prefix", "topic.heartbeat.prefix").unless(&["__debezium-heartbeat"]),
        renamed("toasted.value.placeholder", "unavailable.value.placeholder"),
        renamed("sanitize.field.names", "field.name.adjustment.mode=avro").unless(&["false"]),
        renamed("truncate.handling.mode", "skipped.operations=none").unless(&["skip"]),
        replaced(
            "transaction.topic",
            "use `topic.transaction`, which is the part of the name after `topic.prefix`",
        ),
        replaced(
            "snapshot.custom.class",
            "use `snapshot.mode.custom.name`, which needs Debezium's jars on `plugin.path`",
        ),
        replaced(
            "source.struct.version",
            "remove it, because `source` always has the form `v2`",
        )
        .unless(&["v2"]),
    ];

    let keys = keys.into_iter().chain(FILTERS.into_iter().flat_map(filter_keys));
    keys.fold(definition, ConfigDef::unsupported).warn_with(errors)
}

fn errors(config: &ConfigMap) -> Vec<ConfigWarning> {
    let filters = FILTERS.into_iter().flat_map(|kind| ignored_filters(config, kind));
    let prefix = missing_replacement(config, "database.server.name", "topic.prefix");
    filters.chain(prefix).collect()
}
