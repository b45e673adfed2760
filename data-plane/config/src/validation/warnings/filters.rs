//! Warns about a transform that filters a copy's change events by value. It drops the update that makes a row stop
//! matching, so the target keeps the row's previous version.

use towpath_connect::ConfigMap;

use super::{Warning, WarningKind};

const FILTERS: [&str; 2] = ["Filter$Value", "io.debezium.transforms.Filter"];
/// The keys that identify a connector as part of a copy: a pipeline's source and sink each set one of them. Other
/// connectors get no warning, because their consumers may want only some change events.
const COPY_KEYS: [&str; 2] = ["auto.backfill", "change.events.unwrap"];
const MESSAGE: &str = "filters change events, so a row that stops matching after an update stays in the target with \
    its old values; to copy only matching rows, use `kcctl replicate --ordered --where`";

pub(super) fn check(config: &ConfigMap) -> Vec<Warning> {
    let value = |key: &str| config.get(key).unwrap_or_default().trim();
    if !COPY_KEYS
        .iter()
        .any(|key| value(key).eq_ignore_ascii_case("true"))
    {
        return Vec::new();
    }
    value("transforms")
        .split(',')
        .map(|alias| format!("transforms.{}.type", alias.trim()))
        .filter(|key| FILTERS.iter().any(|class| value(key).ends_with(class)))
        .map(|key| Warning::new(key, MESSAGE, WarningKind::Advisory))
        .collect()
}
