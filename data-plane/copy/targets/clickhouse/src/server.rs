//! Checks that a server is supported, and finds out what it can store.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{ConnectorError, Result};

use crate::client::Client;
use crate::dialect::ClickHouseDialect;
use crate::names::{MAX_NAMES_BYTES, MIN_TABLE_NAME_BYTES, file_name_bytes};
use crate::settings::SINGLE_NODE;
use crate::sql::literal;

/// The first long-term release in which `FINAL` is exact with skipping indexes.
const MIN_VERSION: [u32; 2] = [25, 8];
/// The range of dates in releases that clamp other years.
const NARROW_YEARS: (u32, u32) = (1900, 2299);
const ONE_SERVER: &str =
    "Towpath is tested only with a single ClickHouse server, and refuses replicated and Cloud ones";

/// Returns the server's dialect, or an error if the server is not supported.
pub(crate) async fn probe(client: &Client) -> Result<Arc<ClickHouseDialect>> {
    let query = "SELECT version(), toBool(getSetting('cloud_mode')), \
        toBool(arrayAll(day -> toString(toDate32OrZero(day)) = day, ['0001-01-01', '9999-12-31'] AS days)), \
        toBool(arrayAll(day -> startsWith(toString(toDateTime64OrZero(day, 6, 'UTC')), day), days))";
    let too_old = || {
        let [year, month] = MIN_VERSION;
        ConnectorError::config(format!(
            "the ClickHouse server is too old; a copy needs {year}.{month} or later"
        ))
    };

    let (version, is_cloud, has_all_dates, has_all_timestamps): (String, bool, bool, bool) =
        match client.query_one(query).await {
            Err(error) if error.is_any(&["UNKNOWN_SETTING"]) => return Err(too_old().with_source(error)),
            outcome => outcome?,
        };

    if version
        .split('.')
        .map_while(|part| part.parse::<u32>().ok())
        .lt(MIN_VERSION)
    {
        return Err(too_old());
    }
    if is_cloud {
        return Err(ConnectorError::config(format!(
            "the target is ClickHouse Cloud; {ONE_SERVER}"
        )));
    }
    if !client.settings.is_single_node {
        refuse_cluster(client).await?;
    }

    if let Some((name, engine)) = databases(client)
        .await?
        .iter()
        .find(|(_, engine)| *engine != "Atomic")
    {
        return Err(ConnectorError::config(format!(
            "database \"{name}\" has the engine {engine}; use a database with the engine Atomic"
        )));
    }
    if file_name_bytes(&client.storage_database) + MIN_TABLE_NAME_BYTES > MAX_NAMES_BYTES {
        return Err(ConnectorError::config(format!(
            "the database name \"{}\" is too long; shorten the name of the pipeline or its database",
            client.storage_database
        )));
    }

    Ok(Arc::new(ClickHouseDialect {
        date_years: (!has_all_dates).then_some(NARROW_YEARS),
        timestamp_years: (!has_all_timestamps).then_some(NARROW_YEARS),
        max_name_bytes: MAX_NAMES_BYTES - file_name_bytes(&client.database),
        layouts: client.settings.layouts.clone(),
    }))
}

async fn refuse_cluster(client: &Client) -> Result<()> {
    let clusters =
        "SELECT cluster FROM system.clusters GROUP BY cluster HAVING max(is_local) > min(is_local)";
    match client.query::<(String,)>(clusters).await {
        Err(error) if error.is_any(&["ACCESS_DENIED"]) => {}
        Err(error) => return Err(error.into()),
        Ok(names) if names.is_empty() => return Ok(()),
        Ok(_) => {
            return Err(ConnectorError::config(format!(
                "the target is part of a cluster; {ONE_SERVER}; to copy to this server alone, without replication, \
                 set `{SINGLE_NODE}=true`"
            )));
        }
    }

    // Detect a cluster by the `replica` macro, which replicas define by convention and every user can read.
    match client.query::<(String,)>("SELECT getMacro('replica')").await {
        Err(error) if error.is_any(&["NO_ELEMENTS_IN_CONFIG"]) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err(ConnectorError::config(format!(
            "the target has the macro `replica`, so it may be part of a cluster; {ONE_SERVER}; if it is a single \
             server, set `{SINGLE_NODE}=true`, or run in ClickHouse: GRANT SELECT ON system.clusters TO {};",
            quote_identifier(&client.login.user)
        ))),
    }
}

/// Returns the engine of each of the copy's two databases that exists.
pub(crate) async fn databases(client: &Client) -> Result<BTreeMap<String, String>> {
    let query = format!(
        "SELECT name, engine FROM system.databases WHERE name IN ({}, {})",
        literal(&client.database),
        literal(&client.storage_database)
    );
    Ok(BTreeMap::from_iter(client.query(&query).await?))
}

pub(crate) async fn create_databases(client: &Client) -> Result<()> {
    // Check which databases exist first, because `IF NOT EXISTS` alone would need the privilege even for an existing
    // database.
    let existing = databases(client).await?;
    for name in [&client.database, &client.storage_database] {
        if !existing.contains_key(name) {
            client
                .execute(format!(
                    "CREATE DATABASE IF NOT EXISTS {}",
                    quote_identifier(name)
                ))
                .await?;
        }
    }
    Ok(())
}
