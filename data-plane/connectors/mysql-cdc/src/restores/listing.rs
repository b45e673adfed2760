//! Reads what reveals an unlogged restore: the tables' creation times, and the transactions that the binlog lacks.

use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Connection, Flavor, GtidSet, LogPosition, quote_literal};

use crate::settings::Settings;
use crate::snapshot::tables::CREATION_TIME;

/// The most tables that a server without a data dictionary is asked for, because it opens each one.
pub(super) const MAX_OPENED_TABLES: u64 = 1000;

/// A time on one server, in seconds. Another server has other creation times for the same tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerTime {
    pub(super) server_id: i64,
    pub(super) seconds: i64,
}

#[derive(Clone)]
pub(crate) struct Listing {
    pub(super) began: Instant,
    /// Read before the tables.
    pub(super) time: ServerTime,
    /// The captured tables with their creation times, or with 0 if that time means nothing. `None` if there are too many.
    pub(super) tables: Option<Vec<(TableId, i64)>>,
    /// Of the filters that selected `tables`.
    pub(super) filters_digest: u64,
    /// Whether a table was locked or damaged, so that its time is missing.
    pub(super) is_partial: bool,
    /// MySQL's `gtid_purged`.
    pub(super) purged: Option<GtidSet>,
    /// Read last.
    pub(super) end: LogPosition,
}

async fn number(connection: &mut Connection, sql: &str, column: usize) -> Result<i64> {
    let rows = connection.query(sql).await?;
    let number = rows.first().and_then(|row| row.text(column)?.parse().ok());
    number.ok_or_else(|| ConnectorError::external(format!("`{sql}` returned no number")))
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
    /// `table_count` is the number of tables in the captured `databases`. Returns `None` if the server has no binlog.
    pub(crate) async fn read(
        connection: &mut Connection,
        settings: &Settings,
        databases: &[String],
        table_count: u64,
    ) -> Result<Option<Self>> {
        let (began, time) = (Instant::now(), ServerTime::read(connection).await?);
        let is_mysql = connection.flavor() == Flavor::MySql;
        let has_dictionary = is_mysql && connection.server_version() >= 80_000;
        // Without a dictionary, the time is that of a file. Moving a stopped server's files or setting their owner changes it.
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
        let queries = Vec::from_iter(databases.iter().filter(|_| is_affordable).map(query));
        let (mut tables, mut is_partial) = (Vec::new(), false);
        for rows in connection.query_all(&queries).await? {
            for row in rows? {
                let [namespace, name] = [0, 1].map(|index| row.text(index).unwrap_or_default().to_owned());
                let id = TableId { namespace, name };
                if !settings.captures(&id) || settings.common.signals.is_table(&id) {
                    continue;
                }
                is_partial |= row.text(2).is_none();
                // A `MEMORY` table is created when it is first opened after a restart.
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
