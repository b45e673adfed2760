//! Starts the transactions of a snapshot, and finds the binlog position and the definitions that belong to them.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::{Instant, timeout};
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_ddl::TableDef;
use towpath_mysql_history::{Definitions, Schemas, read_tables};
use towpath_mysql_wire::{Connection, LogPosition};

use super::lock::{Lock, Scope};
use crate::catalog::tables::{CREATION_TIME, captured_tables, list_tables};
use crate::server::barrier::{Barrier, prepared_transactions};
use crate::server::database::Database;
use crate::server::sql::{FROZEN_TIMEOUT, REPEATABLE_READ, limit_lock_waits};
use crate::settings::Locking;

/// Connections whose transactions see everything before the stream's position.
pub(crate) struct View {
    pub(super) connections: Vec<Connection>,
    pub(super) lock: Option<Lock>,
    /// The tables' creation times from before the transactions began.
    pub(super) created: HashMap<TableId, i64>,
}

impl View {
    async fn connect(database: &mut Database, count: usize) -> Result<Self> {
        let created = match count {
            0 => Vec::new(),
            _ => list_tables(database, CREATION_TIME).await?,
        };
        let settings = &database.settings;
        let mut connections = Vec::new();
        for _ in 0..count {
            let mut connection = Connection::open(&settings.connection).await?;
            connection.query(REPEATABLE_READ).await?;
            // Limit lock waits, because one connection can queue behind DDL that waits for another connection. The
            // server cannot detect that deadlock.
            connection
                .query(&limit_lock_waits(settings.common.snapshot.lock_timeout))
                .await?;
            connections.push(connection);
        }
        Ok(Self {
            connections,
            lock: None,
            created: created.into_iter().collect(),
        })
    }

    async fn begin(&mut self) -> Result<()> {
        for connection in &mut self.connections {
            connection
                .query("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
                .await?;
            connection.query("SAVEPOINT unlocked").await?;
        }
        Ok(())
    }

    /// Opens a view of the current state, for a position whose changes are known to be visible.
    pub(crate) async fn current(database: &mut Database) -> Result<Self> {
        let settings = Arc::clone(&database.settings);
        let mut view = Self::connect(database, settings.common.snapshot.connections.max(1)).await?;
        if settings.locking == Locking::Extended {
            view.lock = Lock::acquire(&settings, &captured_tables(database).await?).await?;
        }
        view.begin().await?;
        Ok(view)
    }

    /// Takes a new position. Unless the mode is `extended`, the lock has been released when this returns.
    pub(crate) async fn at_new_position(
        database: &mut Database,
        schemas: &Schemas,
        reads_rows: bool,
    ) -> Result<(Self, LogPosition, Definitions)> {
        let settings = Arc::clone(&database.settings);
        let count = if reads_rows {
            settings.common.snapshot.connections.max(1)
        } else {
            0
        };
        let mut view = Self::connect(database, count).await?;

        let before = captured_definitions(database, schemas).await?;
        settings.common.check_table_count(before.len())?;
        let tables: Vec<_> = before.iter().map(|table| table.id.clone()).collect();
        let keeps_lock = reads_rows && settings.locking == Locking::Extended;

        // Limit lock waits, because writers are blocked for as long as this connection waits for DDL on some other
        // table.
        let limit = limit_lock_waits(settings.common.snapshot.lock_timeout);
        database.connection.query(&limit).await?;
        let mut lock = Lock::acquire(&settings, &tables).await?;
        let scope = lock.as_ref().map(|lock| lock.scope);

        let mut reading = Box::pin(async {
            let position = database.snapshot_position().await?;
            // Under these locks no commit is in progress, so the position is exact, unless a prepared XA transaction
            // can commit after the lock is released.
            let is_exact = matches!(scope, Some(Scope::Server | Scope::Tables))
                && (keeps_lock || prepared_transactions(&mut database.connection).await?.is_empty());
            if is_exact {
                view.begin().await?;
            }
            let definitions = schemas.show_server(&mut database.connection).await?;
            if matches!(scope, None | Some(Scope::Tables))
                && captured_definitions(database, schemas).await? != before
            {
                return Err(ConnectorError::retriable(
                    "a captured table was created, altered or dropped while the snapshot read the definitions; starting again",
                ));
            }
            Ok((position, is_exact, definitions))
        });

        let (position, is_exact, definitions) = loop {
            match (timeout(FROZEN_TIMEOUT / 6, &mut reading).await, &mut lock) {
                (Ok(outcome), _) => break outcome?,
                (Err(_elapsed), Some(lock)) => lock.check().await?,
                (Err(_elapsed), None) => {}
            }
        };
        drop(reading);

        if let Some(lock) = &mut lock {
            lock.check().await?;
        }
        match lock {
            Some(lock) if !keeps_lock => lock.release().await,
            kept => view.lock = kept,
        }

        if !is_exact {
            if !position.file.is_empty() {
                await_visibility(database).await?;
            }
            view.begin().await?;
        }
        Ok((view, position, definitions))
    }
}

/// Waits until queries see everything that has been logged. Queries may then also see later changes, which the stream
/// repeats.
async fn await_visibility(database: &mut Database) -> Result<()> {
    let timeout = database.settings.common.snapshot.lock_timeout;
    let mut barrier = Barrier::at_log_end(database).await?;
    if barrier
        .wait(&mut database.connection, Instant::now() + timeout)
        .await?
    {
        return Ok(());
    }
    if barrier.awaits_xa() {
        tracing::warn!(
            "the snapshot starts without the prepared transactions in `XA RECOVER`; if they change captured tables, backfill those after the commit"
        );
        return Ok(());
    }
    Err(ConnectorError::retriable(format!(
        "logged transactions did not commit within `snapshot.lock.timeout.ms` ({} ms), so the snapshot cannot start yet; \
         check whether the server waits for a semi-synchronous replica",
        timeout.as_millis()
    )))
}

async fn captured_definitions(database: &mut Database, schemas: &Schemas) -> Result<Vec<Arc<TableDef>>> {
    let tables = captured_tables(database).await?;
    read_tables(&mut database.connection, schemas.options(), &tables).await
}
