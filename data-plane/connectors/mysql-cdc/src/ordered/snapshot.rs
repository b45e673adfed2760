//! Opens a snapshot whose place in the binlog is known.
//!
//! MariaDB reports that place. On MySQL, the place lies between two positions that are read before and after the
//! snapshot begins. That is exact enough for the tables that did not change in between. For the tables that did change,
//! a load takes the changed rows from the binlog. If it cannot, the snapshot needs a moment without commits, or a lock.
//! A lock on a busy table can deadlock with the application, whose transaction the server then rolls back, so locks are
//! used only with `snapshot.locking.mode=extended`.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Connection, Error, Flavor, LogPosition, TextRow, quote_literal};

use super::connect::Server;
use crate::server::barrier::{Barrier, visible_position};
use crate::server::database::Database;
use crate::server::sql::{FROZEN_TIMEOUT, REPEATABLE_READ, limit_silence, quoted};
use crate::settings::Locking;

const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// How long attempts without a lock are repeated.
pub(super) const LOCK_FREE_TIME: Duration = Duration::from_secs(1);
/// How long attempts that delay the application are repeated.
const BRIEF_TIME: Duration = Duration::from_millis(30);
/// The timeout for a lock. It is short, because the application's statements queue behind a waiting lock.
const LOCK_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a load waits for a logged transaction to become visible.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(1);
/// The number of attempts between commits for each attempt that waits for commits.
const QUICK_ATTEMPTS: usize = 20;
/// If more binlog events than this are written during an attempt, all tables count as changed.
const MAX_EVENTS: usize = 1000;

/// Encodes a binlog file and position as one number. Each server's numbers are far from those of other servers.
pub(super) fn place(server_id: u64, file: &str, position: u64) -> u64 {
    let number: u64 = file
        .rsplit('.')
        .next()
        .and_then(|text| text.parse().ok())
        .unwrap_or_default();
    server_id
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .wrapping_add(number << 36)
        .wrapping_add(position)
}

/// Whether a transaction began before a [`place`], or was read from a former server. Only positions in the next 65,536
/// binlog files count as later.
pub(super) fn precedes(transaction: u64, place: u64) -> bool {
    transaction.wrapping_sub(place) >= 1 << 52
}

pub(super) struct View {
    /// The snapshot sees every transaction before this place.
    pub(super) earliest: u64,
    /// The snapshot sees no transaction from this place on.
    pub(super) latest: u64,
    /// The watched tables that may have changed between `earliest` and `latest`.
    pub(super) busy: BTreeSet<TableId>,
}

impl Server {
    pub(super) fn place(&self, position: &LogPosition) -> u64 {
        place(self.id, &position.file, position.position)
    }

    /// Begins snapshots on `database` until no watched table is busy, or `limit` has passed.
    pub(super) async fn snapshot(
        &self,
        database: &mut Database,
        watched: &BTreeSet<TableId>,
        limit: Duration,
        commit_timeout: Duration,
    ) -> Result<View> {
        database.connection.query(REPEATABLE_READ).await?;
        let deadline = Instant::now() + limit;
        loop {
            let view = Box::pin(self.attempt(database, watched, commit_timeout)).await?;
            if view.busy.is_empty() || Instant::now() >= deadline {
                return Ok(view);
            }
            if database.connection.flavor() == Flavor::MySql
                && let Some(view) = Box::pin(self.between_commits(database, watched, deadline)).await?
            {
                return Ok(view);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Like [`Self::snapshot`], but then tries with locks, if they are enabled.
    pub(super) async fn exact_snapshot(
        &self,
        database: &mut Database,
        watched: &BTreeSet<TableId>,
    ) -> Result<View> {
        let mut view = self
            .snapshot(database, watched, LOCK_FREE_TIME, COMMIT_TIMEOUT)
            .await?;
        // Escalate from a read lock, which writers can overtake, to a write lock on one table and then on all tables.
        // Each step is more likely to deadlock with a transaction.
        for (mode, count) in [("READ", 1), ("WRITE", 1), ("WRITE", usize::MAX)] {
            if view.busy.is_empty() || self.settings.locking != Locking::Extended {
                break;
            }

            let candidates = if count == 1 { &view.busy } else { watched };
            let tables: Vec<_> = candidates.iter().take(count).collect();
            let mut holder = self.connect().await?.connection;
            match lock(&mut holder, &tables, mode).await {
                Ok(()) => {
                    view = self
                        .snapshot(database, watched, BRIEF_TIME, COMMIT_TIMEOUT)
                        .await?;
                }
                Err(error) => tracing::debug!(%error, "cannot lock a busy table"),
            }
            holder.close().await;
        }
        Ok(view)
    }

    /// Tries to begin MySQL's snapshot at a moment without a commit in progress. The statements are pipelined, so the
    /// network's latency does not lengthen the time in which the tables must not change.
    async fn between_commits(
        &self,
        database: &mut Database,
        watched: &BTreeSet<TableId>,
        deadline: Instant,
    ) -> Result<Option<View>> {
        let has_gtids = database.variable("gtid_mode").await? == "ON";
        let connection = &mut database.connection;
        let status = if connection.server_version() >= 80_200 {
            "SHOW BINARY LOG STATUS"
        } else {
            "SHOW MASTER STATUS"
        };

        let anonymous = if has_gtids {
            "SELECT '', 0"
        } else {
            "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'"
        };
        let statements = [
            "ROLLBACK",
            status,
            anonymous,
            "SELECT '', LENGTH(@@GLOBAL.gtid_owned)",
            BEGIN,
            status,
        ]
        .map(str::to_owned);

        for _ in 0..QUICK_ATTEMPTS {
            if Instant::now() >= deadline {
                break;
            }
            let results = connection
                .query_all(&statements)
                .await?
                .into_iter()
                .collect::<Result<Vec<_>, Error>>()?;
            let number = |index: usize| -> Option<u64> { results[index].first()?.text(1)?.parse().ok() };
            let position = |index: usize| -> Option<LogPosition> {
                Some(LogPosition {
                    file: results[index].first()?.text(0)?.to_owned(),
                    position: number(index)?,
                    gtids: None,
                })
            };

            if let (Some(from), Some(0), Some(0), Some(to)) = (position(1), number(2), number(3), position(5))
            {
                let view = self.view(connection, &from, &to, watched).await?;
                if view.busy.is_empty() {
                    return Ok(Some(view));
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(None)
    }

    /// Waits for the commits in progress, and then begins a snapshot.
    async fn attempt(
        &self,
        database: &mut Database,
        watched: &BTreeSet<TableId>,
        commit_timeout: Duration,
    ) -> Result<View> {
        database.connection.query("ROLLBACK").await?;
        let mut barrier = Barrier::at_log_end(database).await?;
        let connection = &mut database.connection;

        // Wait only briefly for a prepared XA transaction, in case its commit has been logged.
        let mut is_visible = false;
        for limit in [BRIEF_TIME, commit_timeout] {
            is_visible =
                is_visible || barrier.wait(connection, Instant::now() + limit).await? || barrier.awaits_xa();
        }
        if !is_visible {
            return Err(ConnectorError::retriable(
                "a logged transaction has not committed yet; check whether the server waits for a semi-synchronous replica, \
                 or has `binlog_order_commits=OFF`",
            ));
        }

        connection.query(BEGIN).await?;
        if connection.flavor() == Flavor::MariaDb {
            let reported = visible_position(connection).await?;
            let end = LogPosition {
                file: reported.0.clone(),
                position: reported.1,
                gtids: None,
            };
            // All sessions share the buffer of this status, and it can be ahead of an XA transaction's commit.
            if visible_position(connection).await? == reported
                && (!has_used_xa(connection).await?
                    || table_maps(connection, &barrier.end, &end).await?.is_some())
            {
                return Ok(View {
                    earliest: self.place(&end),
                    latest: self.place(&end),
                    busy: BTreeSet::new(),
                });
            }
        }

        let end = database.log_end().await?;
        self.view(&mut database.connection, &barrier.end, &end, watched)
            .await
    }

    /// Describes a snapshot that began between two positions.
    async fn view(
        &self,
        connection: &mut Connection,
        from: &LogPosition,
        to: &LogPosition,
        watched: &BTreeSet<TableId>,
    ) -> Result<View> {
        let mut busy = watched.clone();
        if !busy.is_empty()
            && let Some(maps) = table_maps(connection, from, to).await?
        {
            busy.retain(|id| maps.contains(&format!("{id})").to_lowercase()));
        }
        Ok(View {
            earliest: self.place(from),
            latest: self.place(to),
            busy,
        })
    }
}

/// Locks tables until the connection is closed, which the caller must also do after an error.
pub(super) async fn lock(connection: &mut Connection, tables: &[&TableId], mode: &str) -> Result<(), Error> {
    connection.query(&limit_silence(FROZEN_TIMEOUT)).await?;
    let list: Vec<_> = tables.iter().map(|id| format!("{} {mode}", quoted(id))).collect();
    let sql = format!("LOCK TABLES {}", list.join(", "));
    let locked = timeout(LOCK_TIMEOUT, connection.query(&sql)).await;
    locked
        .map_err(|_| Error::transient("another session is using it"))?
        .map(drop)
}

async fn has_used_xa(connection: &mut Connection) -> Result<bool> {
    let rows = connection
        .query("SHOW GLOBAL STATUS LIKE 'Com_xa_commit'")
        .await?;
    Ok(rows.first().and_then(|row| row.text(1)) != Some("0"))
}

/// The tables that changed between two positions, each as `database.table)` in lower case. `None` if any may have.
async fn table_maps(
    connection: &mut Connection,
    from: &LogPosition,
    to: &LogPosition,
) -> Result<Option<BTreeSet<String>>> {
    if from.file != to.file || from.position == to.position {
        return Ok((from.file == to.file).then(BTreeSet::new));
    }

    let sql = format!(
        "SHOW BINLOG EVENTS IN {} FROM {} LIMIT {MAX_EVENTS}",
        quote_literal(&from.file),
        from.position
    );
    let mut events = match connection.query(&sql).await {
        Ok(events) => events,
        Err(error) if error.is_transient() => return Err(error.into()),
        // Treat the changed tables as unknown. The listing can fail on an event that is still being written.
        Err(_) => return Ok(None),
    };

    // Filter by end position, because the events inside a compressed transaction are listed as starting at the
    // transaction's end.
    let end = |event: &TextRow| event.text(4).and_then(|text| text.parse().ok());
    events.retain(|event| end(event) <= Some(to.position));

    let mut maps = BTreeSet::new();
    for event in &events {
        match (event.text(2), event.text(5).unwrap_or_default()) {
            (Some("Table_map"), info) => {
                maps.extend(info.split_once('(').map(|(_, name)| name.to_lowercase()));
            }
            (Some("Query"), info) if info.contains("XA COMMIT") => return Ok(None),
            _ => {}
        }
    }
    Ok((events.len() < MAX_EVENTS).then_some(maps))
}
