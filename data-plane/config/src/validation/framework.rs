//! The keys that every connector has, in the order in which responses list them. The keys of individual transforms and
//! predicates are not here, because they depend on the configuration.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, PluginKind, Width};
use towpath_plugin_catalog::{CONNECTOR_CLASS, CONNECTOR_VERSION};

pub(crate) const TRANSFORMS: &str = "transforms";
pub(crate) const PREDICATES: &str = "predicates";
pub(crate) const TOPICS: &str = "topics";
pub(crate) const TOPICS_REGEX: &str = "topics.regex";
pub(crate) const DLQ_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub(crate) const EXACTLY_ONCE: &str = "exactly.once.support";
pub(crate) const TRANSACTION_BOUNDARY: &str = "transaction.boundary";
pub(crate) const OFFSETS_TOPIC: &str = "offsets.storage.topic";
pub(crate) const TOPIC_CREATION_PREFIX: &str = "topic.creation.";
pub(crate) const VERSION_SUFFIX: &str = ".plugin.version";

const COMMON: &str = "Common";
const ERRORS: &str = "Error Handling";
const EXACTLY_ONCE_GROUP: &str = "Exactly Once Support";

/// Returns all framework keys for this kind of connector, with their static defaults.
pub(crate) fn keys(kind: PluginKind) -> Vec<ConfigKey> {
    let mut keys = common();
    match kind {
        PluginKind::Source => keys.extend(source()),
        PluginKind::Sink => keys.extend(sink()),
        PluginKind::Transformation
        | PluginKind::Predicate
        | PluginKind::Converter
        | PluginKind::HeaderConverter => {}
    }
    keys
}

/// The keys that sources and sinks share.
pub(crate) fn common() -> Vec<ConfigKey> {
    let mut keys = identity().to_vec();
    keys.extend(converters());
    keys.extend(chains());
    keys.extend(error_handling());
    keys
}

fn identity() -> [ConfigKey; 5] {
    [
        ConfigKey::string("name")
            .valid(Validator::NonEmptyStringWithoutControlChars)
            .high()
            .shown(COMMON, 1, Width::Medium, "Connector name")
            .doc("The name of the connector, unique in the cluster."),
        ConfigKey::string(CONNECTOR_CLASS)
            .high()
            .shown(COMMON, 2, Width::Long, "Connector class")
            .doc(
                "The class of the connector: its full name, its simple name, or its simple name without `Connector`.",
            ),
        version_key(CONNECTOR_VERSION).shown(COMMON, 3, Width::Medium, "Connector version"),
        ConfigKey::int("tasks.max")
            .default("1")
            .valid(Validator::AtLeast(1))
            .high()
            .shown(COMMON, 4, Width::Short, "Tasks max")
            .doc("The maximum number of tasks for the connector."),
        ConfigKey::boolean("tasks.max.enforce")
            .default("true")
            .low()
            .shown(COMMON, 5, Width::Short, "Enforce tasks max")
            .doc("Whether the connector fails if it generates more tasks than `tasks.max`. Deprecated."),
    ]
}

fn converters() -> [ConfigKey; 6] {
    let class = |name, order, title, of| {
        ConfigKey::class(name)
            .default_null()
            .low()
            .shown(COMMON, order, Width::Short, title)
            .doc(format!(
                "The converter for record {of}. Defaults to the worker's converter and its settings."
            ))
    };
    let version = |name, order, title| version_key(name).low().shown(COMMON, order, Width::Short, title);
    [
        class("key.converter", 6, "Key converter class", "keys"),
        version("key.converter.plugin.version", 7, "Key converter version"),
        class("value.converter", 8, "Value converter class", "values"),
        version("value.converter.plugin.version", 9, "Value converter version"),
        class("header.converter", 10, "Header converter class", "headers"),
        version("header.converter.plugin.version", 11, "Header converter version"),
    ]
}

fn chains() -> [ConfigKey; 3] {
    [
        ConfigKey::list(TRANSFORMS)
            .default("")
            .valid(Validator::Custom(aliases))
            .low()
            .shown("Transforms", 12, Width::Long, "Transforms")
            .doc("Aliases of the transforms (SMTs) to apply to each record, in order."),
        ConfigKey::list(PREDICATES)
            .default("")
            .valid(Validator::Custom(aliases))
            .low()
            .shown("Predicates", 13, Width::Long, "Predicates")
            .doc("Aliases of the predicates that transforms can use."),
        ConfigKey::string("config.action.reload")
            .default("restart")
            .valid(Validator::OneOf(&["none", "restart"]))
            .low()
            .shown(COMMON, 14, Width::Medium, "Reload Action")
            .doc(
                "The action when a value from a config provider changes: `restart` the connector, or `none`.",
            ),
    ]
}

fn error_handling() -> [ConfigKey; 5] {
    [
        ConfigKey::long("errors.retry.timeout")
            .default("0")
            .shown(ERRORS, 1, Width::Medium, "Retry Timeout for Errors")
            .doc("How long a failed operation is retried, in milliseconds. 0 disables retries, -1 retries forever."),
        ConfigKey::long("errors.retry.delay.max.ms")
            .default("60000")
            .shown(
                ERRORS,
                2,
                Width::Medium,
                "Maximum Delay Between Retries for Errors",
            )
            .doc("The maximum delay between retries, in milliseconds."),
        ConfigKey::string("errors.tolerance")
            .default("none")
            .valid(Validator::OneOf(&["none", "all"]))
            .shown(ERRORS, 3, Width::Short, "Error Tolerance")
            .doc("`none`: a record that cannot be processed fails the task. `all`: it is skipped."),
        ConfigKey::boolean("errors.log.enable")
            .default("false")
            .shown(ERRORS, 4, Width::Short, "Log Errors")
            .doc("Whether each tolerated error is logged."),
        ConfigKey::boolean("errors.log.include.messages")
            .default("false")
            .shown(ERRORS, 5, Width::Short, "Log Error Details")
            .doc("Whether logged errors say which record failed (topic, partition and offset)."),
    ]
}

fn sink() -> [ConfigKey; 5] {
    [
        ConfigKey::list(TOPICS)
            .default("")
            .valid(Validator::UniqueItems)
            .high()
            .shown(COMMON, 4, Width::Long, "Topics")
            .doc("The topics to read, separated by commas."),
        ConfigKey::string(TOPICS_REGEX)
            .default("")
            .valid(Validator::Regex)
            .high()
            .shown(COMMON, 4, Width::Long, "Topics regex")
            .doc("A regular expression that matches the whole names of the topics to read. Use instead of `topics`."),
        ConfigKey::string(DLQ_TOPIC)
            .default("")
            .shown(ERRORS, 6, Width::Medium, "Dead Letter Queue Topic Name")
            .doc("The dead letter queue (DLQ) topic for records that could not be processed. Empty disables it."),
        ConfigKey::short("errors.deadletterqueue.topic.replication.factor")
            .default("3")
            .shown(
                ERRORS,
                7,
                Width::Medium,
                "Dead Letter Queue Topic Replication Factor",
            )
            .doc("The replication factor of the dead letter topic, if it has to be created."),
        ConfigKey::boolean("errors.deadletterqueue.context.headers.enable")
            .default("true")
            .shown(ERRORS, 8, Width::Medium, "Enable Error Context Headers")
            .doc("Whether dead letters carry headers that describe the error and where it occurred."),
    ]
}

fn source() -> [ConfigKey; 5] {
    [
        ConfigKey::list("topic.creation.groups")
            .default("")
            .valid(Validator::Custom(aliases))
            .low()
            .shown("Topic Creation", 1, Width::Long, "Topic Creation Groups")
            .doc("Aliases of topic groups, each with its own settings for creating topics."),
        ConfigKey::string(EXACTLY_ONCE)
            .default("requested")
            .valid(Validator::OneOfIgnoreCase(&["REQUIRED", "REQUESTED"]))
            .shown(EXACTLY_ONCE_GROUP, 2, Width::Short, "Exactly once support")
            .doc("`required` rejects the connector unless it can deliver exactly once. `requested` skips this check."),
        ConfigKey::string(TRANSACTION_BOUNDARY)
            .default("poll")
            .valid(Validator::OneOfIgnoreCase(&["INTERVAL", "POLL", "CONNECTOR"]))
            .shown(EXACTLY_ONCE_GROUP, 3, Width::Short, "Transaction Boundary")
            .doc("What ends a transaction: each `poll`, an `interval`, or the `connector`."),
        ConfigKey::long("transaction.boundary.interval.ms")
            .default_null()
            .valid(Validator::Custom(not_negative))
            .low()
            .shown(
                EXACTLY_ONCE_GROUP,
                4,
                Width::Short,
                "Transaction boundary interval",
            )
            .doc("Milliseconds between transaction commits if `transaction.boundary` is `interval`."),
        ConfigKey::string(OFFSETS_TOPIC)
            .default_null()
            .valid(Validator::NonEmptyString)
            .low()
            .shown("offsets.topic", 1, Width::Long, "Offsets topic")
            .doc("A separate offsets topic for this connector."),
    ]
}

/// Defines a key that selects a plugin version.
pub(super) fn version_key(name: impl Into<String>) -> ConfigKey {
    ConfigKey::string(name)
        .default_null()
        .doc("The version of the plugin: one version, a range like `[4,5)`, or `latest`.")
}

fn aliases(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Null => Err(invalid(key, value, "entry must be non null")),
        ConfigValue::List(items) if has_duplicates(items) => {
            Err(invalid(key, value, "Duplicate alias provided."))
        }
        _ => Ok(()),
    }
}

fn not_negative(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Null => Ok(()),
        _ => Validator::AtLeast(0).check(key, value),
    }
}

fn has_duplicates(items: &[String]) -> bool {
    items
        .iter()
        .enumerate()
        .any(|(index, item)| items.iter().take(index).any(|earlier| earlier == item))
}
