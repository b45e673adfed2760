//! The variables and defaults that Debezium's image has in addition to `CONNECT_*`.

use std::collections::BTreeMap;

use towpath_connect::ConfigMap;

use super::{DEBEZIUM_FILE, Merged, ROOT_LOGGER, Setting, Variables, add_defaults, value_of};
use crate::worker_config::keys::BOOTSTRAP_SERVERS;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const APICURIO: &str = "APICURIO_REGISTRY";
const APICURIO_CONVERTER: &str = "io.apicurio.registry.utils.converter.AvroConverter";

/// Each variable with its worker key and default. As in the image, both the variable and its default take precedence
/// over the key's `CONNECT_*` variable. For example, `CONNECT_VALUE_CONVERTER` does not change the record format in the
/// image, so it must not change it here. If two variables set one key, the later entry wins.
const NAMED: [(&str, &str, Option<&str>); 15] = [
    ("BOOTSTRAP_SERVERS", BOOTSTRAP_SERVERS, None),
    ("GROUP_ID", "group.id", Some("1")),
    ("CONFIG_STORAGE_TOPIC", "config.storage.topic", None),
    ("OFFSET_STORAGE_TOPIC", "offset.storage.topic", None),
    ("STATUS_STORAGE_TOPIC", "status.storage.topic", None),
    ("KEY_CONVERTER", "key.converter", Some(JSON_CONVERTER)),
    ("VALUE_CONVERTER", "value.converter", Some(JSON_CONVERTER)),
    ("REST_PORT", "rest.port", None),
    ("REST_HOST_NAME", "rest.host.name", None),
    ("ADVERTISED_PORT", "rest.advertised.port", None),
    ("HOST_NAME", "rest.advertised.host.name", None),
    ("ADVERTISED_HOST_NAME", "rest.advertised.host.name", None),
    (
        "OFFSET_FLUSH_INTERVAL_MS",
        "offset.flush.interval.ms",
        Some("60000"),
    ),
    ("OFFSET_FLUSH_TIMEOUT_MS", "offset.flush.timeout.ms", Some("5000")),
    (
        "SHUTDOWN_TIMEOUT",
        "task.shutdown.graceful.timeout.ms",
        Some("10000"),
    ),
];

/// The defaults that a `CONNECT_*` variable can change.
const DEFAULTS: [(&str, &str); 4] = [
    (BOOTSTRAP_SERVERS, "0.0.0.0:9092"),
    ("offset.storage.replication.factor", "1"),
    ("plugin.path", "/kafka/connect"),
    ("status.storage.topic", "connect-status"),
];

/// Adds this image's variables and defaults to the `settings` read from `CONNECT_*`. `with_links` has all variables,
/// including those of linked containers.
pub(super) fn complete(
    merged: &mut Merged,
    settings: &mut BTreeMap<String, Setting>,
    variables: &Variables,
    with_links: &Variables,
) {
    let mut named = BTreeMap::new();
    for (variable, key, default) in NAMED {
        if let Some(value) = value_of(variables, variable) {
            named.insert(key.to_owned(), Setting::from_variable(variable, value));
        } else if let Some(default) = default.filter(|_| merged.has_defaults) {
            add_defaults(&mut named, &[(key, default)]);
        }
    }

    let mut overriding: Vec<_> = named.into_iter().collect();
    overriding.extend(value_of(variables, APICURIO).map(apicurio).unwrap_or_default());
    for (key, setting) in overriding {
        let value = setting.value.clone();
        let replaced = settings.insert(key, setting).filter(|old| old.value != value);
        merged.overridden.extend(replaced.and_then(|old| old.variable));
    }

    if let Some(folder) = value_of(variables, "KAFKA_CONNECT_PLUGINS_DIR") {
        let setting = Setting::from_variable("KAFKA_CONNECT_PLUGINS_DIR", folder);
        settings.entry("plugin.path".to_owned()).or_insert(setting);
    }
    if merged.has_defaults {
        if let Some(brokers) = linked_brokers(with_links) {
            add_defaults(settings, &[(BOOTSTRAP_SERVERS, &brokers)]);
        }
        add_defaults(settings, &DEFAULTS);
    }
    if let Some(level) = value_of(variables, "LOG_LEVEL") {
        let level = level.trim().to_ascii_uppercase();
        merged.log_levels.insert(ROOT_LOGGER.to_owned(), level);
    }
}

/// Adds the keys of a mounted file to the complete `settings`, except those that the image's start script replaces.
pub(super) fn add_mounted(
    merged: &mut Merged,
    settings: &mut BTreeMap<String, Setting>,
    mounted: &ConfigMap,
) {
    for (key, value) in mounted.iter() {
        let origin = format!("{key} in {DEBEZIUM_FILE}");
        let value = value.unwrap_or_default();
        let is_named = NAMED.iter().any(|(_, named, _)| *named == key);
        let is_always_replaced = key == "plugin.path" || (is_named && key != "status.storage.topic");
        let current = settings.get(key);
        if !is_always_replaced && current.is_none_or(|current| current.variable.is_none()) {
            let setting = Setting {
                variable: Some(origin),
                value: value.to_owned(),
            };
            settings.insert(key.to_owned(), setting);
        } else if current.is_none_or(|current| current.value != value) {
            merged.overridden.push(origin);
        }
    }
}

/// Selects Apicurio's Avro converter for keys and values.
fn apicurio(url: &str) -> Vec<(String, Setting)> {
    let settings = [
        ("", APICURIO_CONVERTER),
        (".apicurio.registry.url", url),
        (".apicurio.registry.auto-register", "true"),
        (".apicurio.registry.find-latest", "true"),
    ];
    let of_side = |side| {
        settings.map(|(suffix, value)| {
            let setting = Setting::from_variable(APICURIO, value);
            (format!("{side}.converter{suffix}"), setting)
        })
    };
    ["key", "value"].into_iter().flat_map(of_side).collect()
}

/// Returns the addresses of linked containers that expose Kafka's port.
fn linked_brokers(variables: &Variables) -> Option<String> {
    let links = variables
        .iter()
        .filter(|(name, _)| name.ends_with("PORT_9092_TCP"));
    let mut brokers: Vec<_> = links.filter_map(|(_, url)| url.strip_prefix("tcp://")).collect();
    brokers.sort_unstable();
    brokers.dedup();
    (!brokers.is_empty()).then(|| brokers.join(","))
}
