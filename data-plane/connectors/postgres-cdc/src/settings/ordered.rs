//! Reads the settings of an ordered source.

use std::sync::Arc;
use std::time::Duration;

use towpath_cdc::Polls;
use towpath_connect::ConnectorError;
use towpath_connector_kit::{SettingError, Values};
use towpath_copy::connector::CHECK_INTERVAL;
use towpath_copy::keys::{ORDERED, topic};

use super::Settings;
use crate::keys::Postgres;
use crate::keys::ordered::RULES;

/// The name prefix of the schemas in which an ordered sink keeps its state and its staging tables.
pub(super) const SINK_SCHEMA_PREFIX: &str = "_towpath_";
const PUBLICATION_MODE: &str = "publication.autocreate.mode";

#[derive(Clone)]
pub(crate) struct OrderedSettings {
    pub(crate) writer: towpath_copy::source::Settings,
    pub(crate) check_interval: Duration,
}

pub(super) fn read_settings(values: &Values<'_, Postgres>) -> Result<Settings, SettingError> {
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

#[cfg(test)]
mod tests {
    use towpath_cdc::TableId;
    use towpath_connect::ConfigMap;

    use super::*;
    use crate::keys::ordered::key_warnings;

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
