//! The replication slot: its state, its creation, and whether it still holds the changes after an offset.

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, Lsn, quote_identifier, quote_literal};
use tracing::{info, warn};

use crate::database::{Database, is_true, parsed};
use crate::position::Position;
use crate::settings::{Settings, WhenAhead};

/// The end of the log, on a primary or on a standby.
pub(crate) const WAL_END: &str = "CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
     ELSE pg_catalog.pg_current_wal_insert_lsn() END";

pub(crate) struct Slot {
    /// The server sends the transactions that commit at or after this position.
    pub(crate) confirmed: Lsn,
    /// The oldest position that the slot retains, or `None` if the server has invalidated the slot.
    pub(crate) restart: Option<Lsn>,
    wal_end: Lsn,
    is_on_standby: bool,
}

/// A new slot and the snapshot at its start, which other sessions can import while `connection` stays idle.
pub(crate) struct Created {
    pub(crate) start: Lsn,
    pub(crate) snapshot: String,
    pub(crate) connection: Connection,
}

pub(crate) async fn find(database: &mut Database) -> Result<Option<Slot>> {
    let settings = database.settings.clone();
    let name = &settings.slot.name;
    // A slot keeps `restart_lsn` if it is invalidated for another reason than removed WAL, such as a conflict on a standby.
    let restart =
        "CASE WHEN pg_catalog.to_jsonb(s) ->> 'wal_status' IS DISTINCT FROM 'lost' THEN restart_lsn END";
    let sql = format!(
        "SELECT plugin, database, confirmed_flush_lsn, {restart}, {WAL_END}, pg_catalog.pg_is_in_recovery(), \
         database = pg_catalog.current_database() FROM pg_catalog.pg_replication_slots s WHERE slot_name = {}",
        quote_literal(name)
    );
    let rows = database.connection.query(&sql).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    if row.text(0) != Some("pgoutput") || !is_true(row, 6) {
        let (plugin, owner) = (row.text(0).unwrap_or("none"), row.text(1).unwrap_or("none"));
        return Err(ConnectorError::config(format!(
            "the slot `{name}` has the plugin `{plugin}` and the database `{owner}`, but this connector needs `pgoutput` \
             and `{}`; set another `slot.name`",
            settings.connection.database()
        )));
    }
    let Some(confirmed) = parsed(row, 2) else {
        return Err(ConnectorError::retriable(format!(
            "the slot `{name}` is still being created: the server waits for open transactions to end"
        )));
    };
    Ok(Some(Slot {
        confirmed,
        restart: parsed(row, 3),
        wal_end: parsed(row, 4).unwrap_or(confirmed),
        is_on_standby: is_true(row, 5),
    }))
}

/// Creates the slot. The server first waits for all open transactions that have written anything.
pub(crate) async fn create(settings: &Settings) -> Result<Created> {
    let mut connection = Connection::open_replication(&settings.connection).await?;
    let options = match (settings.slot.is_failover, connection.server_version() >= 170_000) {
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
    let sql = format!(
        "CREATE_REPLICATION_SLOT {} LOGICAL pgoutput {options}",
        quote_identifier(name)
    );
    let rows = connection.query_without_timeout(&sql).await?;
    let created = rows
        .first()
        .and_then(|row| Some((parsed(row, 1)?, parsed(row, 2)?)));
    let (start, snapshot) = created.ok_or_else(|| {
        ConnectorError::external(format!(
            "the server created the slot `{name}` but returned no position or snapshot"
        ))
    })?;
    Ok(Created {
        start,
        snapshot,
        connection,
    })
}

/// Advances the slot, if it exists, over the changes that are older than a new publication. The server would fail on them.
pub(crate) async fn skip_to_end(database: &mut Database) -> Result<()> {
    if find(database).await?.is_none_or(|slot| slot.restart.is_none()) {
        return Ok(());
    }
    let name = &database.settings.slot.name;
    info!(
        slot = name,
        "the slot is older than the publication; the snapshot replaces its changes"
    );
    let sql = format!(
        "SELECT pg_catalog.pg_replication_slot_advance({}, {WAL_END})",
        quote_literal(name)
    );
    database.connection.query_without_timeout(&sql).await?;
    Ok(())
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

/// Returns why the changes after `position` are no longer available, or `None` if they are.
///
/// # Errors
/// `Retriable` if the server is a standby that has not replayed `position` yet.
pub(crate) fn find_gap(
    slot: Option<&Slot>,
    position: &Position,
    settings: &Settings,
) -> Result<Option<String>> {
    let Some(slot) = slot else {
        return Ok(Some("does not exist".to_owned()));
    };
    let Some(restart) = slot.restart else {
        return Ok(Some(
            "was invalidated by the server, for example because of `max_slot_wal_keep_size`".to_owned(),
        ));
    };
    let (resume, confirmed) = (position.resume, slot.confirmed);
    if resume > slot.wal_end {
        let behind = format!(
            "is on a server whose log ends at {}, before the offset",
            slot.wal_end
        );
        if slot.is_on_standby {
            return Err(ConnectorError::retriable(format!(
                "the slot `{}` {behind}; waiting for the standby",
                settings.slot.name
            )));
        }
        return Ok(Some(behind));
    }
    if confirmed <= resume {
        return Ok(None);
    }
    let is_gap = match settings.slot.when_ahead {
        WhenAhead::Fail => true,
        WhenAhead::TrustSlot => false,
        // Debezium's driver can advance a slot over changes that are not captured, so being ahead is not proof of a loss.
        WhenAhead::Warn => restart > resume.max(position.lsn),
    };
    if is_gap {
        return Ok(Some(format!(
            "starts at {confirmed}, so it was recreated or advanced"
        )));
    }
    warn!(slot = settings.slot.name, offset = %resume, %confirmed, "the slot is ahead of the stored offset; continuing from the slot");
    Ok(None)
}

pub(crate) fn gap_error(reason: &str, position: &Position, settings: &Settings) -> ConnectorError {
    ConnectorError::external(format!(
        "the changes after the stored offset {} are not available: the slot `{}` {reason}. Check `slot.name` and \
         `database.hostname`. To start over with a new snapshot, set `snapshot.mode=when_needed`, or stop the connector \
         and reset its offsets",
        position.resume, settings.slot.name
    ))
}
