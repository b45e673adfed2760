//! Reads the existing rows of tables over one or more connections.
//!
//! A resumed snapshot sees a newer state than the one it began with, and reads that state with the current definitions.
//! The stream still starts at the original position and repeats the changes in between, so the last record of each key
//! is correct.

mod lock;
mod plan;
mod view;

use std::collections::VecDeque;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_cdc::snapshot::{PartReader, Parts, Progress, Range, Readers, Received, RowSink};
use towpath_cdc::{Batch, CommonState, Marker, TableId};
use towpath_connect::{ConnectorError, OffsetMap, Result};
use towpath_mysql_history::{Renames, SchemaChange, Schemas, read_tables};
use towpath_mysql_wire::{Connection, Error, Fetched, TextRow};

use self::lock::Lock;
use self::plan::TableRead;
pub(crate) use self::view::View;
use super::live_table::{Declared, table_property};
use super::records::Records;
use crate::catalog::tables::CREATION_TIME;
use crate::server::codes::{TABLE_DEFINITION_CHANGED, is_table_missing};
use crate::server::database::Database;
use crate::server::guard::Guard;
use crate::server::sql::{RELEASE_TABLES, lock_definition};

pub(crate) struct Snapshot {
    tables: Vec<TableRead>,
    readers: Readers<Connection, TextRow>,
    /// A connection without a transaction, for reading current definitions. Inside a transaction, MySQL describes the
    /// tables as they were at the transaction's start.
    observer: Connection,
    /// Only `snapshot.locking.mode=extended` keeps a lock while rows are read.
    lock: Option<Lock>,
    /// Ends the scan if it blocks the application. `None` with `lock`, which is meant to block the application.
    guard: Option<Guard>,
}

/// Where a snapshot's records go.
pub(crate) struct Output<'a> {
    pub(crate) records: &'a mut Records,
    pub(crate) schemas: &'a Schemas,
    /// The schema change events that precede the rows.
    pub(crate) definitions: &'a mut VecDeque<SchemaChange>,
    pub(crate) batch: &'a mut Batch,
}

struct Sink<'a> {
    output: Output<'a>,
    tables: &'a mut [TableRead],
    observer: &'a mut Connection,
    guard: Option<&'a Guard>,
    /// The offset at the start of the batch, which is safe for each of its rows.
    offset: OffsetMap,
}

impl Output<'_> {
    /// Emits schema change events until the batch is full. The last one is held back, because its marker depends on
    /// whether a row follows. Returns whether all others have been emitted.
    pub(crate) fn emit_definitions(&mut self) -> Result<bool> {
        while self.definitions.len() > 1 && !self.batch.is_full() {
            self.emit_definition(Marker::Snapshot)?;
        }
        Ok(self.definitions.len() <= 1)
    }

    #[cold]
    pub(crate) fn emit_definition(&mut self, marker: Marker) -> Result<()> {
        match self.definitions.pop_front() {
            Some(change) => self
                .records
                .emit_schema_change(self.schemas, &change, marker, self.batch),
            None => Ok(()),
        }
    }
}

impl RowSink<TextRow> for Sink<'_> {
    #[inline]
    fn emit(&mut self, table: usize, row: &TextRow, marker: Marker) -> Result<()> {
        if !self.output.definitions.is_empty() {
            self.output.emit_definition(Marker::Snapshot)?;
        }
        let table = &self.tables[table];
        let Output { records, batch, .. } = &mut self.output;
        let source = records.row_source(&table.captured, marker)?;
        let emitter = &mut records.common.emitter;
        if emitter.emit_read(&table.captured.layout, table.convert(row), source, batch)? {
            batch.set_offset(self.offset.clone());
        }
        batch.add_bytes(row.byte_len());
        Ok(())
    }
}

impl Snapshot {
    /// Plans the reading of the tables and ranges that `progress` has not covered yet.
    pub(crate) async fn start(
        database: &mut Database,
        view: View,
        progress: &Progress,
        renames: &Renames,
        declared: &Declared,
        records: &Records,
        schemas: &Schemas,
    ) -> Result<Self> {
        let mut listed = plan::list(database, progress, renames).await?;
        listed.retain(|table| !records.is_withheld(&table.id, schemas));
        let source = records.source.schema();
        let options = schemas.options();
        let planned = plan::plan(database, &listed, progress, declared, source, options).await?;
        let (plans, mut tables): (Vec<_>, Vec<_>) = planned.into_iter().unzip();

        let parts = Parts::new(plans, progress);
        let estimates = listed
            .iter()
            .map(|table| u64::try_from(table.estimated_rows).unwrap_or_default());
        parts.report_start(&records.common.metrics, estimates.fold(0, u64::saturating_add));

        let View {
            mut connections,
            lock,
            created,
        } = view;
        for table in &mut tables {
            table.created = created.get(&table.live.id).copied();
        }
        for surplus in connections.split_off(parts.count().clamp(1, connections.len().max(1))) {
            surplus.close().await;
        }

        let is_resumed = *progress != Progress::default();
        tracing::info!(
            tables = tables.len(),
            connections = connections.len(),
            is_resumed,
            "starting the snapshot"
        );

        let settings = &database.settings.connection;
        let observer = Connection::open(settings).await?;
        let names: Vec<_> = tables.iter().map(|table| table.live.id.clone()).collect();
        let guard = match lock {
            Some(_) => None,
            None => Some(Guard::start(settings, &mut connections, &names).await?),
        };

        Ok(Self {
            guard,
            tables,
            readers: Readers::new(parts, connections, &database.settings.query_timeout),
            observer,
            lock,
        })
    }

    /// Adds the available rows to the batch, each with `offset`, and returns whether the snapshot is complete. If there are
    /// none, waits for some until `deadline`.
    pub(crate) async fn read(
        &mut self,
        mut output: Output<'_>,
        offset: &OffsetMap,
        deadline: Instant,
    ) -> Result<bool> {
        if !output.emit_definitions()? {
            return Ok(false);
        }
        if let Some(guard) = &self.guard
            && guard.is_blocking()?
        {
            return Err(ConnectorError::retriable(
                "the snapshot gave way to a statement that needs an exclusive lock, and will resume; if this repeats, \
                 suspend the jobs that alter, truncate or lock the captured tables",
            ));
        }

        let mut sink = Sink {
            guard: self.guard.as_ref(),
            output,
            tables: &mut self.tables,
            observer: &mut self.observer,
            offset: offset.to_shared(),
        };
        let is_complete = self.readers.read(&mut sink, deadline).await?;
        if is_complete {
            sink.output.emit_definition(Marker::Last)?;
        }
        Ok(is_complete)
    }

    pub(crate) fn tables(&self) -> Vec<TableId> {
        self.tables.iter().map(|table| table.live.id.clone()).collect()
    }

    pub(crate) fn progress(&self) -> Progress {
        self.readers
            .parts
            .progress(&|table, row| self.tables[table].key.as_ref()?.of(row))
    }

    pub(crate) fn report(&self, common: &mut CommonState) {
        self.readers.parts.report(&common.metrics, &mut common.notifier);
    }

    pub(crate) async fn close(self) {
        if let Some(lock) = self.lock {
            lock.release().await;
        }
        self.observer.close().await;
        for connection in self.readers.into_connections() {
            connection.close().await;
        }
        if let Some(guard) = self.guard {
            guard.close().await;
        }
    }
}

#[async_trait]
impl PartReader<Connection, TextRow> for Sink<'_> {
    fn batch(&self) -> &Batch {
        self.output.batch
    }

    /// Starts reading a range, after checking that the table is unchanged. The check is needed because the server
    /// reports DDL that has rebuilt the table since the transaction began, but not instant DDL.
    async fn begin(&mut self, connection: &mut Connection, table: usize, range: &Range) -> Result<()> {
        let table = &self.tables[table];
        let options = self.output.schemas.options();
        let id = &table.captured.table.id;
        let name = &table.captured.layout.name;
        let statement = table.statement(range)?;

        // Guard only InnoDB tables. With an engine such as MyISAM, a read blocks every write, so ordinary writes would
        // keep restarting the snapshot.
        let can_yield = table_property(self.observer, &table.live.id, "engine = 'InnoDB'").await? == 1;
        match (connection.query(&lock_definition(id)).await, self.guard) {
            (Ok(_), Some(guard)) if can_yield => guard.watch(id),
            (Err(error), _) if error.is_transient() || !(table.is_custom() || is_table_missing(&error)) => {
                return Err(unreadable(name, error));
            }
            _ => {}
        }

        let current = read_tables(connection, options, std::slice::from_ref(id)).await?;
        // Compare the creation time too. A copy that has been renamed to the table's name may have received most of its
        // rows after the transaction began.
        let created = table_property(self.observer, &table.live.id, CREATION_TIME).await?;
        if current.first() != Some(&table.live) || table.created != Some(created) {
            return Err(changed(name));
        }
        Ok(connection.start_query(&statement).await?)
    }

    #[inline]
    fn next_row(&mut self, connection: &mut Connection, table: usize) -> Result<Received<TextRow>> {
        let table = &mut self.tables[table];
        match connection.try_next_row() {
            Ok(Fetched::Row(row)) => {
                table.match_columns(connection.column_names());
                Ok(Received::Row(row))
            }
            Ok(Fetched::Pending) => Ok(Received::Nothing),
            Ok(Fetched::End) => {
                if let Some(guard) = self.guard {
                    guard.release(&table.captured.table.id);
                }
                Ok(Received::End)
            }
            Err(error) => Err(unreadable(&table.captured.layout.name, error)),
        }
    }

    async fn fill(connection: &mut Connection) -> Result<()> {
        Ok(connection.fill().await?)
    }

    async fn end(connection: &mut Connection) -> Result<()> {
        Ok(connection.query(RELEASE_TABLES).await.map(drop)?)
    }
}

pub(crate) fn changed(table: &str) -> ConnectorError {
    ConnectorError::retriable(format!(
        "the table {table} was altered, replaced or dropped during the snapshot; resuming with the current state"
    ))
}

#[cold]
fn unreadable(table: &str, error: Error) -> ConnectorError {
    if error.code() == Some(TABLE_DEFINITION_CHANGED) {
        return changed(table);
    }
    let cause = ConnectorError::from(error);
    ConnectorError::new(
        cause.kind(),
        format!("the snapshot failed to read the table {table}: {cause}"),
    )
}
