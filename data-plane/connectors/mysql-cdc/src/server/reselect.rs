//! Reads the generated columns that some MariaDB releases omit from updates, from the table's current rows.
//!
//! A value can be newer than its change. A copy still converges, because the change that wrote the value follows in the
//! binlog.

pub(crate) mod compute;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_types::TextCodec;
use towpath_mysql_wire::{Cell, Error, Image, LogPosition, LoggedColumn, Rows, TextRow};

use super::barrier::{Barrier, visible_position};
use super::codes::{LOCK_WAIT_TIMEOUT, is_table_missing};
use super::database::Database;
use super::position::compare;
use super::sql::quoted;

/// How long one event may hold up the stream, waiting for its commit or for a locked table.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);
/// A connection is replaced after this time without a query, because the server may have closed it.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
const UNKNOWN_COLUMN: u16 = 1054;

/// Owns the connection for the queries.
pub(crate) struct Reselector {
    pub(crate) database: Database,
    used_at: Instant,
    /// A position up to which queries are known to see all commits.
    visible: LogPosition,
}

/// The columns to read for the updates of one rows event.
pub(crate) struct Lookup<'a> {
    pub(crate) table: &'a TableId,
    /// The index of each column, and the expression that selects it.
    pub(crate) columns: Vec<(usize, String)>,
    pub(crate) key: Vec<KeyColumn<'a>>,
}

pub(crate) struct KeyColumn<'a> {
    pub(crate) index: usize,
    pub(crate) name: &'a str,
    pub(crate) codec: TextCodec,
}

/// What queries must see before the rows of an event are read.
#[derive(Clone, Copy)]
pub(crate) enum Commit<'a> {
    /// The transaction that reaches this file and position.
    At(&'a str, u64),
    /// An XA transaction, which is logged before it commits.
    Xa,
}

/// The values for the rows of one event.
#[derive(Default)]
pub(crate) struct Reselected {
    pub(crate) columns: Vec<usize>,
    /// `None` for a row that no longer exists.
    pub(crate) rows: Vec<Option<TextRow>>,
    /// The values for the old images. Empty unless they were [computed](compute).
    old_rows: Vec<Option<TextRow>>,
}

/// The values for one row image.
#[derive(Clone, Copy, Default)]
pub(crate) struct Current<'a> {
    columns: &'a [usize],
    row: Option<&'a TextRow>,
}

/// Why the values of an event cannot be read.
pub(crate) enum ReselectError {
    NoKey,
    Redefined,
    Uncommitted,
    Locked,
    Rejected(Error),
}

impl fmt::Display for ReselectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoKey => f.write_str("the table has no unique key that can be searched"),
            Self::Redefined => f.write_str("the table or a column has since been renamed or dropped"),
            Self::Uncommitted => {
                f.write_str("the change is not committed yet, or an XA transaction stays prepared")
            }
            Self::Locked => f.write_str("another session has locked the table"),
            Self::Rejected(error) => write!(f, "the query failed: {error}"),
        }
    }
}

impl Reselector {
    /// Returns the reselector in `slot`, unless it has been idle. `open` is awaited only for a new one.
    pub(crate) async fn reuse_or_open(
        slot: &mut Option<Self>,
        open: impl Future<Output = Result<Database>>,
    ) -> Result<&mut Self> {
        if let Some(idle) = slot.take_if(|reselector| reselector.used_at.elapsed() > IDLE_LIMIT) {
            idle.close().await;
        }

        let mut reselector = match slot.take() {
            Some(reselector) => reselector,
            None => Self::new(open.await?).await?,
        };
        reselector.used_at = Instant::now();
        Ok(slot.insert(reselector))
    }

    async fn new(mut database: Database) -> Result<Self> {
        // Do not wait for locks, because every statement of a batch would wait in turn.
        let session = "SET autocommit = 1, lock_wait_timeout = 0";
        let isolation = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
        database.connection.query(session).await?;
        database.connection.query(isolation).await?;

        Ok(Self {
            database,
            used_at: Instant::now(),
            visible: LogPosition {
                file: String::new(),
                position: 0,
                gtids: None,
            },
        })
    }

    /// Reads the values for all updates of an event, in one batch.
    pub(crate) async fn select(
        &mut self,
        lookup: &Lookup<'_>,
        rows: &Rows,
        commit: Commit<'_>,
    ) -> Result<Result<Reselected, ReselectError>> {
        let Some(statements) = lookup.statements(rows.clone()) else {
            return Ok(Err(ReselectError::NoKey));
        };
        let deadline = Instant::now() + WAIT_LIMIT;
        if !self.await_commit(commit, deadline).await? {
            return Ok(Err(ReselectError::Uncommitted));
        }

        let results = match self.query(&statements, deadline).await? {
            Ok(results) => results,
            Err(error) => return Ok(Err(error)),
        };
        if results.iter().any(|rows| rows.len() > 1) {
            return Ok(Err(ReselectError::NoKey));
        }

        Ok(Ok(Reselected {
            columns: lookup.columns.iter().map(|(index, _)| *index).collect(),
            rows: results.into_iter().map(|mut rows| rows.pop()).collect(),
            old_rows: Vec::new(),
        }))
    }

    /// Like [`Self::query_unlocked`], but separates the errors of the connection from those of the table.
    async fn query(
        &mut self,
        statements: &[String],
        deadline: Instant,
    ) -> Result<Result<Vec<Vec<TextRow>>, ReselectError>> {
        Ok(match self.query_unlocked(statements, deadline).await {
            Ok(results) => Ok(results),
            Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => Err(ReselectError::Locked),
            Err(error) if is_table_missing(&error) || error.code() == Some(UNKNOWN_COLUMN) => {
                Err(ReselectError::Redefined)
            }
            Err(error) if error.is_transient() || error.code().is_none() => return Err(error.into()),
            Err(error) => Err(ReselectError::Rejected(error)),
        })
    }

    /// Returns whether queries see the commit by `deadline`. The server sends a transaction before it becomes visible,
    /// and a query in between would get the old rows.
    async fn await_commit(&mut self, commit: Commit<'_>, deadline: Instant) -> Result<bool> {
        let Commit::At(file, position) = commit else {
            let mut barrier = Barrier::at_log_end(&mut self.database).await?;
            return barrier.wait(&mut self.database.connection, deadline).await;
        };

        let mut pause = None;
        while compare(file, position, &self.visible).is_gt() {
            if let Some(pause) = pause.replace(PAUSE) {
                if Instant::now() >= deadline {
                    return Ok(false);
                }
                sleep(pause).await;
            }
            (self.visible.file, self.visible.position) =
                visible_position(&mut self.database.connection).await?;
        }
        Ok(true)
    }

    /// Runs the statements, and repeats them until `deadline` while their table is locked.
    async fn query_unlocked(
        &mut self,
        statements: &[String],
        deadline: Instant,
    ) -> Result<Vec<Vec<TextRow>>, Error> {
        loop {
            let results = self.database.connection.query_all(statements).await;
            let outcome: Result<_, Error> = results.and_then(|results| results.into_iter().collect());
            match outcome {
                Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) && Instant::now() < deadline => {
                    sleep(PAUSE * 10).await;
                }
                outcome => return outcome,
            }
        }
    }

    pub(crate) async fn close(self) {
        self.database.connection.close().await;
    }
}

impl Lookup<'_> {
    /// Builds one query for each update. Returns `None` if a row cannot be found by its key.
    fn statements(&self, mut rows: Rows) -> Option<Vec<String>> {
        if self.key.is_empty() {
            return None;
        }
        let columns: Vec<_> = self.columns.iter().map(|(_, sql)| sql.as_str()).collect();
        let select = format!("SELECT {} FROM {}", columns.join(", "), quoted(self.table));

        // The caller has checked the table map, and reports a malformed image when it converts the rows.
        rows.assume_whole_seconds();
        let mut statements = Vec::new();
        while let (Ok(Some(old)), Ok(Some(new))) = (rows.next_image(), rows.next_image()) {
            let logged = &rows.table().columns;
            let conditions = self.key.iter().map(|column| column.condition(logged, &old, &new));
            let conditions: Vec<_> = conditions.collect::<Option<_>>()?;
            // A second row shows that the key is not unique.
            statements.push(format!("{select} WHERE {} LIMIT 2", conditions.join(" AND ")));
        }
        Some(statements)
    }
}

impl KeyColumn<'_> {
    /// The condition for the column's value after an update.
    fn condition(&self, logged: &[LoggedColumn], old: &Image, new: &Image) -> Option<String> {
        let name = quote_identifier(self.name);
        let cell = match new.cells().nth(self.index)? {
            Cell::Absent => old.cells().nth(self.index)?,
            cell => cell,
        };

        match cell {
            Cell::Value(value) => {
                let literal = self.codec.logged_literal(logged[self.index], value)?;
                Some(format!("{name} = {literal}"))
            }
            Cell::Null => Some(format!("{name} IS NULL")),
            Cell::Absent | Cell::JsonDiff(_) => None,
        }
    }
}

impl Reselected {
    /// Stands for values that were not read.
    pub(crate) fn nulls(columns: Vec<usize>) -> Self {
        Self {
            columns,
            ..Self::default()
        }
    }

    /// The computed values for the old image of the event's row with this index. Covers no column if there are none.
    #[inline]
    pub(crate) fn computed_before(&self, index: usize) -> Current<'_> {
        self.old_rows
            .get(index)
            .map_or_else(Current::default, |row| Current {
                columns: &self.columns,
                row: row.as_ref(),
            })
    }

    /// The values for the new image of the event's row with this index.
    #[inline]
    pub(crate) fn after(&self, index: usize) -> Current<'_> {
        Current {
            columns: &self.columns,
            row: self.rows.get(index).and_then(Option::as_ref),
        }
    }

    /// The values for an old image, which are all null.
    #[inline]
    pub(crate) fn before(&self) -> Current<'_> {
        Current {
            columns: &self.columns,
            row: None,
        }
    }
}

impl<'a> Current<'a> {
    pub(crate) fn covers(self, column: usize) -> bool {
        self.columns.contains(&column)
    }

    /// The text of a covered column. It is null if the row no longer exists, in which case a later change deletes the
    /// row or gives it another key.
    pub(crate) fn cell(self, column: usize) -> Option<&'a [u8]> {
        let position = self.columns.iter().position(|covered| *covered == column)?;
        self.row?.cells().nth(position)?
    }

    /// The owner of the cells.
    pub(crate) fn buffer(self) -> Bytes {
        self.row.map(|row| row.buffer().clone()).unwrap_or_default()
    }
}
