//! Reads the existing rows of tables over one or more connections that all see the same state of the database.
//!
//! A snapshot that resumes sees a newer state than the one it began with. The stream still starts at the original
//! position, so it repeats the changes in between, and the last record of each key has the row's last logged value.

mod plan;
mod yielding;

use std::cell::Cell;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_cdc::modes::FailureMode;
use towpath_cdc::snapshot::{PartReader, Parts, Progress, Range, Readers, Received, RowSink};
use towpath_cdc::{Batch, Change, CommonState, Marker, Row};
use towpath_connect::{ConnectorError, ErrorKind, OffsetMap, Result};
use towpath_postgres_wire::{Connection, Error, Fetched, Guard, Tuple, quote_literal};

use self::plan::TableRead;
pub(crate) use self::yielding::{YieldingSnapshot, Yields};
use super::auto_backfill::{TableKey, select_for_snapshot};
use super::records::Records;
use crate::server::database::{Database, UNDEFINED_TABLE, joined, parsed, quoted};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
/// Disables just-in-time compilation, which the planner's penalty for an unavoidable sort would trigger.
const NO_JIT: &str = "SET LOCAL jit = off";
const UNDEFINED_COLUMN: &str = "42703";

pub(crate) struct Snapshot {
    tables: Vec<TableRead>,
    readers: Readers<Connection, ReadRow>,
    /// The server processes of the connections.
    processes: Vec<u32>,
    read_at: Instant,
    guard: Option<Guard>,
    /// Whether the guard has ended the snapshot, and all rows that had arrived have been read.
    has_yielded: bool,
    /// Whether a row that cannot be converted is skipped.
    skips_failures: bool,
    /// Whether the next read begins with the tables' truncate events.
    pub(crate) needs_truncations: bool,
}

/// A row that has been read. It is converted when it arrives, because the marker of the previous row depends on whether
/// this one is skipped.
struct ReadRow {
    tuple: Tuple,
    /// `None` once the row has been emitted.
    converted: Cell<Option<Result<Row>>>,
    is_skipped: bool,
}

/// Where a snapshot's records go.
struct Output<'a> {
    tables: &'a mut [TableRead],
    records: &'a mut Records,
    batch: &'a mut Batch,
    /// The offset at the start of the batch, which is safe for each of its records.
    offset: &'a OffsetMap,
    skips_failures: bool,
}

impl RowSink<ReadRow> for Output<'_> {
    #[inline]
    fn emit(&mut self, table: usize, row: &ReadRow, marker: Marker) -> Result<()> {
        let Some(converted) = row.converted.take() else {
            return Err(ConnectorError::bug("a row of the snapshot was emitted twice"));
        };
        let table = &self.tables[table];
        let source = self.records.source_block(&table.captured.names, marker)?;
        let emitter = &mut self.records.common.emitter;
        if emitter.emit_read(&table.captured.layout, converted, source, self.batch)? {
            self.batch.set_offset(self.offset.clone());
        }
        self.batch.add_bytes(row.tuple.byte_len());
        Ok(())
    }

    #[inline]
    fn is_skipped(&self, row: &ReadRow) -> bool {
        row.is_skipped
    }
}

impl Snapshot {
    /// Starts the snapshot. `exported` names the snapshot of a new slot. Without it, the current state is read.
    pub(crate) async fn start(
        mut database: Database,
        exported: Option<&str>,
        progress: &Progress,
        records: &mut Records,
    ) -> Result<Self> {
        let settings = Arc::clone(&database.settings);
        database
            .connection
            .query(&exported.map_or(format!("{BEGIN}; {NO_JIT}"), import))
            .await?;

        let mut tables = plan::initial_tables(&mut database, progress).await?;
        if settings.common.auto_backfill.is_some() {
            Box::pin(select_for_snapshot(
                &mut database,
                records,
                &mut tables,
                exported.is_some(),
            ))
            .await?;
        }

        let timeout = settings.common.snapshot.lock_timeout.as_millis();
        let limit_lock_waits = format!("SET LOCAL lock_timeout = {timeout}");
        if settings.locks_tables && !tables.is_empty() {
            let names = joined(tables.iter().map(|table| quoted(&table.id)));
            let sql = format!("{limit_lock_waits}; LOCK TABLE {names} IN ACCESS SHARE MODE");
            database.connection.query(&sql).await?;
        }

        let planned = plan::plan(&mut database, &tables, progress, records.source.schema()).await?;
        let (plans, reads): (_, Vec<_>) = planned.into_iter().unzip();
        let parts = Parts::new(plans, progress);
        let estimates = tables
            .iter()
            .map(|table| u64::try_from(table.estimated_rows).unwrap_or_default());
        parts.report_start(&records.common.metrics, estimates.fold(0, u64::saturating_add));

        let count = settings.common.snapshot.connections.min(parts.count());
        let mut connections = Vec::new();
        if count > 1 {
            // Limit lock waits, because one connection can queue behind DDL that waits for another connection of this
            // snapshot. The server cannot detect that deadlock.
            database.connection.query(&limit_lock_waits).await?;
            let name: String = database
                .value("SELECT pg_catalog.pg_export_snapshot()")
                .await?
                .unwrap_or_default();
            for _ in 1..count {
                let mut connection = Connection::open(&settings.connection).await?;
                connection
                    .query(&format!("{}; {limit_lock_waits}", import(&name)))
                    .await?;
                connections.push(connection);
            }
        }
        connections.push(database.connection);

        let is_resumed = *progress != Progress::default();
        tracing::info!(
            tables = tables.len(),
            connections = connections.len(),
            is_resumed,
            "starting the snapshot"
        );
        Ok(Self {
            guard: records.yields.guard(&settings, &reads, &mut connections).await,
            tables: reads,
            has_yielded: false,
            processes: prepare_readers(&mut connections).await?,
            read_at: Instant::now(),
            readers: Readers::new(parts, connections, &settings.query_timeout),
            skips_failures: settings.common.on_event_failure != FailureMode::Fail,
            needs_truncations: false,
        })
    }

    /// Adds the available rows to the batch, each with `offset`, and returns whether the snapshot is complete. If there are
    /// none, waits for some until `deadline`.
    pub(crate) async fn read(
        &mut self,
        records: &mut Records,
        batch: &mut Batch,
        offset: &OffsetMap,
        deadline: Instant,
    ) -> Result<bool> {
        if std::mem::take(&mut self.needs_truncations) {
            self.emit_truncations(records, batch)?;
        }

        records.yields.note_pause(self.read_at.elapsed());
        let mut output = Output {
            tables: &mut self.tables,
            records,
            batch,
            offset: &offset.to_shared(),
            skips_failures: self.skips_failures,
        };
        let outcome = self.readers.read(&mut output, deadline).await;
        self.read_at = Instant::now();

        if let (Err(error), Some(guard)) = (&outcome, &mut self.guard)
            && error.kind() == ErrorKind::Retriable
            && guard.caused_error().await
        {
            tracing::info!("the snapshot yielded to another session; resuming");
            records.yields.note_yield(self.progress());
            self.has_yielded = true;
            return Ok(false);
        }
        if matches!(outcome, Ok(true)) {
            records.yields = Yields::default();
        }
        outcome
    }

    /// Emits the tables' truncate events. A table that awaits a reload is emptied by that reload instead.
    fn emit_truncations(&self, records: &mut Records, batch: &mut Batch) -> Result<()> {
        for TableRead { captured, .. } in &self.tables {
            let key = TableKey::new(&captured.layout.name);
            if !records
                .baseline
                .as_ref()
                .is_some_and(|baseline| baseline.awaits_reload(key))
            {
                records.emit(captured, Change::Truncate, batch)?;
            }
        }
        Ok(())
    }

    pub(crate) fn progress(&self) -> Progress {
        self.readers
            .parts
            .progress(&|table, row| self.tables[table].key.as_ref()?.of(&row.tuple))
    }

    pub(crate) fn report(&self, common: &mut CommonState) {
        self.readers.parts.report(&common.metrics, &mut common.notifier);
    }

    pub(crate) async fn close(self) {
        for connection in self.readers.into_connections() {
            connection.close().await;
        }
    }
}

#[async_trait]
impl PartReader<Connection, ReadRow> for Output<'_> {
    fn batch(&self) -> &Batch {
        self.batch
    }

    async fn begin(&mut self, connection: &mut Connection, table: usize, range: &Range) -> Result<()> {
        let table = &self.tables[table];
        let name = &table.captured.layout.name;
        let has_changed = match connection.query(&table.rewrite_check()).await {
            Ok(rows) => !rows.is_empty(),
            Err(error) if error.code() == Some(UNDEFINED_TABLE) => true,
            Err(error) => return Err(unreadable(name, error)),
        };
        if has_changed {
            return Err(ConnectorError::retriable(format!(
                "the table {name} was rewritten, replaced or dropped, or got a partition, during the snapshot; resuming \
                 with the current state"
            )));
        }
        Ok(connection.start_query(&table.statement(range)).await?)
    }

    #[inline]
    fn next_row(&mut self, connection: &mut Connection, table: usize) -> Result<Received<ReadRow>> {
        let table = &mut self.tables[table];
        match connection.try_next_row() {
            Ok(Fetched::Row(tuple)) => {
                table.match_columns(connection.column_names());
                let converted = table.convert(&tuple);
                Ok(Received::Row(ReadRow {
                    is_skipped: self.skips_failures && converted.is_err(),
                    converted: Cell::new(Some(converted)),
                    tuple,
                }))
            }
            Ok(Fetched::Pending) => Ok(Received::Nothing),
            Ok(Fetched::End) => Ok(Received::End),
            Err(error) if error.code() == Some(UNDEFINED_COLUMN) && !table.has_custom_statement() => {
                Err(ConnectorError::retriable(format!(
                    "a column of the table {} was renamed or dropped during the snapshot; resuming with the current state",
                    table.captured.layout.name
                )))
            }
            Err(error) => Err(unreadable(&table.captured.layout.name, error)),
        }
    }

    async fn fill(connection: &mut Connection) -> Result<()> {
        Ok(connection.fill().await?)
    }

    /// Releases the table's lock, but keeps the snapshot. A lost connection matters only if another part follows.
    async fn end(connection: &mut Connection) -> Result<()> {
        drop(connection.query("ROLLBACK TO unlocked").await);
        Ok(())
    }
}

fn import(snapshot: &str) -> String {
    format!(
        "{BEGIN}; SET TRANSACTION SNAPSHOT {}; {NO_JIT}",
        quote_literal(snapshot)
    )
}

/// Sets the savepoint to which a connection returns after each part. Returns the server processes.
async fn prepare_readers(connections: &mut [Connection]) -> Result<Vec<u32>> {
    let mut processes = Vec::new();
    for connection in connections {
        let rows = connection
            .query("SAVEPOINT unlocked; SELECT pg_catalog.pg_backend_pid()")
            .await?;
        processes.extend(rows.first().and_then(|row| parsed::<u32>(row, 0)));
    }
    Ok(processes)
}

fn unreadable(table: &str, error: Error) -> ConnectorError {
    let cause = ConnectorError::from(error);
    ConnectorError::new(
        cause.kind(),
        format!("the snapshot failed to read the table {table}"),
    )
    .with_source(cause)
}
