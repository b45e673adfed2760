//! Finds the uncommitted rows in a range of timestamps, as [`super::ahead`] does for IDs. A statement that waits for a
//! lock already has its timestamp but no row yet, so this check cannot see it. Only `timestamp.delay.interval.ms`
//! protects against that case.

use std::collections::HashMap;

use futures::TryStreamExt;
use mysql_async::prelude::Queryable;
use mysql_async::{Row, Value};
use towpath_sql_client::error::DbError;

use super::{MySqlSession, ahead, clocks, errors, watched};
use crate::source::fence::{Ahead, Coverage, Open, UpcomingTimes};
use crate::source::statement;

/// Only this many of the newest rows are compared. Older ones are rarely uncommitted.
const MAX_COMPARED: usize = 100_000;

pub(super) async fn ahead(
    session: &mut MySqlSession,
    upcoming: &UpcomingTimes<'_>,
) -> Result<Option<Ahead>, DbError> {
    let UpcomingTimes {
        settings,
        table,
        cursor,
        range,
        ..
    } = *upcoming;

    let zone = settings.temporal.zone;
    let columns = statement::without_rows(settings, table);
    let read_zone = clocks::set(session, &columns, zone, &cursor.timestamps).await?;
    let newest = statement::newest_positions(settings, table, cursor, range, MAX_COMPARED);
    let binds = super::bind_values(&newest, read_zone, zone, false);

    // Read the committed rows first. In the opposite order, every row that is updated between the two reads would look
    // uncommitted.
    let committed = positions(session, &newest.sql, &binds).await?;
    if committed.is_empty() {
        return Ok(None);
    }

    session.db.run(ahead::READ_UNCOMMITTED).await?;
    let all = positions(session, &newest.sql, &binds).await?;
    let open = uncommitted(&all, &committed, committed.len() == MAX_COMPARED);
    Ok(Some(Ahead {
        open: open
            .into_iter()
            .map(|position| (position.to_owned(), Open::Row))
            .collect(),
        coverage: Coverage::Range,
        ..Ahead::default()
    }))
}

/// Returns each row as a text that sorts by its timestamp.
async fn positions(session: &mut MySqlSession, sql: &str, binds: &[Value]) -> Result<Vec<String>, DbError> {
    let display_url = session.db.display_url.clone();
    let failed = |error| errors::while_running(error, &display_url);
    let (conn, watchdog) = session.db.conn()?;
    let rows = conn.exec_stream::<Row, _, _>(sql, binds.to_vec());
    let mut rows = watched(watchdog, rows).await.map_err(failed)?;
    let mut positions = Vec::new();
    while let Some(row) = watched(watchdog, rows.try_next()).await.map_err(failed)? {
        if let Some(Value::Bytes(text)) = row.as_ref(0) {
            positions.push(String::from_utf8_lossy(text).into_owned());
        }
    }
    Ok(positions)
}

/// Returns the positions that occur more often in `all` than in `committed`. Both lists are sorted newest first, with
/// entries of the form `TIME/ID` or `TIME`. If `committed` is truncated, positions at or before its oldest time are
/// ignored, because it is incomplete there.
fn uncommitted<'a>(all: &'a [String], committed: &[String], is_truncated: bool) -> Vec<&'a str> {
    fn time(position: &str) -> Option<&str> {
        position.split('/').next()
    }
    let cutoff = committed
        .last()
        .filter(|_| is_truncated)
        .and_then(|oldest| time(oldest));
    let mut surplus: HashMap<&str, usize> = HashMap::new();
    for position in all.iter().filter(|position| time(position) > cutoff) {
        *surplus.entry(position).or_default() += 1;
    }
    for position in committed {
        if let Some(count) = surplus.get_mut(position.as_str()) {
            *count = count.saturating_sub(1);
        }
    }
    surplus.retain(|_, count| *count > 0);
    surplus.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(all: &str, committed: &str, is_truncated: bool) -> String {
        let list = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        uncommitted(&list(all), &list(committed), is_truncated).join(" ")
    }

    #[test]
    fn only_rows_that_a_committed_read_lacks_are_uncommitted() {
        assert_eq!(open("5/3 4/2", "5/3", false), "4/2");
        assert_eq!(open("5 5", "5", false), "5", "rows can share a timestamp");
        assert_eq!(open("5/3", "5/3 4/2", false), "", "row 2 is being deleted");
        assert_eq!(open("6/4 5/9 4/2", "7/5 6/3 5/1", true), "6/4");
    }
}
