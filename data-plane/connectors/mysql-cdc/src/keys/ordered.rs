//! The keys of an ordered source, and the values that the format implies for the others.

use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigKey, ConfigMap};
use towpath_connector_kit::ConnectorClass;
use towpath_connector_kit::key::{flag, long};
use towpath_copy::connector::{CHECK_INTERVAL, KeyRules};
use towpath_copy::keys::{ORDERED, writer_keys};

use super::Class;

pub(crate) const RULES: KeyRules = KeyRules {
    shared: &[
        "column.exclude.list",
        "column.include.list",
        "column.mask.",
        "column.truncate.",
        "connect.",
        "custom.metric.tags",
        "database.",
        "driver.",
        "guardrail.",
        "snapshot.locking.mode",
        "table.",
        "topic.prefix",
    ],
    refused: &[
        "gtid.source.excludes",
        "gtid.source.includes",
        "skipped.operations",
        "snapshot.include.collection.list",
        "snapshot.mode",
        "snapshot.select.statement.overrides",
    ],
    implied: &[
        ("auto.backfill", "true"),
        // No schema history is needed, because the definitions are stored in the offset.
        (
            "schema.history.internal",
            "io.debezium.relational.history.MemorySchemaHistory",
        ),
        ("skipped.operations", "none"),
        ("snapshot.mode", "initial"),
    ],
};

pub(crate) fn keys() -> Vec<ConfigKey> {
    let mut keys = vec![
        flag(ORDERED, false).doc(
            "Whether table definitions, loads and whole transactions are written to the topic `PREFIX.ordered`, instead \
             of Debezium's records. This needs no schema history.",
        ),
        long(CHECK_INTERVAL, 1000).valid(Validator::Between(1, 60_000)).low().doc(
            "With `copy.ordered`, the interval at which the end of the binlog is read, which gives an idle copy's lag.",
        ),
    ];
    keys.extend(writer_keys());
    keys
}

/// Returns the warnings about keys. Both connector classes have the same keys.
pub(crate) fn key_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    RULES.warnings(config, &Class::MySql.keys())
}
