//! Waits until queries see everything that has been logged.
//!
//! The server writes a transaction to the binlog, and sends it to replicas, before it commits it in the storage engine.
//! Semi-synchronous replication can hold a transaction in that state for a long time. The rows of an XA transaction are
//! even logged when it is prepared.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::{Backoff, Jitter};
use towpath_mysql_wire::{Connection, Flavor, LogPosition, TextRow, quote_literal};

use super::database::Database;
use super::position::compare;

const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(1), Duration::from_millis(50)).with_jitter(Jitter::None);
/// The number of binlog events that one query lists.
const LISTED_EVENTS: usize = 1000;

pub(crate) struct Barrier {
    /// The end of the binlog when the barrier was created.
    pub(crate) end: LogPosition,
    /// The number of transactions between `end` and `counted_to`.
    later: usize,
    counted_to: u64,
    /// The XA transactions that are awaited. `None` until all commits are visible.
    prepared: Option<Vec<Bytes>>,
    backoff: Backoff,
}

impl Barrier {
    pub(crate) async fn at_log_end(database: &mut Database) -> Result<Self> {
        let end = database.log_end().await?;
        Ok(Self {
            counted_to: end.position,
            later: 0,
            prepared: None,
            backoff: POLL_BACKOFF,
            end,
        })
    }

    /// Returns whether queries see every transaction before `end`. Checks at least once, and then until `deadline`.
    pub(crate) async fn wait(&mut self, connection: &mut Connection, deadline: Instant) -> Result<bool> {
        while !self.try_pass(connection).await? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep_until(deadline.min(Instant::now() + self.backoff.next_wait())).await;
        }
        Ok(true)
    }

    /// Whether only prepared XA transactions keep the barrier from being passed.
    pub(crate) fn awaits_xa(&self) -> bool {
        self.prepared.is_some()
    }

    async fn try_pass(&mut self, connection: &mut Connection) -> Result<bool> {
        if self.prepared.is_none() && !self.are_commits_visible(connection).await? {
            return Ok(false);
        }
        let mut prepared = prepared_transactions(connection).await?;
        prepared.retain(|id| self.prepared.as_ref().is_none_or(|awaited| awaited.contains(id)));
        Ok(self.prepared.insert(prepared).is_empty())
    }

    /// Returns whether all commits before `end` are visible. MySQL does not report a visible position, but it counts
    /// the transactions that are logged and not yet committed. Transactions commit in binlog order, so the uncommitted
    /// ones are the last ones in the binlog. This method needs neither GTIDs nor a moment without commits.
    async fn are_commits_visible(&mut self, connection: &mut Connection) -> Result<bool> {
        if connection.flavor() == Flavor::MariaDb {
            let (file, position) = visible_position(connection).await?;
            return Ok(compare(&file, position, &self.end).is_ge());
        }
        let anonymous = connection
            .query("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'")
            .await?;
        let anonymous: usize = anonymous
            .first()
            .and_then(|row| row.text(1)?.parse().ok())
            .unwrap_or_default();
        let rows = connection
            .query("SELECT @@GLOBAL.gtid_owned, @@GLOBAL.binlog_order_commits")
            .await?;
        let cell = |index| rows.first().and_then(|row| row.text(index)).unwrap_or_default();
        if anonymous.saturating_add(cell(0).matches('#').count()) <= self.later {
            return Ok(true);
        }
        Ok(cell(1) == "1" && self.count_later(connection).await?)
    }

    /// Counts the transactions that were logged after `end`. Returns whether the server has started another binlog
    /// file, which it does only after completing all commits.
    async fn count_later(&mut self, connection: &mut Connection) -> Result<bool> {
        let file = quote_literal(&self.end.file);
        let from = self.counted_to;
        let sql = format!("SHOW BINLOG EVENTS IN {file} FROM {from} LIMIT {LISTED_EVENTS}");
        let events = match connection.query(&sql).await {
            Ok(events) => events,
            Err(error) if error.is_transient() => return Err(error.into()),
            // Ignore the error. Without the count, the barrier waits for a moment without commits instead.
            Err(_) => Vec::new(),
        };

        for event in &events {
            let kind = event.text(2).unwrap_or_default();
            let end = number(event, 4).unwrap_or_default();
            if kind == "Rotate" {
                return Ok(true);
            }
            if end > self.counted_to {
                self.counted_to = end;
                self.later += usize::from(kind.starts_with("Gtid") || kind == "Anonymous_Gtid");
            }
        }
        Ok(false)
    }
}

/// The ids of the prepared XA transactions. MySQL 8 lists them only for a user with `XA_RECOVER_ADMIN`.
pub(crate) async fn prepared_transactions(connection: &mut Connection) -> Result<Vec<Bytes>> {
    match connection.query("XA RECOVER").await {
        Ok(rows) => Ok(rows
            .iter()
            .map(|row| Bytes::copy_from_slice(row.buffer()))
            .collect()),
        Err(error) if error.is_transient() => Err(error.into()),
        Err(_) => Ok(Vec::new()),
    }
}

/// The position up to which MariaDB shows transactions to new queries.
pub(crate) async fn visible_position(connection: &mut Connection) -> Result<(String, u64)> {
    let rows = connection
        .query("SHOW SESSION STATUS LIKE 'binlog_snapshot_%'")
        .await?;
    let find = |name: &str| {
        rows.iter()
            .find(|row| row.text(0).is_some_and(|found| found.eq_ignore_ascii_case(name)))
    };
    let file = find("binlog_snapshot_file")
        .and_then(|row| row.text(1))
        .map(str::to_owned);
    file.zip(find("binlog_snapshot_position").and_then(|row| number(row, 1)))
        .ok_or_else(|| ConnectorError::external("the server does not report `binlog_snapshot_position`"))
}

fn number(row: &TextRow, index: usize) -> Option<u64> {
    row.text(index)?.parse().ok()
}
