//! What the verification's reader needs from each database: column types that give a record's value and the stored
//! value the same canonical form, and a connection that reads them.

use async_trait::async_trait;
use towpath_connect::Value;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, RowError};
use towpath_sql_client::table::TableId;

use super::values::Rounding;
use crate::sink::cell::Cell;
use crate::sink::settings::SinkSettings;
use crate::sink::store::{Part, Store, TargetColumn, UniqueKey};

/// The memory that a cell of a `TargetRow` takes, besides its text or bytes.
const CELL_BYTES: usize = 64;

/// The role of a column, where its type alone does not show how to compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A part of the key. Its canonical values have a text that [`ColumnType::literal`] accepts.
    Key,
    /// JSON, even if the column is text. A source may format it differently in its snapshots and in its log.
    Json,
    Plain,
}

pub(crate) trait ColumnType: Clone + Send + Sync + 'static {
    /// Returns the canonical form of what the column would store for a cell that is not null. Returns `None` to leave
    /// that to [`TargetSession::cast`].
    fn convert(&self, cell: &Cell, rounding: Rounding) -> Option<Value>;

    /// Returns the expression that selects a value of this type.
    fn select(&self, expression: String) -> String {
        expression
    }

    /// Returns a literal for the text of a key, which compares with the column as its index does. Returns `None` if no
    /// row can have the key.
    fn literal(&self, key: &str) -> Option<String>;
}

/// A connection that only reads. Discard it after an error, except for a `DbError::Row` from `cast`.
#[async_trait]
pub(crate) trait TargetSession: Send + Sized + 'static {
    const DATABASE: Database;

    type Type: ColumnType;

    async fn open(settings: &SinkSettings) -> Result<Self, DbError>;

    fn store(&mut self) -> &mut dyn Store;

    async fn unique_keys(&mut self, table: &TableId) -> Result<Vec<UniqueKey>, DbError> {
        Ok(self.store().unique_keys(table).await?.unwrap_or_default())
    }

    /// # Errors
    /// Says why the column's values cannot be compared.
    fn column_type(&self, column: &TargetColumn, role: Role) -> Result<Self::Type, String>;

    /// Lets the database convert these columns of the rows as it would for a write. Fails with `DbError::Row` if it cannot
    /// convert a value.
    async fn cast(
        &mut self,
        _part: &Part,
        _columns: &[(usize, Self::Type)],
        _rounding: Rounding,
    ) -> Result<Vec<Vec<Value>>, DbError> {
        let problem = "its form is not one that the verification can convert";
        Err(DbError::Row(RowError::new(None, problem)))
    }

    /// Runs a query whose columns have these types, and adds its rows to the page until that is full.
    async fn read(&mut self, sql: String, types: &[Self::Type], page: Page) -> Result<Page, DbError>;

    async fn close(self);
}

/// Rows of canonical values, up to a size.
#[derive(Debug)]
pub(crate) struct Page {
    pub(super) rows: Vec<Vec<Value>>,
    pub(super) bytes: usize,
    max_bytes: usize,
    /// The index of a column with a value that has no canonical form.
    pub(super) unreadable: Option<usize>,
}

impl Page {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            rows: Vec::new(),
            bytes: 0,
            max_bytes,
            unreadable: None,
        }
    }

    /// Adds a row, unless the page is full. `None` stands for a value that has no canonical form.
    pub(crate) fn push(&mut self, values: impl ExactSizeIterator<Item = Option<Value>>) {
        if self.bytes >= self.max_bytes {
            return;
        }
        let mut row = Vec::with_capacity(values.len());
        for value in values {
            let length = match &value {
                Some(Value::String(text)) => text.len(),
                Some(Value::Bytes(bytes)) => bytes.len(),
                Some(_) => 0,
                None => {
                    self.unreadable = Some(row.len());
                    0
                }
            };
            self.bytes += CELL_BYTES + length;
            row.push(value.unwrap_or_default());
        }
        self.rows.push(row);
    }
}
