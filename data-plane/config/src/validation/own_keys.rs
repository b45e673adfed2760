//! Connector keys that Kafka Connect does not have. They appear in the response only when set, so that other responses
//! match Kafka Connect's.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, ConfigMap, Width};
use towpath_plugin_catalog::debezium::{DEBEZIUM_VERSION, release_of};
use towpath_plugin_catalog::{JAVA_HOST, JAVA_OPTIONS, NO_JAVA, POLL_AHEAD};
use towpath_types::{BYTE_RATE_LIMIT, RECORD_RATE_LIMIT, Selector};

use super::report::{Checked, Report, evaluate};

/// The key for whether a failed connector or task restarts: `on-failure` (default), or `none` as in Kafka Connect.
pub const RESTART_POLICY: &str = "restart.policy";
/// The key for whether a connector waits while it is active elsewhere: `exclusive` (default), or `shared` as in Kafka
/// Connect.
pub const OWNERSHIP_POLICY: &str = "ownership.policy";
/// The key that enables record tracing. If `false`, the connector's record headers are left unchanged.
pub const TRACING: &str = "tracing.enable";
/// The key for the fraction of a source's records that start a trace.
pub const SAMPLING_RATIO: &str = "tracing.sampling.ratio";
const APPLY_SOURCE: &str = "kcctl.source";
const WORKER_SELECTOR: &str = "worker.selector";

/// Validates these keys in the unresolved configuration, because the control plane reads `worker.selector` unresolved.
pub(super) fn check(report: &mut Report, raw: &ConfigMap) {
    for key in keys().into_iter().filter(|key| raw.contains_key(&key.name)) {
        let found = evaluate(&key, raw);
        report.put(Checked::new(key, found));
    }
}

pub(super) fn keys() -> Vec<ConfigKey> {
    general_keys()
        .into_iter()
        .chain([poll_ahead()])
        .chain(super::run_keys::keys())
        .collect()
}

fn general_keys() -> [ConfigKey; 11] {
    [
        ConfigKey::string(WORKER_SELECTOR)
            .default_null()
            .valid(Validator::Custom(selector))
            .low()
            .shown("Placement", 1, Width::Long, "Worker selector")
            .doc(
                "Restricts the connector and its tasks to workers whose `worker.labels` match: zone=a, zone!=a or \
                 zone in (a,b). Comma-separated conditions must all match. By default, any worker may run them.",
            ),
        ConfigKey::string(OWNERSHIP_POLICY)
            .default("exclusive")
            .valid(Validator::OneOf(&["exclusive", "shared"]))
            .low()
            .shown("Placement", 2, Width::Short, "Ownership policy")
            .doc(
                "`exclusive`: the connector does not start while Kafka Connect runs a connector of the same name, or \
                 while a sink's consumer group has members outside this cluster. `shared`: it starts anyway, and a \
                 sink shares its partitions with those members.",
            ),
        ConfigKey::string(RESTART_POLICY)
            .default("on-failure")
            .valid(Validator::OneOf(&["on-failure", "none"]))
            .low()
            .shown("Error Handling", 9, Width::Short, "Restart policy")
            .doc(
                "`on-failure`: a failed connector or task is restarted automatically with backoff, unless its \
                 configuration or a record must be fixed first. An ordered copy is restarted after any failure. \
                 `none`: it stays FAILED until it is restarted, as in Kafka Connect.",
            ),
        ConfigKey::string(JAVA_HOST)
            .default("shared")
            .valid(Validator::OneOf(&["shared", "own", NO_JAVA]))
            .low()
            .shown("Java", 1, Width::Short, "Java host")
            .doc(
                "`shared`: run the Java class from `plugin.path` in the worker's shared JVM, even if Towpath has a \
                 native connector. `own`: run it in a separate JVM. `none`: run the native connector, even if a JAR is \
                 installed.",
            ),
        ConfigKey::string(JAVA_OPTIONS)
            .default_null()
            .low()
            .shown("Java", 2, Width::Long, "Java options")
            .doc("Extra JVM options for `java.host=own`, separated by spaces, for example -Xmx2g."),
        ConfigKey::string(DEBEZIUM_VERSION)
            .default_null()
            .valid(Validator::Custom(debezium_version))
            .low()
            .shown("Transforms", 2, Width::Short, "Debezium version")
            .doc("The Debezium release, such as `3.1`, whose defaults the connector's native Debezium transforms use."),
        ConfigKey::boolean(TRACING)
            .default("true")
            .low()
            .shown("Tracing", 1, Width::Short, "Enable tracing")
            .doc(
                "If `false`, this connector's records are not traced and their headers are left unchanged. Has no \
                 effect unless the worker exports traces.",
            ),
        ConfigKey::double(SAMPLING_RATIO)
            .default_null()
            .valid(Validator::Custom(ratio))
            .low()
            .shown("Tracing", 2, Width::Short, "Sampling ratio")
            .doc(
                "The fraction of a source's records that start a trace, from 0 to 1. Records that already have a \
                 trace context keep it. Defaults to the worker's ratio.",
            ),
        rate_limit(RECORD_RATE_LIMIT, 1, "Record rate limit").doc("Maximum records per second, across all tasks."),
        rate_limit(BYTE_RATE_LIMIT, 2, "Byte rate limit").doc("Maximum uncompressed bytes per second, across tasks."),
        ConfigKey::string(APPLY_SOURCE)
            .default_null()
            .low()
            .shown("Deployment", 1, Width::Long, "Applied from")
            .doc("Set by `kcctl apply`: the source directory whose `--prune` may delete this connector."),
    ]
}

fn poll_ahead() -> ConfigKey {
    ConfigKey::boolean(POLL_AHEAD)
        .default_null()
        .low()
        .shown("Java", 3, Width::Short, "Poll ahead")
        .doc(
            "Whether a source in Java or another language is polled while its previous batch is being sent. A stop \
             discards that poll, so set `true` only if the source resumes from its offsets. By default, only known \
             classes are polled ahead.",
        )
}

fn rate_limit(name: &'static str, order: i32, title: &'static str) -> ConfigKey {
    let positive = |name: &str, value: &ConfigValue| match value {
        ConfigValue::Long(..=0) => Err(invalid(
            name,
            value,
            "Value must be at least 1; remove the key for no limit",
        )),
        _ => Ok(()),
    };
    ConfigKey::long(name)
        .default_null()
        .valid(Validator::Custom(positive))
        .low()
        .shown("Limits", order, Width::Short, title)
}

fn debezium_version(name: &str, value: &ConfigValue) -> Result<(), String> {
    match value.to_text() {
        // Accept a config provider reference here, because the plugins check the value once it is resolved.
        Some(text) if !text.is_empty() && !text.contains("${") && release_of(&text).is_none() => {
            Err(invalid(
                name,
                value,
                "Must be a Debezium release, such as 3.1 or 3.1.3.Final",
            ))
        }
        _ => Ok(()),
    }
}

fn ratio(name: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Double(ratio) if !(0.0..=1.0).contains(ratio) => {
            Err(invalid(name, value, "Value must be between 0 and 1"))
        }
        _ => Ok(()),
    }
}

fn selector(name: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(text) => match text.parse::<Selector>() {
            Ok(_) => Ok(()),
            Err(error) => Err(invalid(name, value, &error.to_string())),
        },
        _ => Ok(()),
    }
}
