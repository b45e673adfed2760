//! Reads what reveals an unlogged restore: the tables' creation times, and the transactions that the binlog lacks.

use std::collections::BTreeSet;

use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Connection, Flavor, GtidSet, LogPosition, quote_literal};

use crate::catalog::tables::{CREATION_TIME, table_id};
use crate::settings::Settings;

/// The maximum number of tables to list on a server without a data dictionary. Such a server opens each listed table.
pub(super) const MAX_OPENED_TABLES: u64 = 1000;

/// A time on one server, in seconds. It is valid only for that server, because another server has different creation
/// times for the same tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerTime {
    pub(super) server_id: i64,
    pub(super) seconds: i64,
}

#[derive(Clone)]
pub(crate) struct Listing {
    pub(super) began: Instant,
    /// The server's time, read before the tables.
    pub(super) time: ServerTime,
    /// The captured tables with their creation times, or with 0 if that time means nothing. `None` if there are too many.
    pub(super) tables: Option<Vec<(TableId, i64)>>,
    /// The digest of the filters that selected `tables`.
    pub(super) filters_digest: u64,
    /// Whether a table was locked or damaged, so that its time is missing.
    pub(super) is_partial: bool,
    /// MySQL's `gtid_purged`.
    pub(super) purged: Option<GtidSet>,
    /// The end of the binlog, read after everything else.
    pub(super) end: LogPosition,
}

async fn number(connection: &mut Connection, sql: &str, column: usize) -> Result<i64> {
    let rows = connection.query(sql).await?;
    let number = rows.first().and_then(|row| row.text(column)?.parse().ok());
    number.ok_or_else(|| ConnectorError::external(format!("`{sql}` returned no number")))
}

/// Returns the databases that have a captured table. Reads only table names, so that the server opens no table.
async fn with_captured_tables(
    connection: &mut Connection,
    settings: &Settings,
    databases: &[String],
) -> Result<BTreeSet<String>> {
    if databases.len() <= 1 {
        return Ok(databases.iter().cloned().collect());
    }
    let names = databases
        .iter()
        .map(|name| quote_literal(name))
        .collect::<Vec<_>>()
        .join(", ");
    let sql = format!(
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema IN ({names})"
    );
    let rows = connection.query(&sql).await?;
    let captured = rows.iter().map(table_id).filter(|id| settings.captures(id));
    Ok(captured.map(|id| id.namespace).collect())
}

impl ServerTime {
    pub(crate) async fn read(connection: &mut Connection) -> Result<Self> {
        Ok(Self {
            server_id: number(connection, "SELECT @@GLOBAL.server_id", 0).await?,
            seconds: number(connection, "SELECT UNIX_TIMESTAMP()", 0).await?,
        })
    }
}

impl Listing {
    /// Reads a listing, or returns `None` if the server has no binlog. `table_count` is the number of tables in the
    /// captured `databases`.
    pub(crate) async fn read(
        connection: &mut Connection,
        settings: &Settings,
        databases: &[String],
        table_count: u64,
    ) -> Result<Option<Self>> {
        let began = Instant::now();
        let time = ServerTime::read(connection).await?;
        let is_mysql = connection.flavor() == Flavor::MySql;
        let has_dictionary = is_mysql && connection.server_version() >= 80_000;
        // Without a data dictionary, ignore creation times from before the server's start. They are file times, which
        // change when a stopped server's files are moved or given another owner.
        let ignored_until = if has_dictionary {
            0
        } else {
            time.seconds - number(connection, "SHOW GLOBAL STATUS LIKE 'Uptime'", 1).await? + 1
        };

        let is_affordable = has_dictionary || table_count <= MAX_OPENED_TABLES;
        let query = |name: &String| {
            format!(
                "SELECT table_schema, table_name, engine, {CREATION_TIME} FROM information_schema.tables WHERE \
                 table_schema = {} AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')",
                quote_literal(name)
            )
        };
        let databases = if is_affordable { databases } else { &[] };
        let databases = with_captured_tables(connection, settings, databases).await?;
        let queries: Vec<_> = databases.iter().map(query).collect();

        let mut tables = Vec::new();
        let mut is_partial = false;
        for rows in connection.query_all(&queries).await? {
            for row in rows? {
                let id = table_id(&row);
                if !settings.captures(&id) || settings.common.signals.is_table(&id) {
                    continue;
                }
                is_partial |= row.text(2).is_none();
                // Ignore the creation time of a `MEMORY` table, because such a table is recreated when it is first
                // opened after a restart.
                let created = row
                    .text(3)
                    .filter(|_| row.text(2) != Some("MEMORY"))
                    .and_then(|text| text.parse::<i64>().ok());
                tables.push((
                    id,
                    created
                        .filter(|created| *created > ignored_until)
                        .unwrap_or_default(),
                ));
            }
        }

        let purged = if is_mysql {
            connection.query_value("SELECT @@GLOBAL.gtid_purged").await?
        } else {
            None
        };
        let purged = purged
            .map(|text| GtidSet::parse(Flavor::MySql, &text))
            .transpose()?;

        Ok(connection.log_end().await?.map(|end| Self {
            began,
            time,
            tables: is_affordable.then_some(tables),
            filters_digest: settings.filters_digest,
            is_partial,
            purged,
            end,
        }))
    }
}
