//! Session time zone handling. TIMESTAMP columns store instants, but a session returns them in its local time, which is
//! ambiguous when daylight saving time ends. If the session's zone matches `db.timezone`, tables are therefore read
//! with the session set to UTC.

use std::collections::HashMap;

use mysql_async::Column;
use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable;
use towpath_java_time::moment::{Moment, SECONDS_PER_DAY, days_from_civil};
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;

use super::{MySqlSession, errors};
use crate::source::rows::find_name;
use crate::source::statement::Statement;
use crate::table_list::parse_list;

/// Checks for a base table without virtual columns. Views and virtual columns may depend on the session's time zone.
const IS_PLAIN: &str = "SELECT COUNT(*) FROM information_schema.tables t WHERE t.table_schema = COALESCE(?, DATABASE()) \
     AND t.table_name = ? AND t.table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND NOT EXISTS (SELECT 1 FROM \
     information_schema.columns c WHERE c.table_schema = t.table_schema AND c.table_name = t.table_name \
     AND c.extra LIKE '%VIRTUAL%')";

/// Cached information about the session's time zone.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The session's original zone, or `Some(None)` if it differs from `db.timezone`. `None` until it is checked.
    own: Option<Option<String>>,
    is_utc: bool,
    /// For each table, whether only its TIMESTAMP columns depend on the session's time zone.
    plain: HashMap<String, bool>,
}

/// The time zone in which a read returns its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadZone {
    /// All values are local times in `db.timezone`.
    Local,
    /// TIMESTAMP columns are in UTC. `cursor` is true if the cursor columns are TIMESTAMP columns.
    Utc { cursor: bool },
}

/// Whether the session's time zone matches `db.timezone`. Always `false` for a fixed offset, which has no ambiguous
/// hour.
pub(super) async fn matches_db_timezone(session: &mut MySqlSession, zone: Zone) -> Result<bool, DbError> {
    if let (Zone::Fixed(_), _) | (_, Some(None)) = (zone, &session.clocks.own) {
        return Ok(false);
    }
    if session.clocks.own.is_none() {
        let sql = format!("SELECT @@session.time_zone, {}", same_clock(zone));
        let (conn, watchdog) = session.db.conn()?;
        let result = super::watched(watchdog, conn.query_first(sql)).await;
        let answer: Option<(String, Option<i64>)> =
            result.map_err(|error| errors::while_running(error, &session.db.display_url))?;
        session.clocks.own = Some(answer.filter(|(_, same)| *same == Some(1)).map(|(own, _)| own));
    }
    Ok(matches!(session.clocks.own, Some(Some(_))))
}

/// Whether the timestamp columns hold local times in `db.timezone`. If so, the caller uses the server's current instant
/// as "now". Otherwise the columns are in the session's zone, and "now" is the session's local time.
pub(super) async fn columns_use_db_timezone(
    session: &mut MySqlSession,
    zone: Zone,
    rows: &Statement,
    timestamps: &[String],
) -> Result<bool, DbError> {
    if matches_db_timezone(session, zone).await? {
        return Ok(true);
    }
    // For UTC, assume that the columns hold the server's local time. UTC is the default of `db.timezone`, so it says
    // nothing about the columns.
    if zone == UTC {
        return Ok(false);
    }
    Ok(!test_columns(session, &rows.sql, timestamps, is_moment)
        .await?
        .contains(&true))
}

/// Builds a SQL condition that is true if the session's zone has the same winter and summer offsets as `zone` over many
/// years. Zone names cannot be compared, because the server may report just `SYSTEM`.
fn same_clock(zone: Zone) -> String {
    let noons =
        (2000..2037).flat_map(|year| [1, 7].map(|month| days_from_civil(year, month, 15) * SECONDS_PER_DAY));
    let same = noons.map(|seconds| {
        let civil = zone.wall(Moment::new(seconds, 0)).civil();
        format!("FROM_UNIXTIME({seconds}) = '{civil}'")
    });
    same.collect::<Vec<_>>().join(" AND ")
}

/// Sets the session's time zone for a read.
pub(super) async fn set(
    session: &mut MySqlSession,
    statement: &Statement,
    zone: Zone,
    timestamps: &[String],
) -> Result<ReadZone, DbError> {
    let Some(table) = &statement.table else {
        return Ok(ReadZone::Local);
    };
    if !matches_db_timezone(session, zone).await? {
        return Ok(ReadZone::Local);
    }

    let read_zone = if is_plain(session, table).await? {
        let kinds = test_columns(session, &statement.sql, timestamps, is_moment).await?;
        // Read in local time if the cursor mixes TIMESTAMP and other columns, because the columns could not be compared
        // otherwise.
        match (kinds.contains(&true), kinds.contains(&false)) {
            (true, true) => ReadZone::Local,
            (cursor, _) => ReadZone::Utc { cursor },
        }
    } else {
        ReadZone::Local
    };

    let is_utc = read_zone != ReadZone::Local;
    if is_utc != session.clocks.is_utc {
        let own = session.clocks.own.clone().flatten().unwrap_or_default();
        let zone = if is_utc { "+00:00" } else { own.as_str() };
        session
            .db
            .run(&format!("SET SESSION time_zone = '{zone}'"))
            .await?;
        session.clocks.is_utc = is_utc;
    }
    Ok(read_zone)
}

async fn is_plain(session: &mut MySqlSession, table: &str) -> Result<bool, DbError> {
    if let Some(known) = session.clocks.plain.get(table) {
        return Ok(*known);
    }
    // An unquoted name cannot be resolved reliably.
    let id = parse_list(table, Database::MySql).and_then(|tables| tables.into_iter().next());
    let is_plain = match id {
        Some(id) => {
            let binds = vec![id.container.as_deref().into(), id.name.as_str().into()];
            let rows = session.db.rows(IS_PLAIN, binds).await?;
            rows.first().and_then(|row| row.get::<i64, _>(0)) == Some(1)
        }
        None => false,
    };
    session.clocks.plain.insert(table.to_owned(), is_plain);
    Ok(is_plain)
}

/// Whether the `timestamps` columns hold only dates.
pub(super) async fn are_dates(
    session: &mut MySqlSession,
    sql: &str,
    timestamps: &[String],
) -> Result<bool, DbError> {
    let is_date = |column: &Column| column.column_type() == ColumnType::MYSQL_TYPE_DATE;
    Ok(!timestamps.is_empty()
        && !test_columns(session, sql, timestamps, is_date)
            .await?
            .contains(&false))
}

/// Applies `test` to each of the `timestamps` columns in the result of `sql`.
async fn test_columns(
    session: &mut MySqlSession,
    sql: &str,
    timestamps: &[String],
    test: fn(&Column) -> bool,
) -> Result<Vec<bool>, DbError> {
    let (conn, watchdog) = session.db.conn()?;
    let prepared = super::watched(watchdog, conn.prep(sql)).await;
    let prepared = prepared.map_err(|error| errors::while_running(error, &session.db.display_url))?;
    let columns = prepared.columns();
    let names: Vec<_> = columns.iter().map(Column::name_str).collect();
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    let found = timestamps.iter().filter_map(|name| find_name(&names, name));
    Ok(found.map(|index| test(&columns[index])).collect())
}

pub(super) fn is_moment(column: &Column) -> bool {
    matches!(
        column.column_type(),
        ColumnType::MYSQL_TYPE_TIMESTAMP | ColumnType::MYSQL_TYPE_TIMESTAMP2
    )
}
