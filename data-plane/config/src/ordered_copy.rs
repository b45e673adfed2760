//! The framework settings that `copy.ordered` implies, and those that it rules out. The connectors check their own keys.

use towpath_connect::copy::{ORDERED, SOURCE};
use towpath_connect::{Claim, ConfigMap, PluginKind};
use towpath_plugin_catalog::{InstalledPlugin, JAVA_HOST, NO_JAVA};
use towpath_types::{RECORD_RATE_LIMIT, SettingError};

use crate::tenant::violation;
use crate::validation::framework::{
    DLQ_TOPIC, EXACTLY_ONCE, PREDICATES, TOPIC_CREATION_PREFIX, TOPICS, TOPICS_REGEX, TRANSACTION_BOUNDARY,
    TRANSFORMS,
};

const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
const HEADERS: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
const TOPIC_PREFIX: &str = "topic.prefix";

const IMPLIED: [(&str, &str); 3] = [
    ("key.converter", BYTES),
    ("value.converter", BYTES),
    ("header.converter", HEADERS),
];

const IMPLIED_FOR_SOURCE: &[(&str, &str)] = &[
    ("topic.creation.default.partitions", "1"),
    ("topic.creation.default.replication.factor", "-1"),
    ("topic.creation.default.cleanup.policy", "delete"),
    // Require idempotence and `acks=all`, because a lost or reordered record would make the sinks reload every table.
    ("producer.override.enable.idempotence", "true"),
    ("producer.override.acks", "all"),
    ("producer.override.retries", "2147483647"),
    ("producer.override.max.in.flight.requests.per.connection", "5"),
    ("producer.override.max.request.size", "1048576"),
    ("producer.override.buffer.memory", "8388608"),
    ("producer.override.compression.type", "lz4"),
    ("producer.override.linger.ms", "5"),
];

const IMPLIED_FOR_SINK: &[(&str, &str)] = &[
    ("consumer.override.auto.offset.reset", "earliest"),
    // Do not let a sink auto-create the topic, because the source creates it with the right settings.
    ("consumer.override.allow.auto.create.topics", "false"),
    // Keep fetches small, because a response is decompressed as a whole, and lz4 expands up to 255 times. Brokers still
    // return a batch that exceeds this limit.
    ("consumer.override.max.partition.fetch.bytes", "32768"),
    ("consumer.override.fetch.min.bytes", "1"),
    // Allow large polls, because a poll of changes becomes one target transaction, and a source that keeps up with its log
    // writes small records.
    ("consumer.override.max.poll.bytes", "4194304"),
    ("consumer.override.max.poll.records", "10000"),
];

const BATCHES: &str = "each record is an encoded batch of many rows";
const NO_SKIPS: &str = "no record may be skipped, and an error parks only its table";
const ONE_PARTITION: &str = "the stream is one partition of one topic, which one task reads";
const NO_TRANSACTIONS: &str = "the sink applies each change exactly once without Kafka transactions";
const EVERY_RECORD: &str = "the sink needs every record";

/// The restricted keys, each with its allowed values and the reason for the restriction. A key may also be unset or
/// empty.
const RESTRICTED: &[(&str, &[&str], &str)] = &[
    (TRANSFORMS, &[], BATCHES),
    (PREDICATES, &[], BATCHES),
    ("key.converter", &[BYTES, "ByteArrayConverter"], BATCHES),
    ("value.converter", &[BYTES, "ByteArrayConverter"], BATCHES),
    (
        RECORD_RATE_LIMIT,
        &[],
        "each record has many rows, so only `byte.rate.limit` works",
    ),
    ("errors.tolerance", &["none"], NO_SKIPS),
    (DLQ_TOPIC, &[], NO_SKIPS),
    (JAVA_HOST, &[NO_JAVA], "only the native connector can run"),
    (EXACTLY_ONCE, &["requested"], NO_TRANSACTIONS),
    (TRANSACTION_BOUNDARY, &["poll"], NO_TRANSACTIONS),
    (TOPICS_REGEX, &[], ONE_PARTITION),
    ("autoscale.min.tasks", &[], ONE_PARTITION),
    ("topic.creation.groups", &[], ONE_PARTITION),
    ("topic.creation.default.partitions", &["1"], ONE_PARTITION),
    ("topic.creation.default.cleanup.policy", &["delete"], EVERY_RECORD),
    ("producer.override.acks", &["all", "-1"], EVERY_RECORD),
    ("consumer.override.auto.offset.reset", &["earliest"], EVERY_RECORD),
];

/// Copies the worker's producer settings that say what the brokers accept, as on Azure Event Hubs, into the
/// configuration of an ordered copy. Call this before [`add_implied`].
pub fn inherit_broker_limits(config: &mut ConfigMap, worker: &ConfigMap) {
    for name in ["compression.type", "max.request.size"] {
        let key = format!("producer.override.{name}");
        if config.is_ordered_copy()
            && filled(config, &key).is_none()
            && let Some(value) = filled(worker, &format!("producer.{name}"))
        {
            config.insert(key, value);
        }
    }
}

/// Lowers a source's default load window and record size to fit a small log. A load that overtook its sink would be
/// repeated endlessly, and one record must not fill the log.
pub fn fit_log(config: &mut ConfigMap, capacity_bytes: u64) {
    for (key, default, fitting) in [
        ("copy.load.window.bytes", 32 << 20, capacity_bytes / 4),
        ("copy.record.max.bytes", 512 << 10, capacity_bytes / 16),
    ] {
        if fitting < default && filled(config, key).is_none() {
            config.insert(key, fitting.to_string());
        }
    }
}

/// Makes a sink commit its loads before a small log deletes their records, which it would need again after a crash.
pub fn fit_sink_to_log(config: &mut ConfigMap, capacity_bytes: u64) {
    let key = "copy.load.commit.bytes";
    let fitting = capacity_bytes / 4;
    if config.is_ordered_copy() && fitting < 256 << 20 && filled(config, key).is_none() {
        config.insert(key, fitting.to_string());
    }
}

/// Adds the implied settings that an ordered copy's configuration lacks. They take precedence over the worker's
/// settings. Call this after checking the override policy and the tenant's allowlists, because those restrict only the
/// user's settings.
pub fn add_implied(config: &mut ConfigMap, kind: PluginKind) {
    if !config.is_ordered_copy() {
        return;
    }
    let own = if kind == PluginKind::Source {
        IMPLIED_FOR_SOURCE
    } else {
        IMPLIED_FOR_SINK
    };
    for (key, value) in IMPLIED.iter().chain(own) {
        if filled(config, key).is_none() {
            config.insert(*key, *value);
        }
    }
}

/// Returns the topic of an ordered copy's source.
pub fn source_topic(config: &ConfigMap) -> Option<String> {
    let prefix = filled(config, TOPIC_PREFIX).filter(|_| config.is_ordered_copy());
    prefix.map(towpath_connect::copy::topic)
}

/// Returns a source's claim to its topic.
pub fn topic_claim(config: &ConfigMap) -> Option<Claim> {
    let brokers = filled(config, "producer.override.bootstrap.servers").unwrap_or_default();
    let identity = vec![brokers.to_owned(), source_topic(config)?];
    let consequence = "each source would make the sinks ignore the other";
    Some(Claim::exclusive("topic", identity, TOPIC_PREFIX, consequence))
}

/// Whether topic creation is enabled for the source only by the implied settings.
pub fn has_implied_topic_creation(raw: &ConfigMap) -> bool {
    raw.is_ordered_copy() && raw.with_prefix(TOPIC_CREATION_PREFIX).is_empty()
}

/// If `resolved` asks for an ordered copy, finds the settings that prevent `plugin` from being its source or sink.
pub fn violations(raw: &ConfigMap, resolved: &ConfigMap, plugin: &InstalledPlugin) -> Vec<SettingError> {
    let mut found = Vec::new();
    if !resolved.is_ordered_copy() {
        return found;
    }

    let mut add = |key: &str, reason: String| found.push(violation(key, &reason));

    if plugin.is_hosted() || plugin.config_def().key(ORDERED).is_none() {
        let place = if plugin.is_hosted() {
            " on `plugin.path`"
        } else {
            ""
        };
        add(
            ORDERED,
            format!(
                "{}{place} does not support ordered copies; remove the key",
                plugin.class
            ),
        );
    }

    for (key, allowed, reason) in RESTRICTED {
        if filled(resolved, key)
            .is_some_and(|value| !allowed.iter().any(|one| one.eq_ignore_ascii_case(value)))
        {
            add(key, format!("with `{ORDERED}`, {reason}; remove the key"));
        }
    }

    for key in [ORDERED, SOURCE, TOPICS, TOPIC_PREFIX] {
        if raw.get(key) != resolved.get(key) {
            add(
                key,
                format!(
                    "with `{ORDERED}`, the control plane reads this key; replace the reference with its value"
                ),
            );
        }
    }

    if plugin.kind() == PluginKind::Sink {
        if filled(resolved, SOURCE).is_none() {
            add(
                ORDERED,
                format!("the sink has no `{SOURCE}`; set it to the source connector that writes the topic"),
            );
        }
        if resolved.get(TOPICS).is_some_and(|topics| topics.contains(',')) {
            add(
                TOPICS,
                format!("with `{ORDERED}`, {ONE_PARTITION}; name only the source's topic"),
            );
        }
    }

    found
}

fn filled<'c>(config: &'c ConfigMap, key: &str) -> Option<&'c str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}
