//! What `kcctl verify` needs from connectors: a source's current rows, and what a sink has stored. Both are optional.
//!
//! A reader runs concurrently with the connector's tasks, possibly on another worker, with its own connections. It must
//! not write to the external system or take locks that block writers. Any of its futures may be dropped, along with
//! the reader.

use std::sync::Arc;

use async_trait::async_trait;

use crate::data::Value;
use crate::error::Result;
use crate::offset::OffsetMap;
use crate::record::{ConnectRecord, SinkRecord};

/// A row's key columns as text, in a form that can be passed back to the reader that returned it.
pub type RowKey = Vec<String>;

/// A current row of a source table.
#[derive(Clone, Debug)]
pub struct SourceRow {
    /// The row's key.
    pub key: RowKey,
    /// The event that a snapshot would emit for the row, after the connector's column filters and masks.
    pub event: ConnectRecord,
}

/// Example events for one row of a table. They show where the pipelines send the row, and which fields depend on more
/// than the row's contents. For an empty table, the examples have invented values.
#[derive(Clone, Debug)]
pub struct SourceTable {
    /// The row as a snapshot event, and then as each kind of write that the connector emits. Their times, log positions
    /// and transactions all differ.
    pub writes: Vec<ConnectRecord>,
    /// What the connector emits when the row is deleted. Empty if it skips deletes.
    pub deletion: Vec<ConnectRecord>,
    /// Whether a column mask applies to a key column, so that keys must not be shown.
    pub has_masked_key: bool,
}

/// What a source would emit for deleting a row.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// The row's key.
    pub key: RowKey,
    /// The delete event and the tombstone, as far as the connector emits them.
    pub events: Vec<ConnectRecord>,
}

/// A reason why a table can appear to differ although it was copied as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The affected field of the table's events. `None` if whole rows are affected.
    pub column: Option<String>,
    /// The cause and the fix.
    pub reason: String,
}

/// Reads the tables that a source connector captures.
///
/// `scan`, `fetch` and `deletion` take only tables that were opened. `scan` and `fetch` fail if the table's definition
/// has changed since it was opened. After an error, the reader must still work for other tables.
#[async_trait]
pub trait RowReader: Send {
    /// Lists the captured tables, as the connector's messages name them. Omits the connector's own tables, such as the
    /// signal table.
    async fn tables(&mut self) -> Result<Vec<String>>;

    /// Lists the tables that the connector may capture although [`Self::tables`] cannot see them, each with the reason
    /// and the fix. Each entry names a table, or ends with `.*` if hidden tables are only a possibility. The arguments,
    /// Kafka's topics and the source's offset, can reveal that hidden tables exist.
    async fn hidden_tables(
        &mut self,
        _topics: &[String],
        _offset: Option<&OffsetMap>,
    ) -> Result<Vec<(String, String)>> {
        Ok(Vec::new())
    }

    /// Adopts what the connector has stored in its offset about the form of its events, such as the earlier name of a
    /// masked column. Returns whether the tables must be opened again.
    fn adopt_offset(&mut self, _offset: &OffsetMap) -> bool {
        false
    }

    /// Returns the placeholders that events carry in place of an unchanged value, other than Debezium's default ones.
    fn placeholders(&self) -> Vec<Value> {
        Vec::new()
    }

    /// Whether snapshots and changes format all text identically. Otherwise the formatting of JSON and timestamps is
    /// ignored.
    fn has_exact_text(&self) -> bool {
        false
    }

    /// Returns the reasons found so far why a table may appear to differ although it was copied as configured.
    fn doubts(&self, _table: &str) -> Vec<Doubt> {
        Vec::new()
    }

    /// Describes a table.
    ///
    /// # Errors
    /// If the table cannot be compared, for example because it has no unique key.
    async fn open(&mut self, table: &str) -> Result<SourceTable>;

    /// Returns the next rows, about 8 MB at most, or none at the end. Each table is scanned once, and one at a time.
    /// The scan must end even if rows keep being added, and must return exactly once each row that exists for the whole
    /// scan.
    async fn scan(&mut self, table: &str) -> Result<Vec<SourceRow>>;

    /// Returns the rows that have these keys now, in any order. With no keys, it only checks the definition.
    async fn fetch(&mut self, table: &str, keys: &[RowKey]) -> Result<Vec<SourceRow>>;

    /// Returns what the source would emit for deleting the row whose key columns have `values`, in order. Each value is
    /// text, or has the same form as in an event's key. Returns `None` if the values cannot be interpreted as a key.
    /// The caller checks that the events have the key that it wants.
    async fn deletion(&mut self, table: &str, values: &[Value]) -> Result<Option<Deletion>>;

    /// Waits, for a few seconds at most, until queries see the commits that the connector may already have emitted.
    async fn await_visibility(&mut self) -> Result<()>;

    /// The source partition under which the connector stores its offset.
    fn partition(&self) -> OffsetMap;

    /// Returns a log position that follows every commit that earlier queries saw. The offset of a running connector
    /// must reach it even if nothing more is written.
    async fn position(&mut self) -> Result<OffsetMap>;

    /// Returns why the committed offset has not reached `position`, such as "is taking a snapshot", or `None` if it has.
    ///
    /// # Errors
    /// If the offset is malformed.
    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>>;

    /// Closes the connections.
    async fn close(&mut self);
}

/// Asks a running source task to emit the current rows of some keys, in the order of its log.
#[derive(Clone, Debug)]
pub struct Repair {
    /// The table, as [`RowReader::tables`] names it.
    pub table: String,
    /// The keys, from the connector's [`RowReader`].
    pub keys: Vec<RowKey>,
    /// Whether to emit a [`Deletion`] for each key that has no row.
    pub deletes: bool,
}

/// A row or document of a sink's target.
#[derive(Clone, Debug)]
pub struct TargetRow {
    /// The key. Its text is the same whether it comes from a record or from the target.
    pub key: RowKey,
    /// The columns and their values. If the sink has stored a value correctly, the value from the record equals the
    /// value from the target. Numbers may differ in width and scale, and maps in order. A column that is absent counts
    /// as null. `None` means that the record leaves the stored value unchanged.
    pub cells: Vec<(Arc<str>, Option<Value>)>,
}

/// What a sink would do with a record. The `Arc<str>` in a variant is the name of the table or index.
#[derive(Clone, Debug)]
pub enum TargetChange {
    /// Inserts or replaces a row.
    Write(Arc<str>, TargetRow),
    /// Deletes a row, or marks it as deleted.
    Delete(Arc<str>, RowKey),
    /// Deletes all rows.
    Truncate(Arc<str>),
    /// Leaves the target unchanged.
    Nothing,
    /// Rejects the record, for this reason.
    Reject(String),
}

/// Reads what a sink connector has written.
///
/// `scan` and `fetch` take only targets that `changes` has returned. They omit rows that are marked as deleted, and treat
/// a target that does not exist as empty. After an error, the reader must still work for other targets.
#[async_trait]
pub trait TargetReader: Send {
    /// Called first if the source [has exact text](RowReader::has_exact_text). Text must then keep its formatting.
    fn compare_text_exactly(&mut self) {}

    /// Returns one change for each record, without applying it.
    ///
    /// # Errors
    /// If the target cannot be compared, for example because it has no unique key.
    async fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>>;

    /// Returns the columns that rows omit because their values cannot be compared, each with the reason.
    fn omitted_columns(&self, target: &str) -> Vec<(String, String)>;

    /// Describes each column and the key of a target, by name. Empty if the target does not exist or has no definition.
    fn definition(&self, _target: &str) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns the columns for which `changes` has rounded a value without the user's consent, each with the fix.
    fn rounded_columns(&self, _target: &str) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns the next rows, about 8 MB at most, or none at the end. Each target is scanned once, and one at a time.
    /// The scan must end even if rows keep being added, and must return exactly once each row that exists for the whole
    /// scan.
    async fn scan(&mut self, target: &str) -> Result<Vec<TargetRow>>;

    /// Returns the rows that have these keys now, in any order. It must see every write that the sink has committed.
    async fn fetch(&mut self, target: &str, keys: &[RowKey]) -> Result<Vec<TargetRow>>;

    /// Closes the connections.
    async fn close(&mut self);
}
