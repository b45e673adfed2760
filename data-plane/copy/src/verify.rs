//! What `kcctl verify` needs from the two ends of an ordered copy.
//!
//! A reader has its own connection, and writes nothing. Any of its futures may be dropped, and the reader with it.

use std::any::Any;
use std::collections::BTreeMap;

use async_trait::async_trait;
use towpath_connect::copy::{CopyExtension, CopyReader};
use towpath_connect::{ConfigMap, ConnectorError, Result};

use crate::messages::{Departure, Folding, Problem, Table, Transaction};
use crate::record::Cursor;
use crate::sink::{CopyState, Status, Stored, TableCopy};
use crate::translation::Translator;

/// The reader that a connector's [`CopyExtension`] returns.
pub enum Reader {
    Source(Box<dyn SourceReader>),
    Target(Box<dyn TargetReader>),
}

impl CopyReader for Reader {}

impl Reader {
    /// Connects a connector's reader. Returns `None` unless the connector is one end of an ordered copy.
    ///
    /// # Errors
    /// If the configuration is invalid, or the database is unavailable.
    pub async fn open(connector: &dyn CopyExtension, config: &ConfigMap) -> Result<Option<Self>> {
        let Some(reader) = connector.reader(config).await? else {
            return Ok(None);
        };

        let reader: Box<dyn Any> = reader;
        Ok(reader.downcast().ok().map(|reader| *reader))
    }

    pub fn into_source(self) -> Option<Box<dyn SourceReader>> {
        match self {
            Self::Source(reader) => Some(reader),
            Self::Target(_) => None,
        }
    }

    pub fn into_target(self) -> Option<Box<dyn TargetReader>> {
        match self {
            Self::Source(_) => None,
            Self::Target(reader) => Some(reader),
        }
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Source(_) => "Reader::Source",
            Self::Target(_) => "Reader::Target",
        })
    }
}

/// Receives rows one at a time, because a single one can be very large.
pub trait RowConsumer: Send {
    /// Receives one row's values, in the stream's text format. `None` is null.
    fn take(&mut self, cells: &[Option<&[u8]>]);
}

/// Empties the cells that a [`RowConsumer`] has received, so that the next row can reuse their allocation.
#[inline]
pub fn recycle(mut cells: Vec<Option<&[u8]>>) -> Vec<Option<&'static [u8]>> {
    cells.clear();
    // This reuses the allocation, because the standard library collects in place.
    cells.into_iter().map(|_| None).collect()
}

/// Returns PostgreSQL statements that fetch `rows` rows from a cursor. The server collects all rows of a `FETCH` before
/// it sends any, so several small ones let it work while the reader hashes the earlier rows.
pub fn fetch_statements(cursor: &str, rows: usize) -> String {
    const ROWS_PER_FETCH: usize = 512;
    let counts = (0..rows)
        .step_by(ROWS_PER_FETCH)
        .map(|fetched| ROWS_PER_FETCH.min(rows - fetched));
    let statements: Vec<_> = counts
        .map(|count| format!("FETCH {count} FROM {cursor}"))
        .collect();
    statements.join("; ")
}

/// Reads tables within one snapshot of a database.
#[async_trait]
pub trait SnapshotReader: Send {
    /// Begins to read the columns that `table` lists. Releases the previous table first, even if reading that table failed.
    async fn open(&mut self, table: &Table) -> Result<()>;

    /// Passes the open table's next rows to `consumer`, and returns the row count. A count below `limit` ends the table.
    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize>;

    /// Whether another session is waiting for the snapshot or its locks.
    async fn is_blocking(&mut self) -> Result<bool>;

    /// Ends the snapshot.
    async fn end(&mut self) -> Result<()>;

    async fn close(&mut self);
}

#[async_trait]
pub trait SourceReader: SnapshotReader {
    /// The topic of the stream.
    fn topic(&self) -> String;

    /// Lists the copied tables as they are now. Called between snapshots.
    async fn tables(&mut self) -> Result<Vec<SourceTable>>;

    /// Opens a snapshot that sees every transaction that has been streamed.
    async fn begin(&mut self) -> Result<SourceSnapshot>;

    /// Whether [`Self::tables`] returns the same table and column IDs as the stream. If not, verification matches by name,
    /// and [`SnapshotReader::open`] must not rely on IDs.
    fn has_stream_ids(&self) -> bool {
        true
    }

    /// Returns the later transactions that the scans may have seen, if the snapshot was inexact.
    /// Called after [`SnapshotReader::end`].
    async fn uncertainty(&mut self) -> Result<Option<Uncertainty>> {
        Ok(None)
    }
}

#[async_trait]
pub trait TargetReader: SnapshotReader {
    /// Opens a snapshot, reads the sink's stored state in it, and decodes that with [`SinkState::from_stored`].
    async fn begin(&mut self) -> Result<Option<SinkState>>;

    /// Compares each definition with the target's table of the same name.
    /// Returns the results by table ID, omitting missing tables.
    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>>;

    /// Returns the translator from the source's definitions to this target's. Called after [`Self::begin`].
    fn translator(&self) -> Translator;

    /// Whether the target has real snapshots.
    /// If not, a scan must still see all writes before [`Self::begin`], and no row twice.
    fn has_snapshots(&self) -> bool {
        true
    }

    /// The IDs of the tables whose rows a table's documents embed, as of the last [`Self::begin`].
    fn embedded_tables(&self, _table: u64) -> Vec<u64> {
        Vec::new()
    }

    /// Begins to compare a table's embedded rows with the target's tables, in all documents or in those with these IDs.
    async fn open_embedded(&mut self, _table: u64, _documents: Option<&[String]>) -> Result<()> {
        Ok(())
    }

    /// Checks the next documents, and returns their count. A count of 0 ends the table.
    async fn check_embedded(&mut self, _outdated: &mut Vec<OutdatedDocument>) -> Result<usize> {
        Ok(0)
    }
}

/// A document whose embedded rows differ from the target's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedDocument {
    pub id: String,
    /// The document's version, which changes with each write.
    pub version: i64,
    /// The values of the row's key.
    pub key: Vec<Vec<u8>>,
    /// The fields that differ.
    pub fields: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SourceTable {
    /// The table's definition, without `generation`, `refresh` and `withheld`, which only the source task knows.
    pub definition: Table,
    /// Identifies the table's physical storage.
    /// It changes with operations that bypass snapshots, such as a rewrite or truncation.
    pub storage: String,
}

pub struct SourceSnapshot {
    /// A log position at or after every commit in the snapshot.
    /// `Commit.catalog_position` must reach it even if the source is idle.
    pub position: u64,
    /// Whether the snapshot sees a transaction.
    pub sees: Box<dyn Fn(&Transaction) -> bool + Send>,
    /// The tables for which the snapshot may lack already streamed commits. Each value gives the user a reason and a fix.
    pub doubts: BTreeMap<u64, String>,
}

impl std::fmt::Debug for SourceSnapshot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "SourceSnapshot({})", self.position)
    }
}

/// A predicate on a table ID and a transaction.
pub type TransactionFilter = Box<dyn Fn(u64, &Transaction) -> bool + Send>;

/// The transactions outside the snapshot that a scan may still have seen. Their changes must contain complete new rows.
pub struct Uncertainty {
    /// A log position at or after all of these transactions. It replaces [`SourceSnapshot::position`].
    pub position: u64,
    pub may_see: TransactionFilter,
}

impl std::fmt::Debug for Uncertainty {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Uncertainty({})", self.position)
    }
}

/// How far a sink has applied the stream.
#[derive(Clone, Debug, Default)]
pub struct SinkState {
    /// The offset of the next record.
    pub offset: i64,
    pub cursor: Cursor,
    pub log: u64,
    pub position: u64,
    pub tables: BTreeMap<u64, SinkTable>,
    /// The source's engine.
    pub engine: String,
    pub foldings: Vec<Folding>,
}

impl SinkState {
    /// Returns `None` while the sink waits for a run's list of tables.
    ///
    /// # Errors
    /// If the state is damaged, or the sink ignores the stream.
    pub fn from_stored(stored: &Stored) -> Result<Option<Self>> {
        let CopyState {
            stream,
            tables,
            foldings,
        } = stored.decode()?;
        if stream.refused_origin.is_some() {
            return Err(ConnectorError::config(
                "the target is the copy of another source database; see the sink's verdict",
            ));
        }

        let is_following = stream.has_catalog && !stream.wants_start;
        Ok(is_following.then(|| Self {
            offset: stream.offset,
            cursor: Cursor {
                run: stream.run,
                sequence: stream.sequence,
                wants_start: false,
            },
            log: stream.log,
            position: stream.position,
            tables: tables.iter().filter_map(sink_table).collect(),
            engine: stream.engine,
            foldings,
        }))
    }
}

/// A table that the sink copies, or has yet to drop.
#[derive(Clone, Debug)]
pub struct SinkTable {
    /// The source's definition.
    pub definition: Table,
    /// Whether a load, a drop or the drain of a journal is outstanding. The rows then do not match [`SinkState::position`].
    pub is_loading: bool,
    /// Why the table is parked.
    pub problem: Option<Problem>,
}

/// A table as the target's own catalog has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetTable {
    /// Identifies the table's physical storage, like [`SourceTable::storage`].
    pub storage: String,
    /// The columns that do not match the definition, by name.
    pub mismatches: BTreeMap<String, ColumnMismatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnMismatch {
    Missing,
    /// The column's definition differs. The string says how, such as "has the type text only in the target".
    Changed(String),
    /// The column exists only in the target. The string is the statement that drops it.
    Extra(String),
    /// A generated column that exists only in the target.
    Tolerated,
}

fn sink_table(copy: &TableCopy) -> Option<(u64, SinkTable)> {
    let id = copy
        .progress
        .id
        .filter(|_| copy.progress.departure() != Departure::Released)?;
    let definition = copy.source()?;
    let table = SinkTable {
        definition: Table {
            id,
            ..definition.clone()
        },
        is_loading: copy.status() != Status::Live,
        problem: copy.problem().cloned(),
    };
    Some((id, table))
}
