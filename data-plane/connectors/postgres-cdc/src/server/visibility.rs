//! Relates the transactions of the stream to what queries can see.

use std::time::Duration;

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Lsn, Tuple};

use super::database::{Database, joined, parsed};

/// The two columns from which a [`Horizon`] is read.
pub(crate) const HORIZON: &str = "pg_catalog.txid_current_snapshot(), CASE WHEN pg_catalog.pg_is_in_recovery() \
     THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_flush_lsn() END";

/// The pauses during which the stream is stopped to wait for a commit to become visible. Together they allow for a
/// synchronous standby's reply.
const PAUSES_MS: [u64; 5] = [0, 1, 4, 10, 25];

/// The transactions that every later statement sees.
#[derive(Clone)]
pub(crate) struct Horizon {
    /// The first transaction id that had not ended.
    xmax: u32,
    running: Vec<u32>,
    /// The end of the log. A standby does not list running transactions, but every transaction that committed before
    /// this position is visible on it.
    pub(crate) end: Lsn,
}

impl Horizon {
    pub(crate) fn parse(row: Option<&Tuple>) -> Result<Self> {
        // Keep only the low 32 bits, because the stream's transaction ids have no epoch.
        let xid = |text: &str| u32::try_from(text.parse::<u64>().ok()? & u64::from(u32::MAX)).ok();
        let horizon = row.and_then(|row| {
            let mut parts = row.text(0)?.split(':').skip(1);
            Some(Self {
                xmax: xid(parts.next()?)?,
                running: parts
                    .next()?
                    .split_terminator(',')
                    .map(xid)
                    .collect::<Option<_>>()?,
                end: parsed(row, 1)?,
            })
        });
        horizon.ok_or_else(|| ConnectorError::external("the server returned an invalid transaction snapshot"))
    }

    pub(crate) fn may_split_record(&self) -> bool {
        may_split_record(self.end)
    }

    /// Whether no transaction has ended between the two horizons. The result is not reliable on a standby.
    pub(crate) fn sees_same_as(&self, other: &Self) -> bool {
        self.xmax == other.xmax && self.running == other.running
    }

    pub(crate) fn sees(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.xmax).cast_signed() < 0 && !self.running.contains(&xid)
    }
}

/// Whether the flushed end of the log may lie inside a record, which happens when the server has flushed whole pages. The
/// stream does not reach such a position until more is flushed.
pub(crate) fn may_split_record(end: Lsn) -> bool {
    const SMALLEST_PAGE: u64 = 1024;
    end.0.trailing_zeros() >= SMALLEST_PAGE.trailing_zeros()
}

/// Where the stream stops.
#[derive(Default)]
pub(crate) enum Until {
    /// Only at the end of the poll.
    #[default]
    Deadline,
    /// After the current transaction.
    Boundary,
    /// Before the first transaction that commits after this position.
    Position(Lsn),
    /// Before the first transaction that is not part of the horizon, or else at its end.
    Horizon(Horizon),
}

/// Controls where the stream stops while a requested snapshot is in progress.
#[derive(Default)]
pub(crate) struct Gate {
    pub(crate) until: Until,
    /// The transactions that may have been streamed although queries do not see them yet.
    pub(crate) unseen: Vec<u32>,
    /// The first entry of `unseen` when the last wait timed out.
    overdue: Option<u32>,
}

impl Gate {
    /// Whether the stream may begin the transaction that commits at `commit`.
    pub(crate) fn admits(&mut self, xid: u32, commit: Lsn) -> bool {
        match &self.until {
            Until::Deadline => {
                self.unseen.push(xid);
                true
            }
            Until::Boundary => false,
            Until::Position(end) => commit < *end,
            Until::Horizon(horizon) => commit < horizon.end && horizon.sees(xid),
        }
    }

    /// Whether a stream that is between transactions at this position stops.
    pub(crate) fn is_reached(&self, position: Lsn) -> bool {
        match &self.until {
            Until::Deadline => false,
            Until::Boundary => true,
            Until::Position(end) => position >= *end,
            Until::Horizon(horizon) => position >= horizon.end,
        }
    }

    /// Adds to `unseen` the transactions that may have been streamed before the gate existed, possibly by another task.
    /// A transaction keeps its locks until it is visible, so any that is not visible yet still holds a write lock on
    /// the tables.
    pub(crate) async fn add_writers(&mut self, database: &mut Database, tables: &[u32]) -> Result<()> {
        let sql = format!(
            "WITH RECURSIVE tree (oid) AS (SELECT pg_catalog.unnest(ARRAY[{}]::oid[]) \
             UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tree ON i.inhparent = tree.oid), \
             locks AS (SELECT * FROM pg_catalog.pg_locks WHERE granted) \
             SELECT transactionid FROM locks WHERE locktype = 'transactionid' AND virtualtransaction IN \
             (SELECT virtualtransaction FROM locks WHERE relation IN (SELECT oid FROM tree) \
             AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
             AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))",
            joined(tables.iter().map(u32::to_string))
        );
        let rows = database.connection.query(&sql).await?;
        self.unseen
            .extend(rows.iter().filter_map(|row| parsed::<u32>(row, 0)));
        Ok(())
    }

    /// Waits briefly until queries see every transaction that may have been streamed, and returns whether they do.
    pub(crate) async fn check_all_visible(&mut self, database: &mut Database) -> Result<bool> {
        let oldest = self
            .unseen
            .first()
            .copied()
            .filter(|xid| self.overdue == Some(*xid));

        for pause in PAUSES_MS {
            if self.unseen.is_empty() {
                break;
            }
            if pause > 0 {
                // Stop waiting if the same transaction timed out last time, so that a long transaction does not slow
                // the stream down at every attempt.
                if self.unseen.first().copied() == oldest {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
            let rows = database.connection.query(&format!("SELECT {HORIZON}")).await?;
            let horizon = Horizon::parse(rows.first())?;
            self.unseen.retain(|xid| !horizon.sees(*xid));
        }

        self.overdue = self.unseen.first().copied();
        Ok(self.unseen.is_empty())
    }
}
