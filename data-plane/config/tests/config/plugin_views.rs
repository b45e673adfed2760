//! Tests of the plugin list and of the keys listed for one plugin.

use towpath_config::plugin_view::keys_of;

use crate::fixture::{ROUTER, plugins, plugins_with_odd_ones};

fn names(plugin: &str) -> Vec<String> {
    let keys = keys_of(plugins_with_odd_ones().find_any(plugin).unwrap());
    keys.into_iter().map(|key| key.name).collect()
}

#[test]
fn plugin_list_is_ordered_by_type_starting_with_sinks_and_sources() {
    let mut seen: Vec<_> = plugins()
        .list(false)
        .iter()
        .map(|plugin| plugin.kind().name())
        .collect();
    seen.dedup();
    assert_eq!(
        seen,
        [
            "sink",
            "source",
            "transformation",
            "predicate",
            "converter",
            "header_converter"
        ]
    );
    assert_eq!(plugins().list(true).len(), 2);
}

#[test]
fn connector_keys_are_listed_before_framework_keys() {
    let keys = names("FileStreamSource");
    assert_eq!(
        keys.iter().take(5).collect::<Vec<_>>(),
        ["file", "topic", "batch.size", "name", "connector.class"]
    );
    assert_eq!(keys.len(), 3 + 19 + 5);
    assert_eq!(keys.last().unwrap(), "offsets.storage.topic");
}

#[test]
fn redefined_framework_key_is_listed_once_among_the_connector_keys() {
    let keys = names("OddSource");
    assert_eq!(keys.first().unwrap(), "tasks.max");
    assert_eq!(keys.iter().filter(|name| *name == "tasks.max").count(), 1);
    assert!(!keys.contains(&"inner".to_owned()), "internal keys are not shown");
}

#[test]
fn key_defaults_are_static_except_for_the_connector_version() {
    let keys = keys_of(plugins().find_any("FileStreamSink").unwrap());
    let default = |name: &str| {
        keys.iter()
            .find(|key| key.name == name)
            .unwrap()
            .default_value
            .as_deref()
    };
    assert_eq!(default("connector.plugin.version"), Some("4.3.1"));
    assert_eq!(
        (
            default("key.converter"),
            default("header.converter.plugin.version")
        ),
        (None, None)
    );
}

#[test]
fn non_connector_plugins_list_only_their_own_keys() {
    assert_eq!(names(ROUTER), ["regex", "replacement"]);
    assert!(names("SimpleHeaderConverter").is_empty());
}
