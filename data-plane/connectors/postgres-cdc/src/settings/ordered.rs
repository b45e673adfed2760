//! The keys of an ordered source, and the values that the format implies for the others.

use std::sync::Arc;
use std::time::Duration;

use towpath_cdc::Polls;
use towpath_connect::config_def::{ConfigWarning, Validator};
use towpath_connect::{ConfigKey, ConfigMap, ConnectorError};
use towpath_connector_kit::key::{flag, long};
use towpath_connector_kit::{SettingError, Values};
use towpath_copy::connector::{CHECK_INTERVAL, KeyRules};
use towpath_copy::keys::{ORDERED, topic, writer_keys};

use super::Settings;
use crate::keys::{Postgres, definition};

const PUBLICATION_MODE: &str = "publication.autocreate.mode";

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

const RULES: KeyRules = KeyRules {
    shared: &SHARED,
    refused: &REFUSED,
    implied: &IMPLIED,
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
             of Debezium's records. `publication.autocreate.mode` then defaults to `filtered`.",
        ),
        long(CHECK_INTERVAL, 1000).valid(Validator::Between(1, 60_000)).low().doc(
            "With `copy.ordered`, the interval at which the catalog is checked for schema changes that no row change reveals.",
        ),
    ];
    keys.extend(writer_keys());
    keys
}

pub(crate) fn read_settings(values: &Values<'_, Postgres>) -> Result<Settings, SettingError> {
    if values.untrimmed(PUBLICATION_MODE).is_some() && values.is(PUBLICATION_MODE, "all_tables") {
        return Err(SettingError::new(
            PUBLICATION_MODE,
            "cannot be `all_tables` with `copy.ordered`, because the server would reject updates of tables without a \
             replica identity; remove it",
        ));
    }

    let mut config = RULES.effective(values.given)?;
    if config.get(PUBLICATION_MODE).is_none() {
        config.insert(PUBLICATION_MODE, "filtered");
    }
    let invalid = |error: ConnectorError| SettingError::new(ORDERED, error.message());
    let mut settings = Settings::read(&Values::parse(Postgres, &config).map_err(invalid)?)?;

    let topic = topic(&settings.common.naming.prefix);
    let partition = Polls::partition(&settings.common);
    let writer =
        towpath_copy::source::Settings::from_config(topic.as_str().into(), Arc::new(partition), values.given);
    settings.ordered = Some(OrderedSettings {
        writer: writer.map_err(invalid)?,
        check_interval: values.duration_ms(CHECK_INTERVAL),
    });
    Ok(settings)
}

/// Warns about the keys of the format that is not in use.
pub(crate) fn key_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    RULES.warnings(config, &definition())
}

#[cfg(test)]
mod tests {
    use towpath_cdc::TableId;

    use super::*;

    fn config(entries: &[(&str, &str)]) -> ConfigMap {
        let base = [
            "database.hostname",
            "database.user",
            "database.dbname",
            "topic.prefix",
        ]
        .map(|key| (key, "db"));
        base.iter().chain(entries).copied().collect()
    }

    #[test]
    fn keys_of_the_other_format_are_reported_or_refused() {
        for (is_ordered, ignored) in [("true", "signal.data.collection"), ("false", CHECK_INTERVAL)] {
            let config = config(&[
                (ORDERED, is_ordered),
                (CHECK_INTERVAL, "5"),
                ("signal.data.collection", "_towpath_a.t"),
                ("snapshot.mode", "initial"),
            ]);
            assert_eq!(
                key_warnings(&config)
                    .into_iter()
                    .map(|warning| warning.key)
                    .collect::<Vec<_>>(),
                [ignored]
            );
            let state = TableId {
                namespace: "_towpath_a".into(),
                name: "t".into(),
            };
            assert_eq!(
                Settings::parse(&config).unwrap().captures(&state),
                is_ordered == "false"
            );
        }

        for entry in [
            ("skipped.operations", "d"),
            ("snapshot.mode", "no_data"),
            (PUBLICATION_MODE, "all_tables"),
        ] {
            let error = Settings::parse(&config(&[(ORDERED, "true"), entry]))
                .err()
                .unwrap();
            assert!(error.message().contains(entry.0), "{error}");
        }
    }
}
