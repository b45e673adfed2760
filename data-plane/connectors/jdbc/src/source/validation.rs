//! The source's `validate`: cross-key checks, a connection test, and a check of the custom query or of the tables.

use std::time::Duration;

use tokio::time::timeout;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ParsedConfig};
use towpath_sql_client::connection::{Connection, Isolation, connection};
use towpath_sql_client::error::DbError;
use towpath_sql_client::keys::URL;
use towpath_sql_client::table::TableId;
use towpath_sql_client::validation::{DEADLINE, add, compare};

use super::cursor_columns::ColumnChoice;
use super::keys::choices::Mode;
use super::session::{ColumnFacts, Session};
use super::settings::{Progress, Settings};
use super::{cursor, engines, keys, monitor, settings};
use crate::keys::{Flavour, can_connect};

/// How long the tables are checked. The warnings that were found until then are returned.
const TABLES_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of tables that are checked or named, because a form validates while the user types.
const MAX_TABLES: usize = 20;

/// Adds validation errors to the results. Problems of the tables are only warnings, because a table can be created or
/// altered after its connector.
pub(crate) async fn validate(
    flavour: Flavour,
    config: &ConfigMap,
    results: &mut [KeyResult],
) -> Vec<ConfigWarning> {
    let mut warnings = Vec::new();
    let parsed = compare(&keys::definition(flavour), config, results, settings::problems);
    let Some(parsed) = parsed.filter(|_| can_connect(results)) else {
        return warnings;
    };
    let Some(mut connection) = connection(&parsed, config) else {
        return warnings;
    };
    // Do not set the isolation level, because it is a session setting that would stay on a pooler's connection.
    connection.isolation = Isolation::Default;

    let opened = timeout(DEADLINE, connect_and_check_query(&connection, &parsed)).await;
    let mut session =
        match opened.unwrap_or_else(|error| Err((URL, DbError::timed_out(&connection.url, error)))) {
            Ok(session) => session,
            Err((key, error)) => {
                add(results, key, Chain(&error).to_string());
                return warnings;
            }
        };

    if let Ok(settings) = Settings::parse(flavour, config)
        && settings.query.is_none()
    {
        let checks = check_tables(
            session.as_mut(),
            &settings,
            keys::include_key(config),
            &mut warnings,
        );
        if let Ok(Err(error)) = timeout(TABLES_TIMEOUT, checks).await {
            let message = format!("the tables could not be checked: {}", Chain(&error));
            warnings.push(ConfigWarning::new(URL, message));
        }
    }
    session.close().await;
    warnings
}

/// An error comes with the key that it concerns.
async fn connect_and_check_query(
    connection: &Connection,
    parsed: &ParsedConfig,
) -> Result<Box<dyn Session>, (&'static str, DbError)> {
    let mut session = engines::open(connection).await.map_err(|error| (URL, error))?;
    let Some(query) = settings::query(parsed) else {
        return Ok(session);
    };
    let Err(error) = session.prepare(query.text()).await else {
        return Ok(session);
    };

    session.close().await;
    Err(if query.is_masked {
        (keys::QUERY_MASKED, error.without_statement())
    } else {
        (keys::QUERY, error)
    })
}

async fn check_tables(
    session: &mut dyn Session,
    settings: &Settings,
    include_key: &str,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<(), DbError> {
    let listed = monitor::list(session, settings).await?;
    let missing = listed.missing_inputs().take(MAX_TABLES);
    let missing: Vec<_> = missing.map(|entry| format!("`{entry}`")).collect();
    if !missing.is_empty() {
        let message = format!(
            "no table matches {}: check the spelling, the case and the user's privileges",
            missing.join(", ")
        );
        warnings.push(ConfigWarning::new(include_key, message));
    }

    if settings.progress.mode == Mode::Bulk {
        return Ok(());
    }
    for table in listed.tables.iter().take(MAX_TABLES) {
        let columns = session.columns(table).await?;
        for warning in cursor_warnings(&settings.progress, table, &columns) {
            // A mistyped column would otherwise be reported for every table.
            if warnings.iter().all(|other| other.key != warning.key) {
                warnings.push(warning);
            }
        }
    }
    Ok(())
}

/// Checks each kind of cursor column separately, so that a warning has the right key.
fn cursor_warnings(progress: &Progress, table: &TableId, columns: &[ColumnFacts]) -> Vec<ConfigWarning> {
    let check = |mode, choice: &ColumnChoice, default_key| {
        let progress = Progress {
            mode,
            ..progress.clone()
        };
        let error = cursor::for_table(&progress, table, columns).err()?;
        let key = match choice {
            ColumnChoice::Same(_) => default_key,
            ColumnChoice::ByTable { key, .. } => *key,
        };
        Some(ConfigWarning::new(key, error.to_string()))
    };

    let mut warnings = Vec::new();
    if progress.mode.uses_incrementing() {
        warnings.extend(check(
            Mode::Incrementing,
            &progress.incrementing,
            keys::INCREMENTING,
        ));
    }
    if progress.mode.uses_timestamp() {
        warnings.extend(check(Mode::Timestamp, &progress.timestamp, keys::TIMESTAMP));
    }
    warnings
}
