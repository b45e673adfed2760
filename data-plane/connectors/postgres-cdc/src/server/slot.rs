//! The replication slot: its state, its creation and its removal.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, Fetched, Lsn, Tuple, quote_literal};
use tracing::{info, warn};

use super::database::{Database, is_true, parsed};
use crate::settings::Settings;

/// The end of the log, on a primary or on a standby.
pub(crate) const WAL_END: &str = "CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
     ELSE pg_catalog.pg_current_wal_insert_lsn() END";
/// The end of the log that the server can send. A stream may never reach [`WAL_END`], which includes page headers.
pub(crate) const FLUSHED_WAL_END: &str = "CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
     ELSE pg_catalog.pg_current_wal_flush_lsn() END";

/// How long the creation of a slot may take before the task reports that it is waiting.
const CREATION_WAIT: Duration = Duration::from_secs(10);
/// How long each later attempt waits for the same creation.
const CREATION_RETRY_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Slot {
    /// The server sends the transactions that commit at or after this position.
    pub(crate) confirmed: Lsn,
    /// The oldest position that the slot retains, or `None` if the server has invalidated the slot.
    pub(crate) restart: Option<Lsn>,
}

/// A new slot and the snapshot at its start, which other sessions can import while `connection` stays idle.
pub(crate) struct Created {
    pub(crate) start: Lsn,
    pub(crate) snapshot: String,
    pub(crate) connection: Connection,
}

/// The ends of the log after [`await_flush`].
pub(crate) struct Flush {
    /// The end of what had been written when the wait began. Zero on a standby.
    pub(crate) inserted: Lsn,
    /// See [`FLUSHED_WAL_END`].
    pub(crate) flushed: Lsn,
}

/// Waits until the server has flushed the asynchronous commits that earlier queries saw. The wait ends after `limit`,
/// because other records can stay unflushed for much longer.
pub(crate) async fn await_flush(database: &mut Database, limit: Duration) -> Result<Flush> {
    const PAUSE: Duration = Duration::from_millis(20);
    let sql =
        "SELECT CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_current_wal_insert_lsn() END";
    let inserted: Lsn = database.value(sql).await?.unwrap_or_default();
    let deadline = Instant::now() + limit;
    loop {
        let is_last = Instant::now() >= deadline;
        let flushed = database.value(&format!("SELECT {FLUSHED_WAL_END}")).await?;
        let flushed: Lsn = flushed.unwrap_or_default();
        if flushed >= inserted || is_last {
            return Ok(Flush { inserted, flushed });
        }
        sleep(PAUSE).await;
    }
}

pub(crate) async fn find(database: &Database) -> Result<Option<Slot>> {
    let settings = database.settings.clone();
    let name = &settings.slot.name;
    // Check `wal_status` too, because a slot keeps `restart_lsn` if it is invalidated for a reason other than removed
    // WAL, such as a conflict on a standby.
    let restart =
        "CASE WHEN pg_catalog.to_jsonb(s) ->> 'wal_status' IS DISTINCT FROM 'lost' THEN restart_lsn END";
    let sql = format!(
        "SELECT plugin, database, confirmed_flush_lsn, {restart}, database = pg_catalog.current_database() \
         FROM pg_catalog.pg_replication_slots s WHERE slot_name = {}",
        quote_literal(name)
    );
    let rows = database.connection.pipelined(&sql).await?;
    let Some(row) = rows.first() else { return Ok(None) };

    if row.text(0) != Some("pgoutput") || !is_true(row, 4) {
        let plugin = row.text(0).unwrap_or("none");
        let owner = row.text(1).unwrap_or("none");
        return Err(ConnectorError::config(format!(
            "the slot `{name}` has the plugin `{plugin}` and the database `{owner}`, but this connector needs `pgoutput` \
             and `{}`; set another `slot.name`",
            settings.connection.database()
        )));
    }

    let Some(confirmed) = parsed(row, 2) else {
        return Err(waiting_error(database).await);
    };
    Ok(Some(Slot {
        confirmed,
        restart: parsed(row, 3),
    }))
}

/// A slot that the server is creating. The server first waits for all open transactions that have written anything.
/// The request is never cancelled and repeated, because it would then have to wait for newer transactions too.
pub(crate) struct PendingSlot {
    connection: Connection,
    row: Option<Tuple>,
    requested_at: Instant,
}

impl PendingSlot {
    pub(crate) async fn request(database: &mut Database) -> Result<Self> {
        let mut connection = database.take_replication().await?;
        let settings = &database.settings;
        let options = match (settings.slot.is_failover, connection.server_version() >= 170_000) {
            _ if settings.slot.is_temporary => "EXPORT_SNAPSHOT",
            (true, true) => "(SNAPSHOT 'export', FAILOVER)",
            (true, false) => {
                warn!("`slot.failover` has no effect, because it needs PostgreSQL 17 or later");
                "EXPORT_SNAPSHOT"
            }
            (false, _) => "EXPORT_SNAPSHOT",
        };

        let name = &settings.slot.name;
        info!(
            slot = name,
            "creating the replication slot; this waits for open transactions to end"
        );
        let temporary = if settings.slot.is_temporary {
            " TEMPORARY"
        } else {
            ""
        };
        let sql = format!(
            "CREATE_REPLICATION_SLOT {}{temporary} LOGICAL pgoutput {options}",
            quote_identifier(name)
        );
        connection.start_query(&sql).await?;

        Ok(Self {
            connection,
            row: None,
            requested_at: Instant::now(),
        })
    }

    /// Waits for a limited time, and returns whether the slot has been created.
    pub(crate) async fn wait(&mut self) -> Result<bool> {
        let deadline = (self.requested_at + CREATION_WAIT).max(Instant::now() + CREATION_RETRY_WAIT);
        loop {
            match self.connection.try_next_row()? {
                Fetched::Row(row) => self.row = Some(row),
                Fetched::End => return Ok(true),
                Fetched::Pending => match timeout_at(deadline, self.connection.fill()).await {
                    Ok(filled) => filled?,
                    Err(_elapsed) => return Ok(false),
                },
            }
        }
    }

    pub(crate) fn into_created(self) -> Result<Created> {
        let created = self
            .row
            .and_then(|row| Some((parsed(&row, 1)?, parsed(&row, 2)?)));
        let (start, snapshot) = created.ok_or_else(|| {
            ConnectorError::external("the server created the slot but returned no position or snapshot")
        })?;
        Ok(Created {
            start,
            snapshot,
            connection: self.connection,
        })
    }

    pub(crate) async fn cancel(self) {
        self.connection.close().await;
    }
}

/// Waits for a limited time. After that, or if the future is dropped, the request stays in `pending`.
pub(crate) async fn await_creation(
    pending: &mut Option<PendingSlot>,
    database: &Database,
) -> Result<Created> {
    let is_created = match pending {
        Some(pending) => pending.wait().await,
        None => Ok(false),
    };
    let Some(pending) = pending.take_if(|_| !matches!(is_created, Ok(false))) else {
        return Err(waiting_error(database).await);
    };
    is_created?;
    pending.into_created()
}

/// Returns a retriable error that names the sessions that block the creation of the slot.
pub(crate) async fn waiting_error(database: &Database) -> ConnectorError {
    let name = database.settings.slot.name.clone();
    let sql = format!(
        "SELECT NULLIF(pg_catalog.array_to_string(pg_catalog.pg_blocking_pids(active_pid), ', '), '') \
         FROM pg_catalog.pg_replication_slots WHERE slot_name = {}",
        quote_literal(&name)
    );
    let rows = database.connection.pipelined(&sql).await.unwrap_or_default();
    let blocker = match rows.first().and_then(|row| row.text(0)) {
        Some("0") => "a prepared transaction (see `pg_prepared_xacts`)".to_owned(),
        Some(pids) => format!("the open transaction of PID {pids} (see `pg_stat_activity`)"),
        None => "open transactions".to_owned(),
    };
    ConnectorError::retriable(format!(
        "the slot `{name}` is still being created, so no changes are captured yet: the server waits for {blocker} to end"
    ))
}

/// Fails if a connector that has neither an offset nor a publication finds a usable slot. The connector creates its
/// publication first, so that slot is not from an earlier attempt, and its changes may belong to another connector.
pub(crate) async fn refuse_existing(database: &Database) -> Result<()> {
    if find(database).await?.is_none_or(|slot| slot.restart.is_none()) {
        return Ok(());
    }
    let name = &database.settings.slot.name;
    let publication = &database.settings.publication.name;
    Err(ConnectorError::config(format!(
        "the slot `{name}` already exists, but the publication `{publication}` does not, so the slot may belong to \
         another connector, whose changes would be lost; set another `slot.name`, or run \
         `SELECT pg_drop_replication_slot('{name}');` if nothing else needs the slot"
    )))
}

/// Drops the slot, as soon as its reader has disconnected.
pub(crate) async fn drop_slot(settings: &Settings) -> Result<()> {
    let mut connection = Connection::open_replication(&settings.connection).await?;
    connection
        .query(&format!(
            "DROP_REPLICATION_SLOT {} WAIT",
            quote_identifier(&settings.slot.name)
        ))
        .await?;
    connection.close().await;
    info!(slot = settings.slot.name, "dropped the replication slot");
    Ok(())
}
