//! The keys of an ordered source, and the values that the format implies for the others.

use std::sync::Arc;
use std::time::Duration;

use towpath_cdc::Polls;
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigKey, ConfigMap, ConnectorError};
use towpath_connector_kit::key::{flag, long};
use towpath_connector_kit::{ConnectorClass, SettingError, Values};
use towpath_copy::connector::{CHECK_INTERVAL, KeyRules};
use towpath_copy::keys::{ORDERED, topic, writer_keys};

use super::Class;
use crate::settings::Settings;

const RULES: KeyRules = KeyRules {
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

#[derive(Clone)]
pub(crate) struct OrderedSettings {
    pub(crate) writer: towpath_copy::source::Settings,
    pub(crate) check_interval: Duration,
}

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

pub(crate) fn read_settings(values: &Values<'_, Class>) -> Result<Settings, SettingError> {
    const LOCKING: &str = "snapshot.locking.mode";
    if values.word(LOCKING).contains("percona") {
        return Err(SettingError::new(
            LOCKING,
            "must be `minimal`, `extended` or `none` with `copy.ordered`, which takes no global lock",
        ));
    }
    let config = RULES.effective(values.given)?;
    let invalid = |error: ConnectorError| SettingError::new(ORDERED, error.message());
    let mut settings = Settings::read(&Values::parse(values.flavour, &config).map_err(invalid)?)?;
    let topic = topic(&settings.common.naming.prefix);
    let partition = Arc::new(Polls::partition(&settings.common));
    let writer = towpath_copy::source::Settings::from_config(topic.as_str().into(), partition, values.given);
    settings.ordered = Some(OrderedSettings {
        writer: writer.map_err(invalid)?,
        check_interval: values.duration_ms(CHECK_INTERVAL),
    });
    Ok(settings)
}

/// Returns the warnings about keys. Both connector classes have the same keys.
pub(crate) fn key_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    RULES.warnings(config, &Class::MySql.keys())
}
