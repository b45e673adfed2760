//! Relates the transactions of the stream to what queries can see.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Lsn, Tuple};

use super::database::{Database, joined, parsed};

/// The two columns from which a [`Horizon`] is read.
pub(crate) const HORIZON: &str = "pg_catalog.txid_current_snapshot(), CASE WHEN pg_catalog.pg_is_in_recovery() \
     THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_flush_lsn() END";

/// The pauses during which the stream is stopped to wait for a commit to become visible. Together they allow for a
/// synchronous standby's reply.
const PAUSES_MS: [u64; 5] = [0, 1, 4, 10, 25];
/// How long to wait for writing transactions. A logged commit becomes visible at once, unless it waits for a
/// synchronous standby, so the transactions that remain afterwards are still open.
const VISIBILITY_TIMEOUT: Duration = Duration::from_millis(250);
const STANDBY_TIMEOUT: Duration = Duration::from_secs(3);
const VISIBILITY_PAUSE: Duration = Duration::from_millis(20);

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

/// The transactions that may have been streamed although queries do not see them yet.
#[derive(Default)]
pub(crate) struct UnseenTransactions {
    pub(crate) xids: Vec<u32>,
    /// The first entry of `xids` when the last wait timed out.
    overdue: Option<u32>,
}

impl UnseenTransactions {
    /// Adds the transactions that may have been streamed before this list existed, possibly by another task.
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
        self.xids
            .extend(rows.iter().filter_map(|row| parsed::<u32>(row, 0)));
        Ok(())
    }

    /// Waits briefly until queries see every transaction that may have been streamed, and returns whether they do.
    pub(crate) async fn check_all_visible(&mut self, database: &mut Database) -> Result<bool> {
        let oldest = self
            .xids
            .first()
            .copied()
            .filter(|xid| self.overdue == Some(*xid));

        for pause in PAUSES_MS {
            if self.xids.is_empty() {
                break;
            }
            if pause > 0 {
                // Stop waiting if the same transaction timed out last time, so that a long transaction does not slow
                // the stream down at every attempt.
                if self.xids.first().copied() == oldest {
                    break;
                }
                sleep(Duration::from_millis(pause)).await;
            }
            let rows = database.connection.query(&format!("SELECT {HORIZON}")).await?;
            let horizon = Horizon::parse(rows.first())?;
            self.xids.retain(|xid| !horizon.sees(*xid));
        }

        self.overdue = self.xids.first().copied();
        Ok(self.xids.is_empty())
    }
}

/// Waits until queries see the commits to these tables that may have been streamed. Returns the tables for which that
/// stays in doubt, each with the reason.
pub(crate) async fn await_visibility(database: &mut Database, oids: &[u32]) -> Result<HashMap<u32, String>> {
    let mut unseen = UnseenTransactions::default();
    unseen.add_writers(database, oids).await?;
    let standbys: Option<String> = database.value("SHOW synchronous_standby_names").await?;
    let has_standbys = standbys.is_some_and(|names| !names.is_empty());
    let deadline = Instant::now()
        + if has_standbys {
            STANDBY_TIMEOUT
        } else {
            VISIBILITY_TIMEOUT
        };
    while Instant::now() < deadline {
        if unseen.check_all_visible(database).await? {
            return Ok(HashMap::new());
        }
        sleep(VISIBILITY_PAUSE).await;
    }
    if has_standbys {
        return unsettled_tables(database, &unseen.xids).await;
    }
    Ok(HashMap::new())
}

/// Returns the tables that these transactions write, unless the server shows that they are still open. Without
/// `pg_read_all_stats`, it does not show what another user's session waits for.
async fn unsettled_tables(database: &mut Database, xids: &[u32]) -> Result<HashMap<u32, String>> {
    let sql = format!(
        "WITH RECURSIVE written (oid, state) AS (SELECT l.relation, a.state \
         FROM pg_catalog.pg_stat_activity a JOIN pg_catalog.pg_locks l ON l.pid = a.pid \
         WHERE a.backend_xid::text = ANY ('{{{}}}') AND (a.wait_event = 'SyncRep' OR a.state IS NULL) \
         AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
         UNION SELECT i.inhparent, w.state FROM pg_catalog.pg_inherits i JOIN written w ON i.inhrelid = w.oid) \
         SELECT oid, state, current_user FROM written",
        joined(xids.iter().map(u32::to_string))
    );

    let mut unsettled = HashMap::new();
    for row in database.connection.query(&sql).await? {
        let reason = match row.text(1) {
            Some(_) => {
                "queries did not see a logged commit; check the server's synchronous standbys".to_owned()
            }
            None => format!(
                "a transaction was either still open or waiting for a synchronous standby; verify again when it has \
                 ended, or run `GRANT pg_read_all_stats TO {};` so that the two can be told apart",
                quote_identifier(row.text(2).unwrap_or_default())
            ),
        };
        unsettled.extend(parsed::<u32>(&row, 0).map(|oid| (oid, reason)));
    }
    Ok(unsettled)
}
