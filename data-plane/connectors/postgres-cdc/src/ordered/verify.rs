//! Reads the copied tables for `kcctl verify`, on a connection of its own and without a slot.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::copy::CopyReader;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::Table;
use towpath_copy::verify::{
    RowConsumer, SnapshotReader, SourceReader, SourceSnapshot, SourceTable, fetch_statements, recycle,
};
use towpath_postgres_wire::{Connection, Fetched, Guard};

use super::checks::Moment;
use super::definitions::{Definition, Definitions};
use super::rows::RowEncoder;
use crate::server::database::{Database, joined, prepare_ordered_session, rows_of};
use crate::server::visibility::await_visibility;
use crate::settings::Settings;

/// Begins the reader's transaction. The idle timeout releases the snapshot of a worker that has frozen.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '2s'; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'";
/// How long DDL may wait before the guard terminates the reader. A worker that is not frozen yields sooner, and keeps
/// its connection.
const MAX_DDL_WAIT: Duration = Duration::from_secs(2);

struct Reader {
    /// `None` once the reader is closed.
    database: Option<Database>,
    guard: Option<Guard>,
    topic: String,
    /// The result of the last survey, by OID.
    definitions: BTreeMap<u32, Definition>,
    /// Applies the masks of the open table.
    encoder: RowEncoder,
}

pub(crate) async fn open(config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
    if !config.is_ordered_copy() {
        return Ok(None);
    }
    let settings = Arc::new(Settings::parse(config)?);
    let mut database = Database::open(&settings).await?;
    prepare_ordered_session(&mut database.connection).await?;
    let reader = Box::new(Reader {
        database: Some(database),
        guard: None,
        topic: towpath_connect::copy::topic(config.get("topic.prefix").unwrap_or_default()),
        definitions: BTreeMap::new(),
        encoder: RowEncoder::new(Vec::new()),
    });
    Ok(Some(Box::new(towpath_copy::verify::Reader::Source(reader))))
}

impl Reader {
    fn database(&mut self) -> &mut Database {
        self.database.as_mut().expect("a closed reader is not used")
    }

    /// Runs a statement and returns the number of rows.
    async fn run(&mut self, sql: &str) -> Result<usize> {
        Ok(self.database().connection.query(sql).await?.len())
    }

    /// Whether the guard has terminated the connection. Call this after an error.
    async fn was_terminated(&mut self) -> bool {
        match &mut self.guard {
            Some(guard) => guard.caused_error().await,
            None => false,
        }
    }
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        let settings = Arc::clone(&self.database().settings);
        let definition = u32::try_from(table.id)
            .ok()
            .and_then(|oid| self.definitions.get(&oid));
        let definition = definition.ok_or_else(|| ConnectorError::bug("the table was not listed"))?;
        self.encoder =
            definition.encoder_for(&table.columns.iter().map(|column| column.id).collect::<Vec<_>>());

        // The rollback releases the previous table's lock, but keeps the snapshot. Use the default search path, because
        // the planner inlines the SQL functions of indexes, which may use unqualified names.
        let sql = format!(
            "ROLLBACK TO unlocked; SET LOCAL search_path TO DEFAULT; \
             DECLARE verified NO SCROLL CURSOR FOR SELECT {} FROM {} WHERE {} AND ({}); \
             SET LOCAL search_path = pg_catalog",
            joined(table.columns.iter().map(|column| quote_identifier(&column.name))),
            rows_of(&definition.surveyed.listed, &settings),
            definition.name_check(),
            definition.condition()
        );
        self.run(&sql).await.map(drop)
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        self.database()
            .connection
            .start_query(&fetch_statements("verified", limit))
            .await?;

        let mut count = 0;
        let mut encoded = Vec::new();
        let mut spare = Vec::new();
        loop {
            match self.database().connection.try_next_row()? {
                Fetched::Row(row) => {
                    encoded.clear();
                    self.encoder.encode(row.cells(), &mut encoded);
                    let mut cells = spare;
                    cells.extend(Cells::new(&encoded).map(Cell::value));
                    consumer.take(&cells);
                    spare = recycle(cells);
                    count += 1;
                }
                Fetched::Pending => self.database().connection.fill().await?,
                Fetched::End => return Ok(count),
            }
        }
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        let waiters = format!(
            "SELECT FROM pg_locks WHERE (locktype <> 'virtualxid' OR clock_timestamp() < now() + interval '{} s') \
             AND CASE WHEN NOT granted THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END",
            Guard::INDEX_WINDOW.as_secs()
        );
        match self.run(&waiters).await {
            Err(_) if self.was_terminated().await => Ok(true),
            waiters => Ok(waiters? > 0),
        }
    }

    async fn end(&mut self) -> Result<()> {
        let mut outcome = self.run("ROLLBACK").await.map(drop);
        if outcome.is_err() && self.was_terminated().await {
            let database = self.database();
            database.connection = Connection::open(&database.settings.connection).await?;
            outcome = prepare_ordered_session(&mut database.connection).await;
        }
        self.guard = None;
        outcome
    }

    async fn close(&mut self) {
        if let Some(database) = self.database.take() {
            database.connection.close().await;
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    fn topic(&self) -> String {
        self.topic.clone()
    }

    async fn tables(&mut self) -> Result<Vec<SourceTable>> {
        self.run(BEGIN).await?;
        let Database {
            connection, settings, ..
        } = self.database();
        self.definitions = Definitions::read(connection, settings).await?.tables;
        self.end().await?;
        Ok(self.definitions.values().map(source_table).collect())
    }

    async fn begin(&mut self) -> Result<SourceSnapshot> {
        let oids: Vec<_> = self.definitions.keys().copied().collect();
        let unsettled = await_visibility(self.database(), &oids).await?;

        self.run(BEGIN).await?;
        let Moment { horizon, end, .. } = Moment::read(&self.database().connection).await?;
        let database = self.database();
        let scans = slice::from_mut(&mut database.connection);
        let settings = &database.settings.connection;
        self.guard = Some(Guard::start(settings, scans, MAX_DDL_WAIT, Guard::INDEX_WINDOW).await);
        self.run("SAVEPOINT unlocked").await?;

        Ok(SourceSnapshot {
            position: end.0,
            sees: Box::new(move |transaction| {
                u32::try_from(transaction.id).is_ok_and(|xid| horizon.sees(xid))
            }),
            doubts: unsettled
                .into_iter()
                .map(|(oid, reason)| (oid.into(), reason))
                .collect(),
        })
    }
}

fn source_table(definition: &Definition) -> SourceTable {
    let storage = definition.surveyed.relations().map(|relation| relation.storage);
    SourceTable {
        // Omit indexes and foreign keys, because a new one is no reason to compare a table again.
        definition: Table {
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            ..definition.table.clone()
        },
        storage: joined(storage.map(|storage| format!("{} {}", storage.file, storage.link_version))),
    }
}
