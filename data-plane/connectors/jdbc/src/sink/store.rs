//! The database-independent interface that the sink writes through, and the types that it passes.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_sql_client::error::DbError;
use towpath_sql_client::silence::SilenceTimeouts;
use towpath_sql_client::table::TableId;

use super::capacity::Check;
use super::cell::{Cell, EncodedKey};
use super::layout::Origin;
use super::reading::FieldType;
use super::source_types::limits::Limit;

/// A column as the catalog describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableColumn {
    pub(crate) name: String,
    /// The database's type name, without a length.
    pub(crate) sql_type: String,
    /// The type name with its length or precision. Only filled in if the database's `Store` needs it.
    pub(crate) declared: String,
    /// Whether the column's collation treats strings as equal only if their bytes are equal.
    pub(crate) compares_bytes: bool,
    pub(crate) is_nullable: bool,
    pub(crate) fallback: Fallback,
}

/// What a column holds when a statement does not write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    Null,
    /// A default that does not depend on other rows.
    Constant,
    /// The next value of a sequence, or the result of a function that may use one.
    Sequence,
    /// PostgreSQL's `GENERATED ALWAYS AS IDENTITY`: a sequence whose column can be inserted, but not updated.
    Identity,
    /// The database computes it, so it cannot be written.
    Generated,
}

/// How strongly a table's writes depend on each other, which limits how rows may be reordered or share a statement.
/// Each level includes the restrictions of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coupling {
    /// The catalog shows that a write affects nothing but its own row.
    Independent,
    /// The table has foreign keys or sequences, so the whole batch is written in record order.
    Ordered,
    /// A delete may cascade, so each delete is a statement of its own.
    Referenced,
    /// Triggers, rules or system versioning observe each statement, so each record gets its own statement.
    PerRecord,
    /// The storage engine has no transactions, so the optimistic pass, which relies on rollback, must be skipped.
    NoRollback,
}

/// A table as the catalog describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableFacts {
    /// The JDBC table type.
    pub(crate) kind: String,
    pub(crate) columns: Vec<TableColumn>,
    pub(crate) coupling: Coupling,
    /// Whether there is at most one unique index or exclusion constraint, so that rows with different keys cannot
    /// conflict.
    pub(crate) has_single_key: bool,
    /// Changes whenever the other fields do, and is cheaper to read. `None` if the store has none for this table.
    pub(crate) fingerprint: Option<Fingerprint>,
}

/// A text that only its store can interpret.
pub(crate) type Fingerprint = Box<str>;

impl TableFacts {
    /// Finds a column by its exact name, or else case-insensitively.
    pub(crate) fn column(&self, name: &str) -> Option<&TableColumn> {
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| {
            let name = name.to_lowercase();
            self.columns
                .iter()
                .find(|column| column.name.to_lowercase() == name)
        })
    }

    pub(crate) fn is_view(&self) -> bool {
        self.kind.ends_with("VIEW")
    }
}

pub(crate) type Descriptions = HashMap<TableId, TableFacts>;

/// A primary key, or a unique index that covers all rows.
#[derive(Clone, Debug)]
pub(crate) struct UniqueKey {
    pub(crate) name: String,
    pub(crate) is_primary: bool,
    /// Whether this is a primary key that is known to have a comment.
    pub(crate) has_comment: bool,
    /// In the order of the index.
    pub(crate) columns: Vec<String>,
}

impl UniqueKey {
    /// Merges consecutive entries that have the same name.
    pub(crate) fn merge(entries: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut keys: Vec<Self> = Vec::new();
        for entry in entries {
            match keys.last_mut() {
                Some(last) if last.name == entry.name => last.columns.extend(entry.columns),
                _ => keys.push(entry),
            }
        }
        keys
    }
}

/// A column that is written.
#[derive(Clone, Debug)]
pub(crate) struct TargetColumn {
    /// The name as spelled in the table.
    pub(crate) name: String,
    pub(crate) sql_type: String,
    pub(crate) declared: String,
    pub(crate) is_nullable: bool,
    pub(crate) field_type: FieldType,
    pub(crate) origin: Origin,
    /// Set if the column cannot store every value of the field.
    pub(crate) check: Option<Check>,
    /// Set if the column has its source's type, but the target's version of that type stores fewer values.
    pub(crate) limit: Option<Box<Limit>>,
}

/// A table, and the columns that rows of one schema fill.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) table: TableId,
    /// The task's zero-based ID for the table.
    pub(crate) number: usize,
    pub(crate) columns: Vec<TargetColumn>,
    /// Indexes of the key's columns.
    pub(crate) keys: Vec<usize>,
    /// Whether rows with different keys may be reordered. This requires that the sink compares keys exactly as the
    /// database does, and that rows do not affect each other.
    pub(crate) can_reorder: bool,
    pub(crate) coupling: Coupling,
    /// Columns that need a value, have no default and are not among the records' fields.
    pub(crate) unfilled: Vec<String>,
    /// Columns that a sequence fills, and that are narrower than a sequence can be.
    pub(crate) counters: Vec<String>,
    /// Whether the records are the rows of a source table, as whole or flattened change events. Their values must be
    /// stored as they are, whereas an application may rely on the database to parse text such as `007`.
    pub(crate) has_source_rows: bool,
}

impl Target {
    pub(crate) fn is_key(&self, index: usize) -> bool {
        self.keys.contains(&index)
    }

    /// The names of the key's columns, in the order of the key.
    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(|key| self.columns[*key].name.as_str())
    }

    /// Returns a copy without the given columns, which must not be key columns.
    pub(crate) fn without(&self, left_out: &[usize]) -> Self {
        let kept = (0..self.columns.len()).filter(|index| !left_out.contains(index));
        let moved = |key: &usize| key - left_out.iter().filter(|index| *index < key).count();
        Self {
            columns: kept.map(|index| self.columns[index].clone()).collect(),
            keys: self.keys.iter().map(moved).collect(),
            table: self.table.clone(),
            unfilled: self.unfilled.clone(),
            counters: self.counters.clone(),
            ..*self
        }
    }

    /// The indexes of the non-key columns.
    pub(crate) fn others(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|index| !self.is_key(*index))
    }
}

/// The kind of write statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Insert,
    Upsert,
    Update,
    /// Like `Update`, but the store reports a missing row, as `RowFault::MissingRow`.
    Patch,
    Delete,
    /// Deletes all rows, so it needs no values.
    Truncate,
}

/// Rows with the same target and action.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) target: Arc<Target>,
    pub(crate) action: Action,
    /// The cells of all rows, in row-major order.
    pub(crate) cells: Vec<Cell>,
    /// The index of each row's record in its batch.
    pub(crate) records: Vec<usize>,
    /// Whether the rows were deduplicated by key.
    pub(crate) is_reduced: bool,
}

impl Step {
    pub(crate) fn new(target: &Arc<Target>, action: Action) -> Self {
        Self {
            target: Arc::clone(target),
            action,
            cells: Vec::new(),
            records: Vec::new(),
            is_reduced: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Encodes a row's key as bytes that compare and sort like the key.
    pub(crate) fn key_of(&self, row: usize) -> EncodedKey {
        let mut id = EncodedKey::new();
        let cells = self.row(row);
        self.target
            .keys
            .iter()
            .for_each(|key| cells[*key].identify(&mut id));
        id
    }

    pub(crate) fn row(&self, index: usize) -> &[Cell] {
        let width = self.target.columns.len();
        self.cells
            .get(index * width..(index + 1) * width)
            .unwrap_or_default()
    }
}

/// Consecutive rows of a step.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) step: Arc<Step>,
    pub(crate) rows: Range<usize>,
}

impl Part {
    pub(crate) fn error(&self, error: DbError) -> WriteError {
        WriteError {
            table: Some(Box::new(self.step.target.table.clone())),
            error,
        }
    }
}

/// A failed statement of the sink.
#[derive(Debug)]
pub(crate) struct WriteError {
    /// The table being written, or `None` if it is unknown or the error is not specific to one.
    pub(crate) table: Option<Box<TableId>>,
    pub(crate) error: DbError,
}

impl From<DbError> for WriteError {
    fn from(error: DbError) -> Self {
        Self { table: None, error }
    }
}

/// Savepoint statements that are sent with the next request, which saves their round trips. They stay in the queue until
/// they are sent, so a write that fails before it sends anything does not lose them.
#[derive(Debug, Default)]
pub(crate) struct Queued(Vec<&'static str>);

impl Queued {
    pub(crate) fn push(&mut self, statements: &[&'static str]) {
        self.0.extend(statements);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn sql(&self) -> String {
        self.0.join(";")
    }

    /// Empties the queue. The caller has to send the result.
    pub(crate) fn take(&mut self) -> String {
        std::mem::take(self).sql()
    }

    /// Sends the statements in a request of their own.
    pub(crate) async fn flush(&mut self, store: &mut (impl Store + ?Sized)) -> Result<(), DbError> {
        if self.0.is_empty() {
            return Ok(());
        }
        store.run(&self.take()).await
    }
}

/// The rows that failed in [`Store::probe`]. They only determine where a part is split.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// In ascending order.
    pub(crate) rows: Vec<usize>,
    /// Whether the probe ended at the last suspect, so that the later rows are untested.
    pub(crate) is_partial: bool,
}

/// A database connection for the sink. Discard it after an error whose `DbError::remedy` is `Reconnect`.
#[async_trait]
pub(crate) trait Store: Send {
    /// Describes a table. Returns `None` if it does not exist.
    async fn describe(&mut self, table: &TableId) -> Result<Option<TableFacts>, DbError>;

    /// Describes tables in fewer round trips than [`Self::describe`] needs. Except in PostgreSQL, an omitted table may
    /// still exist.
    async fn describe_many(&mut self, _tables: &[&TableId]) -> Result<Descriptions, DbError> {
        Ok(Descriptions::new())
    }

    /// Returns the current [`TableFacts::fingerprint`] of each table, in one round trip.
    async fn fingerprints(&mut self, tables: &[&TableId]) -> Result<Vec<Option<Fingerprint>>, DbError> {
        Ok(vec![None; tables.len()])
    }

    /// Lists the keys of each table, in one round trip. Returns `None` if the store does not read keys.
    async fn unique_keys_many(
        &mut self,
        _tables: &[&TableId],
    ) -> Result<Option<Vec<Vec<UniqueKey>>>, DbError> {
        Ok(None)
    }

    /// Lists a table's keys. Returns `None` if the store does not read them.
    async fn unique_keys(&mut self, table: &TableId) -> Result<Option<Vec<UniqueKey>>, DbError> {
        Ok(self
            .unique_keys_many(&[table])
            .await?
            .and_then(|mut keys| keys.pop()))
    }

    fn silence_timeouts(&self) -> &SilenceTimeouts {
        &SilenceTimeouts::None
    }

    /// Ends the writing sessions whose client has stopped in the middle of a request, if no timeout of the server does.
    /// Returns their number.
    async fn end_stalled_writers(&mut self) -> Result<usize, DbError> {
        Ok(0)
    }

    /// Runs a statement that returns no rows.
    async fn run(&mut self, sql: &str) -> Result<(), DbError>;

    /// Runs a query and returns its numeric and text values as strings.
    async fn read(&mut self, sql: &str) -> Result<Vec<Vec<String>>, DbError>;

    /// Writes the parts in order, and stops at the first error: `DbError::Row` if a row caused it. The caller then has to
    /// roll back, since earlier rows may have been written.
    async fn write(&mut self, parts: &[Part]) -> Result<(), WriteError>;

    /// Like [`Self::write`], after the queued statements.
    async fn write_after(&mut self, queued: &mut Queued, part: &Part) -> Result<(), WriteError> {
        queued.flush(self).await?;
        self.write(std::slice::from_ref(part)).await
    }

    /// Finds the rows that are likely to be rejected, by a trial write after the queued statements. Queues the rollback
    /// of the trial. A store without round trips does not need this.
    async fn probe(&mut self, _queued: &mut Queued, _part: &Part) -> Result<Suspects, DbError> {
        Ok(Suspects::default())
    }

    /// Finds the column that caused the rejection of the part's only row, for errors that do not name one.
    async fn find_rejected_column(
        &mut self,
        _queued: &mut Queued,
        _part: &Part,
    ) -> Result<Option<String>, DbError> {
        Ok(None)
    }

    async fn close(self: Box<Self>);
}
