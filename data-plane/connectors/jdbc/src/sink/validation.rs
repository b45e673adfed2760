//! The sink's `validate`: cross-key checks, a connection test and, for exact copies, a check of the target tables.

mod targets;

use tokio::time::timeout;
use towpath_connect::ConfigMap;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::copy::target_check;
use towpath_sql_client::connection::{Connection, connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::validation::{DEADLINE, add, add_server_error, compare};

use super::settings::{self, SinkClass, SinkSettings};
use super::{debezium, engines, keys};
use crate::keys::can_connect;
use targets::Findings;

/// Adds validation errors to the results, and returns the warnings.
pub(crate) async fn validate(
    class: SinkClass,
    config: &ConfigMap,
    results: &mut [KeyResult],
) -> Vec<ConfigWarning> {
    let Some(connection) = check_keys(class, config, results) else {
        return Vec::new();
    };

    let check = target_check(config);
    let topics: Vec<&str> = if check.target_names.is_empty() {
        let topics = config.get("topics").unwrap_or_default().split(',');
        topics.map(str::trim).filter(|topic| !topic.is_empty()).collect()
    } else {
        check.target_names.iter().map(String::as_str).collect()
    };
    // Check the tables only if their names are known now. A name that depends on the records' source, or on a transform
    // that can rename the topic, is known only from the records.
    let has_transforms = config
        .get("transforms")
        .is_some_and(|names| !names.trim().is_empty());
    let settings = SinkSettings::parse(class, config).ok().filter(|settings| {
        settings.events.reloads && !topics.is_empty() && !settings.names.uses_source() && !has_transforms
    });

    let tried = timeout(DEADLINE, async {
        let Some(settings) = &settings else {
            engines::test_login(&connection).await?;
            return Ok(Findings::default());
        };
        let mut store = engines::open(settings).await?;
        let findings = targets::check(store.as_mut(), settings, &topics, check.accepts_own_tables).await;
        store.close().await;
        findings
    });
    let tried = tried
        .await
        .unwrap_or_else(|error| Err(DbError::timed_out(&connection.url, error)));
    let findings = match tried {
        Ok(findings) => findings,
        Err(error) => return Vec::from_iter(add_server_error(results, &error)),
    };

    for error in findings.errors {
        let error = settings
            .as_ref()
            .map(|settings| settings.reword(&error))
            .unwrap_or(error);
        add(results, keys::RELOAD, error);
    }

    // Report tables with rows under `change.events.reload`, because `kcctl replicate` refuses a new pipeline on any
    // warning for that key.
    let occupied = findings
        .occupied
        .into_iter()
        .map(|warning| (keys::RELOAD, warning));
    let others = findings.warnings.into_iter().map(|warning| ("topics", warning));
    occupied
        .chain(others)
        .map(|(key, warning)| ConfigWarning::new(key, warning))
        .collect()
}

/// Adds the cross-key errors to the results. Returns the connection if it should be tested.
fn check_keys(class: SinkClass, config: &ConfigMap, results: &mut [KeyResult]) -> Option<Connection> {
    let connection = match class {
        SinkClass::Jdbc(flavour) => {
            let parsed = compare(
                &keys::sink_definition(flavour),
                config,
                results,
                settings::problems,
            )?;
            connection(&parsed, config)
        }
        SinkClass::Debezium => {
            let parsed = compare(&keys::debezium::definition(), config, results, debezium::problems)?;
            debezium::connection_from(&parsed, config)
        }
    };
    // Skip the connection test for SQLite: a missing file is created when the first record arrives.
    connection.filter(|connection| connection.url.database != Database::Sqlite && can_connect(results))
}
