//! Reads the existing rows of tables over one or more connections that all see the same state of the database.
//!
//! A snapshot that resumes sees a newer state than the one it began with. The stream still starts at the original
//! position, so it repeats the changes in between, and the last record of each key is correct.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_all;
use tokio::time::{Instant, timeout_at};
use towpath_cdc::snapshot::{Parts, Progress, Range, RowSink};
use towpath_cdc::{Batch, Change, Marker, Metrics, Notifier};
use towpath_connect::{ConnectorError, OffsetMap, Result};
use towpath_postgres_wire::{Connection, Error, Fetched, Tuple, quote_literal};

use self::plan::TableRead;
pub(crate) use self::plan::row_filters;
use crate::database::{Database, UNDEFINED_TABLE, joined, quoted};
use crate::records::Records;
use crate::settings::Settings;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
/// The planner's penalty for a sort that it cannot avoid would trigger just-in-time compilation.
const NO_JIT: &str = "SET LOCAL jit = off";

pub(crate) struct Snapshot {
    settings: Arc<Settings>,
    tables: Vec<TableRead>,
    parts: Parts<Tuple>,
    readers: Vec<Reader>,
    /// How long the task has waited since a connection last delivered anything.
    silence: Duration,
}

struct Reader {
    connection: Connection,
    /// The part that the connection is reading.
    part: Option<usize>,
}

/// Where a snapshot's records go.
struct Output<'a> {
    tables: &'a mut [TableRead],
    records: &'a mut Records,
    batch: &'a mut Batch,
    /// The offset at the start of the batch, which is safe for each of its records.
    offset: &'a OffsetMap,
}

impl RowSink<Tuple> for Output<'_> {
    #[inline]
    fn emit(&mut self, table: usize, row: &Tuple, marker: Marker) -> Result<()> {
        let table = &self.tables[table];
        match table.convert(row) {
            Ok(converted) => {
                self.records
                    .emit(&table.captured, Change::Read(converted), marker, self.batch)?;
                self.batch.set_offset(self.offset.clone());
            }
            Err(error) => {
                self.records.tolerate(error, None)?;
                self.records.emitter.counts.erroneous_rows += 1;
            }
        }
        self.batch.add_bytes(row.byte_len());
        Ok(())
    }
}

impl Snapshot {
    /// `exported` names the snapshot of a new slot. Without it, the current state is read.
    pub(crate) async fn start(
        mut database: Database,
        exported: Option<&str>,
        progress: &Progress,
        records: &Records,
        metrics: &Metrics,
    ) -> Result<Self> {
        let settings = Arc::clone(&database.settings);
        let import = |name: &str| {
            format!(
                "{BEGIN}; SET TRANSACTION SNAPSHOT {}; {NO_JIT}",
                quote_literal(name)
            )
        };
        database
            .connection
            .query(&exported.map_or(format!("{BEGIN}; {NO_JIT}"), import))
            .await?;
        let tables = plan::initial_tables(&mut database, progress).await?;
        let timeout = settings.common.snapshot.lock_timeout.as_millis();
        let limit_lock_waits = format!("SET LOCAL lock_timeout = {timeout}");
        if settings.locks_tables && !tables.is_empty() {
            let names = joined(tables.iter().map(|table| quoted(&table.id)));
            let sql = format!("{limit_lock_waits}; LOCK TABLE {names} IN ACCESS SHARE MODE");
            database.connection.query(&sql).await?;
        }
        let planned = plan::plan(&mut database, &tables, progress, records.source.schema()).await?;
        let (plans, reads) = planned.into_iter().unzip();
        let parts = Parts::new(plans, progress);
        let estimates = tables
            .iter()
            .map(|table| u64::try_from(table.estimated_rows).unwrap_or_default());
        parts.report_start(metrics, estimates.fold(0, u64::saturating_add));
        let count = settings.common.snapshot.connections.min(parts.count());
        let mut connections = Vec::new();
        if count > 1 {
            // One connection can queue behind DDL that waits for another one. The server cannot detect that deadlock.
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
            settings,
            tables: reads,
            parts,
            readers: connections
                .into_iter()
                .map(|connection| Reader {
                    connection,
                    part: None,
                })
                .collect(),
            silence: Duration::ZERO,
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
        let mut output = Output {
            tables: &mut self.tables,
            records,
            batch,
            offset: &offset.to_shared(),
        };
        // Start with another connection each time, so that a fast one cannot starve the others.
        self.readers.rotate_left(1);
        loop {
            for reader in &mut self.readers {
                reader.drain(&mut self.parts, &mut output).await?;
            }
            if output.batch.is_full() {
                return Ok(false);
            }
            let busy = self.readers.iter_mut().filter(|reader| reader.part.is_some());
            let fills: Vec<_> = busy.map(|reader| Box::pin(reader.connection.fill())).collect();
            if fills.is_empty() {
                self.parts.release_ended(true, &mut output)?;
                return Ok(true);
            }
            let (began, filled) = (Instant::now(), select_all(fills).map(|(filled, ..)| filled));
            let filled = if output.batch.is_empty() {
                timeout_at(deadline, filled).await.ok()
            } else {
                filled.now_or_never()
            };
            let Some(filled) = filled else {
                self.silence += began.elapsed();
                return self.check_silence().map(|()| false);
            };
            filled?;
            self.silence = Duration::ZERO;
        }
    }

    fn check_silence(&self) -> Result<()> {
        let timeout = self.settings.query_timeout;
        if timeout.is_zero() || self.silence < timeout {
            return Ok(());
        }
        Err(ConnectorError::retriable(format!(
            "the server {} sent no rows within `database.query.timeout.ms` ({} ms); resuming the snapshot",
            self.settings.connection,
            timeout.as_millis()
        )))
    }

    pub(crate) fn progress(&self) -> Progress {
        self.parts
            .progress(&|table, row| self.tables[table].key.as_ref()?.of(row))
    }

    pub(crate) fn report(&self, metrics: &Metrics, notifier: &mut Notifier) {
        self.parts.report(metrics, notifier);
    }

    pub(crate) async fn close(self) {
        for reader in self.readers {
            reader.connection.close().await;
        }
    }
}

impl Reader {
    async fn begin(&mut self, table: &TableRead, range: &Range) -> Result<()> {
        let name = &table.captured.layout.name;
        if let Some(check) = table.rewrite_check() {
            let has_changed = match self.connection.query(&check).await {
                Ok(rows) => !rows.is_empty(),
                Err(error) if error.code() == Some(UNDEFINED_TABLE) => true,
                Err(error) => return Err(unreadable(name, error)),
            };
            if has_changed {
                return Err(ConnectorError::retriable(format!(
                    "the table {name} was rewritten, replaced or dropped during the snapshot; resuming with the current state"
                )));
            }
        }
        Ok(self.connection.start_query(&table.statement(range)).await?)
    }

    /// Emits the rows that have been received, and starts further parts, until the batch is full.
    async fn drain(&mut self, parts: &mut Parts<Tuple>, output: &mut Output<'_>) -> Result<()> {
        while !output.batch.is_full() {
            let Some(part) = self.part else {
                let Some((part, table, range)) = parts.start_next() else {
                    break;
                };
                self.begin(&output.tables[table], range).await?;
                self.part = Some(part);
                continue;
            };
            let table = &mut output.tables[parts.table_of(part)];
            match self
                .connection
                .try_next_row()
                .map_err(|error| unreadable(&table.captured.layout.name, error))?
            {
                Fetched::Row(row) => {
                    table.match_columns(self.connection.column_names());
                    parts.row(part, row, output)?;
                }
                Fetched::Pending => break,
                Fetched::End => {
                    self.part = None;
                    parts.end(part, output)?;
                }
            }
        }
        Ok(())
    }
}

fn unreadable(table: &str, error: Error) -> ConnectorError {
    let cause = ConnectorError::from(error);
    ConnectorError::new(
        cause.kind(),
        format!("the snapshot failed to read the table {table}"),
    )
    .with_source(cause)
}
