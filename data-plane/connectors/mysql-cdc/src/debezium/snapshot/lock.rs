//! The lock under which a snapshot takes its position and reads the definitions.
//!
//! The lock has a connection of its own, so dropping it releases the lock on every path. The separate connection also
//! lets table locks be released early: on a connection that also reads rows, `UNLOCK TABLES` would end the transaction.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Connection, Error, TextRow};
use tracing::{info, warn};

use crate::server::codes::{LOCK_WAIT_TIMEOUT, is_table_missing};
use crate::server::sql::{FROZEN_TIMEOUT, limit_lock_waits, limit_silence, quoted};
use crate::settings::{Locking, Settings};

const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a lock blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All commits and all DDL.
    Server,
    /// Only DDL and writes to tables without transactions.
    Backup,
    /// Writes and DDL on the captured tables.
    Tables,
}

pub(super) struct Lock {
    connection: Connection,
    pub(super) scope: Scope,
}

impl Lock {
    /// Takes the lock, or returns `None` if the mode takes no lock. Locks only `tables` if the server is busy or cannot
    /// be locked.
    pub(super) async fn acquire(settings: &Settings, tables: &[TableId]) -> Result<Option<Self>> {
        let (statement, scope) = match settings.locking {
            Locking::None => return Ok(None),
            Locking::Minimal | Locking::Extended => ("FLUSH TABLES WITH READ LOCK", Scope::Server),
            Locking::Percona { .. } => ("LOCK TABLES FOR BACKUP", Scope::Backup),
        };

        let mut connection = Connection::open(&settings.connection).await?;
        connection
            .query(&limit_lock_waits(settings.common.snapshot.lock_timeout))
            .await?;
        if settings.locking != Locking::Extended {
            connection.query(&limit_silence(FROZEN_TIMEOUT)).await?;
        }

        // Try table locks first if the server stays busy, because a global lock that waits for a long statement blocks
        // all writes. In MySQL, it also blocks the readers of that statement's table until the statement ends, even
        // after a timeout. Table locks are not the default, because they can deadlock a transaction.
        let mut tables_error = None;
        if scope == Scope::Server && stays_busy(&mut connection, settings.common.snapshot.lock_timeout).await
        {
            let Err(error) = lock_tables(&mut connection, settings, tables).await else {
                let scope = Scope::Tables;
                return Ok(Some(Self { connection, scope }));
            };
            // Take the global lock anyway, because overlapping short statements look like one long statement, and must
            // not prevent the snapshot.
            warn!(%error, "a table stays in use, so `{statement}` may block the application");
            tables_error = Some(error);
        }

        let Err(error) = connection.query(statement).await else {
            return Ok(Some(Self { connection, scope }));
        };

        let may_lock_tables = settings.locking
            != Locking::Percona {
                may_lock_tables: false,
            };
        if !may_lock_tables || error.code().is_none() {
            return Err(refusal(
                &format!("run `{statement}`"),
                "RELOAD (BACKUP_ADMIN for the Percona modes)",
                &error,
            ));
        }

        info!(%error, "`{statement}` failed, so the snapshot needs locks on the captured tables");
        if let Some(error) = tables_error {
            return Err(error);
        }
        lock_tables(&mut connection, settings, tables).await?;
        Ok(Some(Self {
            connection,
            scope: Scope::Tables,
        }))
    }

    /// Keeps the lock for another [`FROZEN_TIMEOUT`]. Fails if it was lost with its connection.
    pub(super) async fn check(&mut self) -> Result<()> {
        Ok(self.connection.query("DO 0").await.map(drop)?)
    }

    pub(super) async fn release(mut self) {
        // Unlock explicitly. Closing releases the lock too, but does not wait until it is released.
        drop(self.connection.query("UNLOCK TABLES").await);
        self.connection.close().await;
    }
}

/// Whether some table is in use at every poll during `period`. A server that rejects the query counts as idle.
async fn stays_busy(connection: &mut Connection, period: Duration) -> bool {
    let began = Instant::now();
    let mut busy = tables_in_use(connection).await;
    while !busy.is_empty() && began.elapsed() < period {
        sleep(BUSY_POLL_INTERVAL).await;
        let current = tables_in_use(connection).await;
        busy.retain(|table| current.contains(table));
    }
    !busy.is_empty()
}

/// Returns each table's database and name. Unlike the process list, this needs no global privilege.
async fn tables_in_use(connection: &mut Connection) -> Vec<[Option<String>; 2]> {
    let rows = connection.query("SHOW OPEN TABLES WHERE In_use > 0").await;
    let name = |row: &TextRow| [0, 1].map(|column| row.text(column).map(str::to_owned));
    rows.iter().flatten().map(name).collect()
}

async fn lock_tables(connection: &mut Connection, settings: &Settings, tables: &[TableId]) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }

    let explain = |error| refusal("lock the captured tables", "LOCK TABLES", &error);
    let list: Vec<_> = tables.iter().map(|id| format!("{} READ", quoted(id))).collect();
    let lock_all = format!("LOCK TABLES {}", list.join(", "));

    // Turn autocommit off, because only then does InnoDB wait for the transactions that have written to the tables.
    connection.query("SET autocommit = 0").await?;
    if !settings.has_explicit_lock_timeout {
        connection.query(&limit_lock_waits(FIRST_ATTEMPT_TIMEOUT)).await?;
        let outcome = connection.query(&lock_all).await;
        let full_timeout = limit_lock_waits(settings.common.snapshot.lock_timeout);
        connection.query(&full_timeout).await?;
        if outcome.as_ref().err().and_then(Error::code) != Some(LOCK_WAIT_TIMEOUT) {
            return outcome.map(drop).map_err(explain);
        }
        // A waiting statement blocks only the tables that it has already locked, so wait for one table at a time.
        for table in &list {
            let lock_one = format!("LOCK TABLES {table}");
            connection.query(&lock_one).await.map_err(explain)?;
        }
    }

    connection.query(&lock_all).await.map(drop).map_err(explain)
}

fn refusal(attempt: &str, privileges: &str, error: &Error) -> ConnectorError {
    let message = format!("the snapshot failed to {attempt}: {error}");
    if error.code() == Some(LOCK_WAIT_TIMEOUT) {
        ConnectorError::retriable(format!(
            "{message}; end the long transactions and queries in `SHOW PROCESSLIST`, raise `snapshot.lock.timeout.ms`, or \
             set `snapshot.locking.mode=none`"
        ))
    } else if error.is_transient() || is_table_missing(error) {
        ConnectorError::retriable(message)
    } else {
        ConnectorError::config(format!(
            "{message}; grant {privileges}, or set `snapshot.locking.mode=none`"
        ))
    }
}
