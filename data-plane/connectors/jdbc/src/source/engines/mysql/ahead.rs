//! Finds rows inserted by open transactions, by comparing a READ UNCOMMITTED read with a normal one. This needs no
//! locks and no extra privileges.

use std::collections::BTreeSet;

use towpath_sql_client::error::DbError;

use super::MySqlClient;
use crate::source::fence::{Ahead, Coverage, Open, Upcoming};

/// The maximum number of rows to read before checking for open transactions again.
const MAX_SCANNED_ROWS: usize = 1_000_000;
/// The maximum number of IDs to compare individually. Later IDs wait for the next read.
const MAX_COMPARED: usize = 10_000;

/// Sets the isolation level of the next statement only.
pub(super) const READ_UNCOMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED";

pub(super) async fn ahead(session: &mut MySqlClient, upcoming: &Upcoming) -> Result<Option<Ahead>, DbError> {
    let column = &upcoming.column;
    let rows = upcoming.rows(None);
    // Limit the number of rows, to avoid a full scan before the first read of a large table.
    let source = if upcoming.is_table {
        format!("FROM (SELECT {column} {rows} ORDER BY {column} LIMIT {MAX_SCANNED_ROWS}) AS next_rows")
    } else {
        rows
    };

    // The row count and the sum of the IDs show whether two reads saw the same rows.
    let sum = format!("COUNT({column}), SUM({column})");
    let there = session
        .texts(&format!("SELECT {sum}, MAX({column}) {source}"))
        .await?;
    let [Some(count), total, Some(last)] = &there[..] else {
        return Ok(None);
    };
    let last = number(last)?;

    let with_open = format!("SELECT {sum} {}", upcoming.rows(Some(last)));
    let with_open = read_uncommitted(session, &with_open).await?;
    if with_open == [Some(count.clone()), total.clone()] {
        let has_more = upcoming.is_table && *count == MAX_SCANNED_ROWS.to_string();
        return Ok(Some(Ahead {
            coverage: coverage(upcoming.after, last, number(count)?),
            ..free(last, has_more)
        }));
    }

    let numbers = format!(
        "SELECT {column} {} ORDER BY {column} LIMIT {MAX_COMPARED}",
        upcoming.rows(Some(last))
    );
    let numbers_in = |texts: Vec<Option<String>>| -> Result<Vec<i64>, DbError> {
        texts.iter().flatten().map(|text| number(text)).collect()
    };

    // Read uncommitted rows first, so that a row committed between the two reads does not appear to be missing.
    let with_open = numbers_in(read_uncommitted(session, &numbers).await?)?;
    let there = numbers_in(session.texts(&numbers).await?)?;
    let mut ahead = compare(&with_open, &there, last);
    let end = ahead.last.unwrap_or(last);
    let count = with_open.iter().map(|id| i64::from(*id <= end)).sum();
    ahead.coverage = coverage(upcoming.after, end, count);
    Ok(Some(ahead))
}

/// Returns `Delayed` if the `count` rows up to `last` leave a gap in the IDs, because a running statement may be about
/// to fill it. InnoDB assigns an ID before it writes the row, and no read sees the row in between.
fn coverage(after: Option<i64>, last: i64, count: i64) -> Coverage {
    // Generated IDs start at 1.
    let after = after.unwrap_or(0).max(0);
    if count < last.saturating_sub(after) {
        Coverage::Delayed
    } else {
        Coverage::Complete
    }
}

fn free(last: i64, has_more: bool) -> Ahead {
    Ahead {
        last: Some(last),
        has_more,
        ..Ahead::default()
    }
}

pub(super) fn number(text: &str) -> Result<i64, DbError> {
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
            open: missing.iter().map(|id| (id.to_string(), Open::Row)).collect(),
            ..Ahead::default()
        },
    }
}

/// Like [`MySqlClient::texts`], but under READ UNCOMMITTED.
async fn read_uncommitted(session: &mut MySqlClient, sql: &str) -> Result<Vec<Option<String>>, DbError> {
    session.run(READ_UNCOMMITTED).await?;
    session.texts(sql).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_before_the_first_uncommitted_id_are_readable() {
        assert_eq!(compare(&[1, 2, 3, 4], &[1, 2, 4], 4), free(2, true));
        assert_eq!(
            compare(&[3, 4, 5], &[4], 4).open,
            [("3".to_owned(), Open::Row)].into()
        );
        assert_eq!(compare(&[4], &[3, 4], 4), free(4, false), "3 is being deleted");
        assert_eq!(compare(&[4, 5], &[4], 4), free(4, false), "5 is later");
    }

    #[test]
    fn only_a_gap_in_the_ids_delays_the_read() {
        assert_eq!(coverage(Some(7), 10, 3), Coverage::Complete);
        assert_eq!(coverage(Some(7), 10, 2), Coverage::Delayed);
        assert_eq!(coverage(Some(-1), 3, 3), Coverage::Complete);
        assert_eq!(coverage(None, 3, 2), Coverage::Delayed);
    }

    #[test]
    fn uncommitted_id_check_is_limited_to_max_compared_rows() {
        let most = i64::try_from(MAX_COMPARED).unwrap();
        let listed: Vec<i64> = (1..=most).collect();
        assert_eq!(compare(&listed, &listed, most * 5), free(most, true));
    }
}
