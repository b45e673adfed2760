//! What `kcctl verify` needs from the two ends of an ordered copy. A connector's `copy_reader` returns a boxed
//! `Box<dyn SourceReader>` or `Box<dyn TargetReader>`.
//!
//! A reader has its own connection, and writes nothing. Any of its futures may be dropped, and the reader with it.

use std::collections::BTreeMap;

use async_trait::async_trait;
use towpath_connect::{ConnectorError, Result};

use crate::messages::{Departure, Folding, Problem, Table, Transaction};
use crate::record::Cursor;
use crate::sink::{CopyState, Status, Stored, TableCopy};
use crate::translation::Translator;

/// Receives rows one at a time, because a single one can be very large.
pub trait RowConsumer: Send {
    /// Takes the values as the stream spells them. `None` is null.
    fn take(&mut self, cells: &[Option<&[u8]>]);
}

/// Reads tables within one snapshot of a database.
#[async_trait]
pub trait SnapshotReader: Send {
    /// Begins to read these columns of a table, and releases the previous table, also after an error in it.
    async fn open(&mut self, table: &Table) -> Result<()>;

    /// Passes the next rows of the open table to `consumer`. Returns their number, which is below `limit` at the end.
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

    /// Whether [`Self::tables`] knows the stream's IDs. If not, tables and columns are matched by name, and
    /// [`SnapshotReader::open`] gets other IDs than the reader has listed.
    fn has_stream_ids(&self) -> bool {
        true
    }

    /// Called after [`SnapshotReader::end`]. Returns `None` if the scans saw exactly the snapshot.
    async fn uncertainty(&mut self) -> Result<Option<Uncertainty>> {
        Ok(None)
    }
}

#[async_trait]
pub trait TargetReader: SnapshotReader {
    /// Opens a snapshot, and returns [`SinkState::from_stored`] of the state in it.
    async fn begin(&mut self) -> Result<Option<SinkState>>;

    /// Compares each definition with the snapshot's table of that name. Returns those that exist, by ID.
    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>>;

    /// Gives the definitions for [`Self::inspect`] and [`SnapshotReader::open`]. Called after [`Self::begin`].
    fn translator(&self) -> Translator;

    /// If `false`, a scan sees at least the writes of the state from [`Self::begin`], and each row at most once.
    fn has_snapshots(&self) -> bool {
        true
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct SourceTable {
    /// Without `generation`, `refresh` and `withheld`, which only the task knows.
    pub definition: Table,
    /// Changes whenever rows appear or vanish regardless of snapshots, as in a rewrite or a truncation.
    pub storage: String,
}

pub struct SourceSnapshot {
    /// Follows every commit that the snapshot sees. `Commit.catalog_position` reaches it even if nothing is written.
    pub position: u64,
    /// Whether the snapshot sees a transaction.
    pub sees: Box<dyn Fn(&Transaction) -> bool + Send>,
    /// The tables that may have streamed commits which the snapshot does not see, each with the reason and the fix.
    pub doubts: BTreeMap<u64, String>,
}

impl std::fmt::Debug for SourceSnapshot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "SourceSnapshot({})", self.position)
    }
}

/// Decides about a table's ID and a transaction.
pub type TransactionFilter = Box<dyn Fn(u64, &Transaction) -> bool + Send>;

/// The transactions that scans may have seen although [`SourceSnapshot::sees`] denies it. Their new rows must be complete.
pub struct Uncertainty {
    /// Follows them all, and replaces [`SourceSnapshot::position`].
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
    /// Whether a load or a drop is outstanding.
    pub is_loading: bool,
    /// Why the table is parked.
    pub problem: Option<Problem>,
}

/// A table as the target's own catalog has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetTable {
    /// As in [`SourceTable`].
    pub storage: String,
    /// The columns that do not match the definition, by name.
    pub mismatches: BTreeMap<String, ColumnMismatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnMismatch {
    Missing,
    /// Completes a sentence about the column, such as "has the type text only in the target".
    Changed(String),
    /// The source has no such column. Has the statement that drops it.
    Extra(String),
    /// The source has no such column, but it is generated from the others.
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
