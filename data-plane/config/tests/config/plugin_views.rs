//! Tests of the plugin list and of the keys listed for one plugin.

use towpath_config::plugin_view::{PluginViewError, config_keys};

use crate::fixture::{ROUTER, plugins, plugins_with_odd_ones};

fn names(plugin: &str) -> Vec<String> {
    let keys = config_keys(&plugins_with_odd_ones(), plugin, None).unwrap();
    keys.into_iter().map(|key| key.name).collect()
}

fn refused(plugin: &str, version: Option<&str>) -> (u16, String) {
    let error: PluginViewError = config_keys(&plugins(), plugin, version).unwrap_err();
    (error.status(), error.to_string())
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
    let keys = config_keys(&plugins(), "FileStreamSink", None).unwrap();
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

#[test]
fn config_key_lookup_rejects_unknown_and_unsupported_plugins() {
    assert_eq!(
        refused("nope.Nope", None),
        (404, "Unknown plugin nope.Nope.".to_owned())
    );
    assert_eq!(refused("Key", None), (404, "Unknown plugin Key.".to_owned()));
    for name in [
        "FileConfigProvider",
        "File",
        "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "All",
        "BasicAuthSecurityRestExtension",
    ] {
        let message = format!(
            "Invalid plugin class {name}. Valid types are sink, source, converter, header_converter, transformation, predicate."
        );
        assert_eq!(refused(name, None), (400, message));
    }
    assert_eq!(
        refused("org.apache.kafka.connect.transforms.Cast", None),
        (500, "Instantiation error".to_owned())
    );
}

#[test]
fn config_key_lookup_accepts_a_version_or_range() {
    for version in ["4.3.1", "latest", "[4,5)"] {
        assert!(config_keys(&plugins(), "RegexRouter", Some(version)).is_ok());
    }
    let unmet = |class: &str, range: &str, available: &str| {
        (
            400,
            format!(
                "Plugin {class} not found that matches the version range {range}, available versions: [{available}]"
            ),
        )
    };
    assert_eq!(
        refused("RegexRouter", Some("1.0")),
        unmet(ROUTER, "[1.0,1.0]", "4.3.1")
    );
    assert_eq!(refused("RegexRouter", Some("")), unmet(ROUTER, "[,]", "4.3.1"));
    assert_eq!(
        refused("JsonConverter", Some("[1,2]")),
        unmet(
            "org.apache.kafka.connect.json.JsonConverter",
            "[1,2]",
            "4.3.1, 4.3.1"
        )
    );
    assert_eq!(
        refused("JsonConverter", Some("[1,")),
        (400, "Invalid version specification: [1,".to_owned())
    );
}
