//! Reads the copied tables for `kcctl verify`, on connections of its own and without a binlog stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{mem, slice};

use async_trait::async_trait;
use towpath_cdc::TableId;
use towpath_connect::copy::CopyReader;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::connector::readers::unreadable;
use towpath_copy::messages::{Problem, Table};
use towpath_copy::verify::{
    RowConsumer, SnapshotReader, SourceReader, SourceSnapshot, SourceTable, Uncertainty,
};

use super::checks::server_time;
use super::connect::Server;
use super::scan::Scan;
use super::schema::{Definition, Schema};
use super::snapshot::{LOCK_FREE_TIME, precedes};
use crate::catalog::tables::{CREATION_TIME, list_tables};
use crate::keys::Class;
use crate::server::database::Database;
use crate::server::guard::Guard;
use crate::server::sql::{RELEASE_TABLES, lock_definition};
use crate::settings::Settings;

/// How long a verification waits for a logged transaction to become visible. Unlike a load, a verification is not
/// retried.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);

struct Reader {
    server: Server,
    config: ConfigMap,
    /// The connection for queries outside the snapshot. `None` once the reader is closed.
    database: Option<Database>,
    snapshot: Option<Database>,
    guard: Option<Guard>,
    /// The result of the last listing.
    definitions: Vec<Arc<Definition>>,
    /// The tables whose changes can cascade.
    ancestors: BTreeSet<TableId>,
    table: Option<OpenTable>,
    /// The place from which the snapshot sees no transaction.
    latest: u64,
    /// Like `latest`, for the scan of each table whose engine has no snapshots.
    scanned_at: BTreeMap<u64, u64>,
}

struct OpenTable {
    definition: Arc<Definition>,
    scan: Scan,
    /// The indexes of the requested cells.
    columns: Vec<usize>,
}

pub(crate) async fn open(class: Class, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
    if !config.is_ordered_copy() {
        return Ok(None);
    }
    let (server, database) = Server::identify(&Arc::new(Settings::parse(class, config)?)).await?;
    let reader = Box::new(Reader {
        server,
        config: config.clone(),
        database: Some(database),
        snapshot: None,
        guard: None,
        definitions: Vec::new(),
        ancestors: BTreeSet::new(),
        table: None,
        latest: 0,
        scanned_at: BTreeMap::new(),
    });
    Ok(Some(Box::new(towpath_copy::verify::Reader::Source(reader))))
}

fn opened<T>(part: &mut Option<T>) -> Result<&mut T> {
    part.as_mut()
        .ok_or_else(|| ConnectorError::bug("the reader, its snapshot or its table is not open"))
}

fn failure(problem: Problem) -> ConnectorError {
    ConnectorError::retriable(format!("{}; {}", problem.reason, problem.fix))
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        let unlisted = || ConnectorError::retriable("it was altered meanwhile");
        let definition = self
            .definitions
            .iter()
            .find(|one| one.table.name == table.name)
            .cloned()
            .ok_or_else(unlisted)?;

        let own = &definition.table.columns;
        let columns = table
            .columns
            .iter()
            .map(|column| own.iter().position(|own| own.name == column.name))
            .collect::<Option<_>>()
            .ok_or_else(unlisted)?;

        let snapshot = opened(&mut self.snapshot)?;
        let guard = opened(&mut self.guard)?;
        snapshot.connection.query(RELEASE_TABLES).await?;
        if let Some(previous) = self.table.take() {
            guard.release(&previous.definition.name);
        }
        let locked = snapshot
            .connection
            .query(&lock_definition(&definition.name))
            .await;
        locked.map_err(|error| failure(unreadable(error)))?;

        let scan = Scan::start(&mut snapshot.connection, &definition)
            .await
            .map_err(failure)?;
        guard.watch(&definition.name);
        if !definition.is_transactional {
            guard.release(&definition.name);
            snapshot.connection.query(RELEASE_TABLES).await?;
            self.scanned_at
                .insert(table.id, self.server.place(&snapshot.log_end().await?));
        }

        self.table = Some(OpenTable {
            definition,
            scan,
            columns,
        });
        Ok(())
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        let snapshot = opened(&mut self.snapshot)?;
        let table = opened(&mut self.table)?;
        let mut count = 0;
        let mut row = Vec::new();
        while count < limit
            && table
                .scan
                .next(&mut snapshot.connection, &mut row)
                .await
                .map_err(failure)?
        {
            let cells: Vec<_> = Cells::new(&row).map(Cell::value).collect();
            consumer.take(
                &table
                    .columns
                    .iter()
                    .map(|index| cells[*index])
                    .collect::<Vec<_>>(),
            );
            count += 1;
        }
        Ok(count)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        self.guard.as_ref().map_or(Ok(false), Guard::is_blocking)
    }

    /// Ends the snapshot by closing its connection, which is the only way to end its query.
    async fn end(&mut self) -> Result<()> {
        self.table = None;
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.connection.close().await;
        }
        if let Some(guard) = self.guard.take() {
            guard.close().await;
        }
        Ok(())
    }

    async fn close(&mut self) {
        drop(self.end().await);
        if let Some(database) = self.database.take() {
            database.connection.close().await;
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    fn topic(&self) -> String {
        towpath_connect::copy::topic(&self.server.settings.common.naming.prefix)
    }

    fn has_stream_ids(&self) -> bool {
        false
    }

    async fn tables(&mut self) -> Result<Vec<SourceTable>> {
        let database = opened(&mut self.database)?;
        database.connection.query("SET lock_wait_timeout = 1").await?;
        let schema = Schema::current(&mut database.connection, &self.server.settings, &self.config).await?;
        self.definitions = schema.definitions().cloned().collect();
        self.ancestors = schema
            .definitions()
            .flat_map(|one| schema.ancestors(one.table.id))
            .collect();

        let created: BTreeMap<_, _> = list_tables(database, CREATION_TIME).await?.into_iter().collect();
        let describe = |one: &Arc<Definition>| SourceTable {
            definition: Table {
                id: one.table.id,
                name: one.table.name.clone(),
                columns: one.table.columns.clone(),
                key: one.table.key.clone(),
                ..Table::default()
            },
            storage: created.get(&one.name).map(i64::to_string).unwrap_or_default(),
        };
        Ok(self.definitions.iter().map(describe).collect())
    }

    /// Begins the snapshot. Only a busy table without a key justifies a lock, because changes to rows with a key can
    /// safely be applied twice.
    async fn begin(&mut self) -> Result<SourceSnapshot> {
        let keyless: BTreeSet<_> = self
            .definitions
            .iter()
            .filter(|one| one.table.key.is_empty() && one.is_transactional)
            .map(|one| one.name.clone())
            .collect();

        let snapshot = self.snapshot.insert(self.server.connect().await?);
        let watched = &keyless | &self.ancestors;
        let mut view = self
            .server
            .snapshot(snapshot, &watched, LOCK_FREE_TIME, VISIBILITY_TIMEOUT)
            .await?;
        if !view.busy.is_disjoint(&keyless) {
            view = self.server.exact_snapshot(snapshot, &keyless).await?;
        }

        let names: Vec<_> = self.definitions.iter().map(|one| one.name.clone()).collect();
        let scans = slice::from_mut(&mut snapshot.connection);
        self.guard = Some(Guard::start(&self.server.settings.connection, scans, &names).await?);
        snapshot.connection.query("SAVEPOINT unlocked").await?;

        self.latest = view.latest;
        Ok(SourceSnapshot {
            position: server_time(&mut snapshot.connection).await?.unsigned_abs(),
            sees: Box::new(move |transaction| precedes(transaction.id, view.earliest)),
            doubts: BTreeMap::new(),
        })
    }

    async fn uncertainty(&mut self) -> Result<Option<Uncertainty>> {
        let latest = self.latest;
        let scanned_at = mem::take(&mut self.scanned_at);
        Ok(Some(Uncertainty {
            position: server_time(&mut opened(&mut self.database)?.connection)
                .await?
                .unsigned_abs(),
            may_see: Box::new(move |table, transaction| {
                precedes(transaction.id, *scanned_at.get(&table).unwrap_or(&latest))
            }),
        }))
    }
}
