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
        .filter(|alias| drops_updates(config, alias.trim()))
        .map(|alias| format!("transforms.{}.type", alias.trim()))
        .map(|key| Warning::new(key, MESSAGE, WarningKind::Advisory))
        .collect()
}

fn drops_updates(config: &ConfigMap, alias: &str) -> bool {
    let value = |key: &str| config.get(key).unwrap_or_default().trim();
    let own = |key: &str| value(&format!("transforms.{alias}.{key}"));
    let condition = value(&format!("predicates.{}.condition", own("predicate")));

    // `Compute` turns a rejected update into a delete, but only in a whole change event.
    let deletes_rows = own("keep.if").contains("value.after") && own("filtered.updates") != "drop";
    FILTERS.iter().any(|class| own("type").ends_with(class))
        || (own("type").ends_with("Filter") && condition.contains("value"))
        || (own("keep.if").contains("value") && !deletes_rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expression_gets_the_warning_only_if_it_leaves_stale_rows() {
        for (class, key, expression, has_warning) in [
            (
                "Compute",
                "transforms.t.keep.if",
                "value.after.total > 100",
                false,
            ),
            ("Compute", "transforms.t.keep.if", "key.id > 100", false),
            ("Compute", "transforms.t.keep.if", "value.total > 100", true),
            (
                "Filter",
                "predicates.p.condition",
                "value.after.total > 100",
                true,
            ),
            (
                "MaskField$Value",
                "predicates.p.condition",
                "value.after.total > 100",
                false,
            ),
        ] {
            let config = ConfigMap::from_iter([
                ("auto.backfill", "true"),
                ("transforms", "t"),
                ("transforms.t.type", class),
                ("transforms.t.predicate", "p"),
                (key, expression),
            ]);

            assert_eq!(!check(&config).is_empty(), has_warning, "{class}: {expression}");
        }
    }
}
