//! Finds rows inserted by open transactions, by comparing a READ UNCOMMITTED read with a normal one. This needs no
//! locks and no extra privileges.

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable;
use mysql_async::{Row, Value};

use crate::error::DbError;
use crate::fence::{Ahead, Upcoming};

use super::{MySqlSession, errors};

/// The maximum number of rows to read before checking for open transactions again.
const MAX_SCANNED_ROWS: usize = 1_000_000;
/// The maximum number of IDs to compare individually. Later IDs wait for the next read.
const MAX_COMPARED: usize = 10_000;

pub(super) async fn ahead(session: &mut MySqlSession, upcoming: &Upcoming) -> Result<Ahead, DbError> {
    let Some(column) = &upcoming.column else {
        return Ok(Ahead::default());
    };
    let rows = upcoming.rows(column, None);
    // Avoid a full scan before the first read of a large table.
    let source = if upcoming.is_table {
        format!("FROM (SELECT {column} {rows} ORDER BY {column} LIMIT {MAX_SCANNED_ROWS}) AS next_rows")
    } else {
        rows
    };
    // The row count and the sum of the IDs show whether two reads saw the same rows.
    let sum = format!("COUNT({column}), SUM({column})");
    let there = read(session, &format!("SELECT {sum}, MAX({column}) {source}")).await?;
    let [Some(count), total, Some(last)] = &there[..] else {
        return Ok(Ahead::default());
    };
    let last = number(last)?;
    let with_open = format!("SELECT {sum} {}", upcoming.rows(column, Some(last)));
    let with_open = read_uncommitted(session, &with_open).await?;
    if with_open == [Some(count.clone()), total.clone()] {
        let has_more = upcoming.is_table && *count == MAX_SCANNED_ROWS.to_string();
        return Ok(free(last, has_more));
    }
    let numbers = format!(
        "SELECT {column} {} ORDER BY {column} LIMIT {MAX_COMPARED}",
        upcoming.rows(column, Some(last))
    );
    let numbers_in = |texts: Vec<Option<String>>| -> Result<Vec<i64>, DbError> {
        texts.iter().flatten().map(|text| number(text)).collect()
    };
    // Read uncommitted rows first, so that a row committed between the two reads does not appear to be missing.
    let with_open = numbers_in(read_uncommitted(session, &numbers).await?)?;
    let there = numbers_in(read(session, &numbers).await?)?;
    Ok(compare(&with_open, &there, last))
}

fn free(last: i64, has_more: bool) -> Ahead {
    Ahead {
        last: Some(last),
        open: BTreeSet::new(),
        has_more,
    }
}

fn number(text: &str) -> Result<i64, DbError> {
    let number = text.parse();
    number.map_err(|_| {
        DbError::Statement("the incrementing column holds a value that is not a 64-bit integer".into())
    })
}

/// Finds uncommitted IDs: those in `with_open` (read under READ UNCOMMITTED) but not in `there` (a normal read). IDs
/// that appear only in `there` belong to rows that are being deleted, and are ignored.
fn compare(with_open: &[i64], there: &[i64], last: i64) -> Ahead {
    let end = [with_open, there]
        .into_iter()
        .filter(|list| list.len() == MAX_COMPARED)
        .filter_map(|list| list.last().copied())
        .fold(last, i64::min);
    let known: BTreeSet<i64> = there.iter().copied().collect();
    let missing: Vec<i64> = with_open
        .iter()
        .copied()
        .filter(|id| *id <= end && !known.contains(id))
        .collect();
    let Some(first) = missing.first() else {
        return free(end, end < last);
    };
    // Rows before the first uncommitted one can be read immediately.
    match known.range(..first).next_back() {
        Some(before) => free(*before, true),
        None => Ahead {
            last: Some(end),
            open: missing.iter().map(ToString::to_string).collect(),
            has_more: false,
        },
    }
}

/// Runs a query and returns the values of all rows as one flat list of strings.
async fn read(session: &mut MySqlSession, sql: &str) -> Result<Vec<Option<String>>, DbError> {
    let (conn, watchdog) = session.conn()?;
    let result: Result<Vec<Row>, _> = super::watched(watchdog, conn.query(sql)).await;
    let rows = result.map_err(|error| errors::while_running(error, &session.display_url))?;
    let text = |value: Value| match value {
        Value::Bytes(bytes) => String::from_utf8(bytes).ok(),
        _ => None,
    };
    Ok(rows.into_iter().flat_map(Row::unwrap).map(text).collect())
}

/// Like [`read`], but under READ UNCOMMITTED. The isolation level applies only to this statement.
async fn read_uncommitted(session: &mut MySqlSession, sql: &str) -> Result<Vec<Option<String>>, DbError> {
    session
        .run("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED")
        .await?;
    read(session, sql).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(ids: &[&str]) -> BTreeSet<String> {
        ids.iter().map(|&id| id.to_owned()).collect()
    }

    #[test]
    fn rows_before_the_first_uncommitted_id_are_readable() {
        assert_eq!(compare(&[1, 2, 3, 4], &[1, 2, 4], 4), free(2, true));
        assert_eq!(compare(&[3, 4, 5], &[4], 4).open, open(&["3"]));
        assert_eq!(compare(&[4], &[3, 4], 4), free(4, false), "3 is being deleted");
        assert_eq!(compare(&[4, 5], &[4], 4), free(4, false), "5 is later");
    }

    #[test]
    fn uncommitted_id_check_is_limited_to_max_compared_rows() {
        let most = i64::try_from(MAX_COMPARED).unwrap();
        let listed: Vec<i64> = (1..=most).collect();
        assert_eq!(compare(&listed, &listed, most * 5), free(most, true));
    }
}
