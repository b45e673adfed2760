//! Finds open transactions that may still commit rows with lower IDs or timestamps than the visible rows.
//!
//! A transaction locks the table or its sequence before a row gets its ID, and holds that lock until the row is visible.
//! For timestamps, locks are not enough: `now()` is the transaction's start, so a transaction that has not written yet
//! counts too.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio_postgres::types::{ToSql, Type};
use towpath_sql_client::error::DbError;

use super::{PostgresSession, decode, standby};
use crate::source::fence::{Ahead, Coverage, Open, Upcoming, UpcomingTimes};
use crate::source::statement;

/// The maximum number of new IDs that [`is_complete`] checks for gaps.
const MAX_COUNTED: i64 = 1_000_000;

/// A SQL expression that lists other transactions with a write lock on a table that the current statement reads, or on
/// a sequence that such a table owns or uses in a default. The tables are found through the statement's own locks,
/// which also covers views and subqueries. System tables and indexes are excluded.
const WRITERS: &str = "ARRAY(WITH locks AS (SELECT * FROM pg_catalog.pg_locks), \
     own AS (SELECT l.database, l.relation FROM locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation \
     WHERE l.pid = pg_catalog.pg_backend_pid() AND c.relkind IN ('r', 'p') AND c.oid >= 16384) \
     SELECT DISTINCT virtualtransaction FROM locks \
     WHERE pid IS DISTINCT FROM pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock' AND granted \
     AND (database, relation) IN (SELECT * FROM own UNION ALL SELECT own.database, s.oid FROM own, LATERAL (\
     SELECT objid FROM pg_catalog.pg_depend \
     WHERE refclassid = 'pg_catalog.pg_class'::regclass AND refobjid = own.relation AND classid = refclassid \
     UNION ALL SELECT d.refobjid FROM pg_catalog.pg_attrdef a JOIN pg_catalog.pg_depend d \
     ON d.classid = 'pg_catalog.pg_attrdef'::regclass AND d.objid = a.oid WHERE a.adrelid = own.relation) used \
     JOIN pg_catalog.pg_class s ON s.oid = used.objid AND s.relkind = 'S'))";

/// Lists the open transactions of this database's clients, with their process IDs and their ages in seconds. Any role
/// can see a transaction's lock on its own virtual ID, but the age of another role's needs `pg_read_all_stats`. Long
/// transactions that never write rows are excluded: maintenance, dumps and the reads of connectors.
const STARTED: &str = "SELECT l.virtualxid, l.pid, EXTRACT(epoch FROM now() - a.xact_start)::float8 \
     FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid \
     WHERE l.virtualxid = l.virtualtransaction AND l.pid <> pg_catalog.pg_backend_pid() \
     AND a.datname = pg_catalog.current_database() AND a.usesysid IS NOT NULL \
     AND l.pid NOT IN (SELECT pid FROM pg_catalog.pg_stat_progress_vacuum) \
     AND (a.backend_xid IS NOT NULL OR a.application_name NOT IN ('towpath', 'pg_dump'))";

/// Replaces [`STARTED`] for a role that may not read `pg_stat_activity`. It lists only transactions that have used a
/// table.
const STARTED_BY_LOCKS: &str = "SELECT DISTINCT l.virtualtransaction, l.pid, NULL::float8 FROM pg_catalog.pg_locks l \
     JOIN pg_catalog.pg_database d ON d.oid = l.database WHERE d.datname = pg_catalog.current_database() \
     AND l.locktype = 'relation' AND l.pid <> pg_catalog.pg_backend_pid()";

/// Returns the last committed ID and the open writers. The ID comes from the snapshot taken at the start of the first
/// statement, so the list of writers is at least as recent as the ID.
pub(super) async fn of_ids(
    session: &mut PostgresSession,
    upcoming: &Upcoming,
) -> Result<Option<Ahead>, DbError> {
    let column = &upcoming.column;
    let sql = format!(
        "SELECT max({column})::bigint, pg_catalog.pg_is_in_recovery(), \
         CASE WHEN max({column}) IS NOT NULL THEN {WRITERS} END {}",
        upcoming.rows(None)
    );
    let row = session.db.row(&sql).await?;
    let Some(last) = row.get(0) else {
        return Ok(None);
    };

    let is_standby: bool = row.get(1);
    let writers: Vec<String> = row.get(2);
    let mut ahead = Ahead {
        last: Some(last),
        ..Ahead::default()
    };
    if (!is_standby && writers.is_empty()) || is_complete(session, upcoming, last).await? {
        return Ok(Some(ahead));
    }

    if is_standby {
        ahead.open = on_primary(session, Open::Writer).await?;
        ahead.coverage = Coverage::Delayed;
    } else {
        ahead.open = named_writers(&writers);
    }
    Ok(Some(ahead))
}

pub(super) async fn of_times(
    session: &mut PostgresSession,
    upcoming: &UpcomingTimes<'_>,
) -> Result<Option<Ahead>, DbError> {
    let ahead = open_in_time_range(session, upcoming).await?;
    let has_nothing_to_hold =
        !ahead.open.is_empty() && !upcoming.is_held && !has_rows(session, upcoming).await?;
    Ok((!has_nothing_to_hold).then_some(ahead))
}

async fn has_rows(session: &PostgresSession, upcoming: &UpcomingTimes<'_>) -> Result<bool, DbError> {
    let UpcomingTimes {
        settings,
        table,
        cursor,
        range,
        ..
    } = *upcoming;

    let shape = session.shape(&statement::without_rows(settings, table)).await?;
    let newest = statement::newest_positions(settings, table, cursor, range, 1);
    let binds = decode::bound(
        &newest.binds,
        &shape.moment_type(&cursor.timestamps)?,
        &settings.temporal,
    );
    let binds: Vec<(&(dyn ToSql + Sync), Type)> = binds
        .iter()
        .map(|(value, kind)| (value as _, kind.clone()))
        .collect();

    match session.db.rows(&newest.sql, &binds).await {
        Ok(rows) => Ok(!rows.is_empty()),
        // Assume that there are rows if this check times out. Only the read itself lifts the role's
        // `statement_timeout`.
        Err(DbError::Busy(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

async fn open_in_time_range(
    session: &mut PostgresSession,
    upcoming: &UpcomingTimes<'_>,
) -> Result<Ahead, DbError> {
    let source = statement::source(upcoming.settings, upcoming.table);
    let sql = format!(
        "SELECT pg_catalog.pg_is_in_recovery(), {WRITERS} FROM (SELECT count(*) FROM {source} WHERE false) AS nothing"
    );
    let row = session.db.row(&sql).await?;
    let is_standby: bool = row.get(0);

    if is_standby {
        let lag = standby::replay_lag(session).await?;
        let open = on_primary(session, Open::Started { age: None }).await?;
        return Ok(Ahead {
            open,
            lag,
            ..Ahead::default()
        });
    }

    let mut open = named_writers(&row.get::<_, Vec<String>>(1));
    let started = match session.db.rows_if_supported(STARTED).await? {
        Some(rows) => rows,
        None => session.db.rows(STARTED_BY_LOCKS, &[]).await?,
    };
    for row in started {
        let id: &str = row.get(0);
        let process: i32 = row.get(1);
        let seconds: Option<f64> = row.get(2);
        let age = seconds.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
        // Ignore a transaction that is younger than the delay, because it started after the end of the range.
        if age.is_none_or(|age| age >= upcoming.settings.progress.delay) {
            open.insert(
                format!("the transaction of process {process} ({id})"),
                Open::Started { age },
            );
        }
    }

    Ok(Ahead {
        open,
        ..Ahead::default()
    })
}

/// Names the writing transactions. A name omits the process, because a prepared transaction outlives it.
fn named_writers(ids: &[String]) -> BTreeMap<String, Open> {
    let name =
        |id| format!("the transaction that writes to the same table (virtualtransaction {id} in pg_locks)");
    ids.iter().map(|id| (name(id), Open::Writer)).collect()
}

async fn on_primary(session: &mut PostgresSession, kind: Open) -> Result<BTreeMap<String, Open>, DbError> {
    let ids = standby::open_transactions(session).await?;
    let name = |id: &i64| format!("the primary's transaction with backend_xid {}", id % (1 << 32));
    Ok(ids.iter().map(|id| (name(id), kind)).collect())
}

/// Whether the IDs up to `last` have no gaps, so that writers can only update rows or add later ones.
async fn is_complete(session: &PostgresSession, upcoming: &Upcoming, last: i64) -> Result<bool, DbError> {
    let column = &upcoming.column;
    let expected = last.saturating_sub(upcoming.after.unwrap_or_default().max(0));
    if !(1..=MAX_COUNTED).contains(&expected) {
        return Ok(false);
    }
    let sql = format!(
        "SELECT count(DISTINCT {column}) FILTER (WHERE {column} > 0) {}",
        upcoming.rows(Some(last))
    );
    let rows = session.db.rows(&sql, &[]).await?;
    Ok(rows.first().is_some_and(|row| row.get::<_, i64>(0) == expected))
}
