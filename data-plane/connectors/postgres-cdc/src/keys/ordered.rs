//! The keys of an ordered source, and the values that the format implies for the others.

use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigKey, ConfigMap};
use towpath_connector_kit::key::{flag, long};
use towpath_copy::connector::{CHECK_INTERVAL, KeyRules};
use towpath_copy::keys::{ORDERED, writer_keys};

use super::definition;

/// The beginnings of the keys that an ordered source shares with the default format.
const SHARED: [&str; 21] = [
    "column.exclude.list",
    "column.include.list",
    "column.mask.",
    "column.truncate.",
    "custom.metric.tags",
    "database.",
    "driver.",
    "guardrail.",
    "offset.mismatch.strategy",
    "plugin.name",
    "publication.",
    "replica.identity.autoset.values",
    "replication.timeout.ms",
    "schema.exclude.list",
    "schema.include.list",
    "slot.failover",
    "slot.name",
    "slot.retention.",
    "status.update.interval.ms",
    "table.",
    "topic.prefix",
];
/// The keys that are rejected, because ignoring them would do harm: they keep data out of the topic or limit the slot's
/// lifetime.
const REFUSED: [&str; 6] = [
    "skipped.operations",
    "slot.drop.on.stop",
    "slot.stream.params",
    "snapshot.include.collection.list",
    "snapshot.mode",
    "snapshot.select.statement.overrides",
];
const IMPLIED: [(&str, &str); 4] = [
    ("auto.backfill", "true"),
    ("publish.via.partition.root", "true"),
    ("skipped.operations", "none"),
    ("snapshot.mode", "initial"),
];

pub(crate) const RULES: KeyRules = KeyRules {
    shared: &SHARED,
    refused: &REFUSED,
    implied: &IMPLIED,
};

pub(super) fn keys() -> Vec<ConfigKey> {
    let mut keys = vec![
        flag(ORDERED, false).doc(
            "Whether table definitions, loads and whole transactions are written to the topic `PREFIX.ordered`, instead \
             of Debezium's records. `publication.autocreate.mode` then defaults to `filtered`.",
        ),
        long(CHECK_INTERVAL, 1000).valid(Validator::Between(1, 60_000)).low().doc(
            "With `copy.ordered`, the interval at which the catalog is checked for schema changes that no row change reveals.",
        ),
    ];
    keys.extend(writer_keys());
    keys
}

/// Warns about the keys of the format that is not in use.
pub(crate) fn key_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    RULES.warnings(config, &definition())
}
