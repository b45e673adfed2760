//! Read-only checks that the server can hold a copy of the source's tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::config_def::KeyResult;
use towpath_connect::error::Chain;
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::target::URL;
use towpath_connect::{ConfigMap, ConfigWarning, ConnectorError, Result};
use towpath_connector_kit::SettingError;
use towpath_copy::adoption;
use towpath_copy::keys::{CHECK_TABLES, REPLACES};
use towpath_copy::sink::Settings;
use towpath_copy::translation::Checked;

use crate::catalog::Catalog;
use crate::client::Client;
use crate::keys::USER;
use crate::names::view_name;
use crate::sql::{list, literal};
use crate::state::State;
use crate::{numbers, server};

/// The time limit for all checks, because a user is waiting.
const DEADLINE: Duration = Duration::from_secs(11);
/// The privileges needed on both databases. Replacing a view needs the privileges for tables too.
const PRIVILEGES: &str = "SELECT, INSERT, ALTER TABLE, CREATE TABLE, CREATE VIEW, DROP TABLE, DROP VIEW";
const READ_LIMITS: [&str; 5] = [
    "max_bytes_to_read",
    "max_columns_to_read",
    "max_execution_time",
    "max_partitions_to_read",
    "max_rows_to_read",
];

pub(crate) async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning> {
    let mut warnings = Vec::new();
    // If the settings are invalid, the results already say so.
    if let Ok(settings) = Settings::from_config(config)
        && crate::settings::Settings::from_config(config).is_ok()
    {
        let checks = tokio::time::timeout(DEADLINE, check(config, &settings, &mut warnings));
        let outcome = checks.await.unwrap_or_else(|_elapsed| {
            let seconds = DEADLINE.as_secs();
            Err(SettingError::new(
                URL,
                format!("names a server that did not answer within {seconds} s"),
            ))
        });
        SettingError::add_to_results(Vec::from_iter(outcome.err()), results);
    }
    warnings
}

async fn check(
    config: &ConfigMap,
    settings: &Settings,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<(), SettingError> {
    let unusable = |error: ConnectorError| SettingError::sentence(URL, Chain(&error));
    if settings.replaces.is_some() {
        return Err(SettingError::new(
            REPLACES,
            "is not supported for ClickHouse; remove it",
        ));
    }

    let client = Client::from_config(config)?;
    let dialect = server::probe(&client).await.map_err(unusable)?;
    let mut checked = settings.translator(dialect).check(config);
    warnings.append(&mut checked.warnings);
    warnings.extend(check_profile(&client).await.map_err(unusable)?);

    let grants = missing_grants(&client).await.map_err(unusable)?;
    if !grants.is_empty() {
        return Err(SettingError::new(
            USER,
            format!("lacks privileges; run in ClickHouse: {}", grants.join(" ")),
        ));
    }

    // An existing copy may have the types of an earlier release, and its sink reports their limits.
    let stored = async { State::read(&client).await?.to_stored() };
    if stored.await.is_ok_and(|stored| stored.stream.is_empty()) {
        warnings.extend(numbers::warning(&checked));
    }

    check_names(&client, config, settings, &checked, warnings)
        .await
        .map_err(unusable)
}

/// Warns about the limits in the user's profile. The views run as this user, so the limits apply to all readers.
async fn check_profile(client: &Client) -> Result<Option<ConfigWarning>> {
    let query = format!(
        "SELECT name FROM system.settings WHERE name IN ({}) AND changed AND value NOT IN ('0', '-1') ORDER BY name",
        list(READ_LIMITS.map(literal))
    );
    let limits = client.query::<(String,)>(&query).await?;
    Ok((!limits.is_empty()).then(|| {
        let message = format!(
            "the user's profile sets {}, which also limits everyone who reads the copy's views; use a profile without \
             such limits",
            list(limits.into_iter().map(|(name,)| format!("`{name}`")))
        );
        ConfigWarning::new(USER, message)
    }))
}

/// Returns the statements that grant what the user lacks.
async fn missing_grants(client: &Client) -> Result<Vec<String>> {
    let existing = server::databases(client).await?;
    let mut needed = vec!["TABLE ENGINE ON ReplacingMergeTree".to_owned()];
    for database in [&client.database, &client.storage_database] {
        let creation = if existing.contains_key(database) {
            ""
        } else {
            ", CREATE DATABASE"
        };
        needed.push(format!(
            "{PRIVILEGES}{creation} ON {}.*",
            quote_identifier(database)
        ));
    }

    let statement = |grant: &str| format!("GRANT {grant} TO {};", quote_identifier(&client.login.user));
    let mut statements = Vec::new();
    for grant in needed {
        if client.text(format!("CHECK GRANT {grant}")).await?.trim() == "0" {
            statements.push(statement(&grant));
        }
    }

    // Only the removal of tombstones needs this privilege, so it is never missing on its own.
    if !statements.is_empty() {
        statements.push(statement(&format!(
            "OPTIMIZE ON {}.*",
            quote_identifier(&client.storage_database)
        )));
    }
    Ok(statements)
}

/// Warns about the names that are already taken.
async fn check_names(
    client: &Arc<Client>,
    config: &ConfigMap,
    settings: &Settings,
    checked: &Checked,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<()> {
    let mut adopted = BTreeSet::new();
    if let Some(source) = adoption::requested(config) {
        let tables: Vec<_> = checked
            .sources
            .iter()
            .cloned()
            .zip(checked.tables.clone())
            .collect();
        let read = || async { State::read(client).await?.to_stored() };
        adopted = adoption::find_own(source, &tables, &read().await?, read(), warnings).await?;
    }

    let catalog = Catalog::read(client).await?;
    for (source, name) in checked.sources.iter().zip(checked.tables.iter().map(view_name)) {
        if !catalog.views.contains_key(name) {
            continue;
        }
        // An earlier sink with the same name may have copied another source.
        if (settings.is_existing || adopted.contains(source)) && !catalog.is_foreign(client, name) {
            warnings.extend(settings.is_existing.then(|| Settings::own_copy_warning(name)));
            continue;
        }

        let message = format!(
            "table \"{name}\" already exists, but a new copy writes only to tables that it creates; \
             rename or drop it, or choose another database"
        );
        warnings.push(ConfigWarning::new(CHECK_TABLES, message));
    }
    Ok(())
}
