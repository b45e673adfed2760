//! Writes to a SQLite file with one prepared statement, row by row, which is fastest for SQLite. The library is
//! blocking, so the connection moves to the blocking thread pool for each operation.

pub(crate) mod verify;

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use rusqlite::types::Value as RawValue;
use rusqlite::{Connection as Db, ErrorCode, OpenFlags, ffi};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use crate::engines::sqlite::{BUSY_TIMEOUT, finish, while_opening, while_running};
use crate::sink::cell::Cell;
use crate::sink::row_faults::RowFault;
use crate::sink::sqlite_dates::DateClass;
use crate::sink::store::{
    Action, Coupling, Fallback, Part, Store, TableColumn, TableFacts, Target, WriteError,
};
use crate::sink::{sqlite_pragmas, text};

const DESCRIBE: &str = "SELECT c.name, upper(c.type), \
     (SELECT upper(type) FROM sqlite_master WHERE lower(name) = lower(?1) AND type IN ('table', 'view')), c.hidden > 1, \
     c.dflt_value IS NOT NULL, NOT c.`notnull` \
     FROM pragma_table_xinfo(?1) c WHERE c.hidden <> 1 ORDER BY c.cid";

pub(crate) struct SqliteStore {
    /// The connection. `None` while a blocking thread uses it, or after that thread has panicked.
    db: Option<Db>,
    work: JoinSet<()>,
    dates: DateClass,
    display_url: String,
}

impl SqliteStore {
    /// Opens the file, creating it if necessary, as the Java driver does.
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let pragmas = sqlite_pragmas::statements(&connection.properties);
        Self::open_with(connection, OpenFlags::SQLITE_OPEN_CREATE, pragmas).await
    }

    /// Opens the file for reading and writing, with the additional `flags`.
    async fn open_with(
        connection: &Connection,
        flags: OpenFlags,
        pragmas: Vec<String>,
    ) -> Result<Self, DbError> {
        let path = PathBuf::from(connection.url.name.clone().unwrap_or_default());
        let busy_timeout = connection
            .properties
            .millis("busy_timeout")
            .unwrap_or(BUSY_TIMEOUT);
        let display_url = connection.url.to_string();

        let mut work = JoinSet::new();
        let (answer, opened) = oneshot::channel();
        work.spawn_blocking(move || {
            answer.send(open(&path, flags, busy_timeout, &pragmas)).ok();
        });
        let opened = opened.await.map_err(|error| DbError::lost(&display_url, error))?;
        let db = opened.map_err(|error| while_opening(error, &display_url))?;

        Ok(Self {
            db: Some(db),
            work,
            dates: DateClass::from_properties(&connection.properties),
            display_url,
        })
    }

    async fn on_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Db) -> T + Send + 'static,
    ) -> Result<T, DbError> {
        let db = self.db.take();
        let db = db.ok_or_else(|| DbError::lost(&self.display_url, "it was closed"))?;
        let (answer, answered) = oneshot::channel();
        self.work.spawn_blocking(move || {
            let done = work(&db);
            // Ignore a send error, which happens only if the task is stopping.
            answer.send((db, done)).ok();
        });
        let (db, done) = answered
            .await
            .map_err(|error| DbError::lost(&self.display_url, error))?;
        while self.work.try_join_next().is_some() {}
        self.db = Some(db);
        Ok(done)
    }

    async fn query<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Db) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, DbError> {
        let done = self.on_thread(work).await?;
        done.map_err(|error| while_writing(error, None, &self.display_url))
    }
}

fn open(
    path: &std::path::Path,
    flags: OpenFlags,
    busy_timeout: Duration,
    pragmas: &[String],
) -> rusqlite::Result<Db> {
    let flags = flags | OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Db::open_with_flags(path, flags)?;
    db.busy_timeout(busy_timeout)?;
    db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
    for pragma in pragmas {
        db.prepare(pragma)?.query([])?.next()?;
    }
    Ok(db)
}

/// Classifies a write error. SQLite's messages are safe to show: they name columns and constraints, but no values.
fn while_writing(error: rusqlite::Error, action: Option<Action>, display_url: &str) -> DbError {
    if action == Some(Action::Patch) && matches!(error, rusqlite::Error::QueryReturnedNoRows) {
        return RowFault::MissingRow.error(action, None, None);
    }

    let code = error.sqlite_error_code();
    if !matches!(
        code,
        Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig)
    ) {
        return while_running(error, display_url);
    }

    let message = error.to_string();
    let cause = error.sqlite_error().map(|error| error.extended_code.get());
    let column = message.rsplit_once('.').map(|(_, column)| column);
    let column = column.filter(|_| cause == Some(ffi::SQLITE_CONSTRAINT_NOTNULL));
    let is_delete = matches!(action, Some(Action::Delete | Action::Truncate));

    let fault = match cause {
        Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_UNIQUE) => RowFault::Duplicate,
        Some(ffi::SQLITE_CONSTRAINT_NOTNULL) => RowFault::Null,
        Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) if is_delete => RowFault::HasChildren,
        Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => RowFault::MissingParent,
        Some(ffi::SQLITE_CONSTRAINT_CHECK) => RowFault::Check,
        Some(ffi::SQLITE_CONSTRAINT_TRIGGER) => RowFault::Trigger,
        _ => RowFault::Value,
    };
    fault.error(action, column, Some(&message))
}

#[async_trait]
impl Store for SqliteStore {
    async fn describe(&mut self, table: &TableId) -> Result<Option<TableFacts>, DbError> {
        let name = table.name.clone();
        self.query(move |db| {
            let mut statement = db.prepare(DESCRIBE)?;
            let mut kind = None;
            let rows = statement.query_map([&name], |row| {
                kind = row.get::<_, Option<String>>(2)?;
                Ok(TableColumn {
                    name: row.get(0)?,
                    sql_type: row.get(1)?,
                    declared: String::new(),
                    compares_bytes: false,
                    is_nullable: row.get(5)?,
                    fallback: match (row.get(3)?, row.get(4)?) {
                        (true, _) => Fallback::Generated,
                        (false, true) => Fallback::Constant,
                        (false, false) => Fallback::Null,
                    },
                })
            })?;

            let columns: Vec<TableColumn> = rows.collect::<rusqlite::Result<_>>()?;
            let kind = kind.unwrap_or_else(|| "TABLE".to_owned());
            Ok((!columns.is_empty()).then_some(TableFacts {
                fingerprint: None,
                kind,
                columns,
                // `PerRecord` is always safe and is also fastest for SQLite, so the table is not inspected.
                coupling: Coupling::PerRecord,
                has_single_key: false,
            }))
        })
        .await
    }

    async fn run(&mut self, sql: &str) -> Result<(), DbError> {
        let sql = sql.to_owned();
        self.query(move |db| db.execute_batch(&sql)).await
    }

    async fn read(&mut self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
        let sql = sql.to_owned();
        self.query(move |db| {
            let mut statement = db.prepare(&sql)?;
            let width = statement.column_count();
            let rows = statement.query_map([], |row| {
                let cell = |index| match row.get(index)? {
                    RawValue::Integer(number) => Ok(number.to_string()),
                    RawValue::Text(text) => Ok(text),
                    _ => Ok(String::new()),
                };
                (0..width).map(cell).collect()
            })?;
            rows.collect()
        })
        .await
    }

    async fn write(&mut self, parts: &[Part]) -> Result<(), WriteError> {
        let owned = parts.to_vec();
        let dates = self.dates;
        let written = self.on_thread(move |db| {
            let mut numbered = owned.iter().enumerate();
            numbered.try_for_each(|(index, part)| write_part(db, part, dates).map_err(|error| (index, error)))
        });
        let written = written.await?;

        written.map_err(|(index, error)| {
            let is_rolled_back = self.db.as_ref().is_some_and(Db::is_autocommit);
            parts[index].error(match while_writing(error, Some(parts[index].step.action), &self.display_url) {
                DbError::Row(error) if is_rolled_back => DbError::Setting(format!(
                    "a trigger or constraint rolled back the whole batch, so the record cannot be skipped; change its \
                     `ROLLBACK` to `ABORT` ({error})"
                )),
                other => other,
            })
        })
    }

    async fn close(mut self: Box<Self>) {
        if let Some(db) = self.db.take() {
            // Close on a blocking thread, because closing the last connection checkpoints the WAL, which blocks.
            self.work.spawn_blocking(move || drop(db));
        }
        finish(self.work, &self.display_url).await;
    }
}

fn write_part(db: &Db, part: &Part, dates: DateClass) -> rusqlite::Result<()> {
    let target = &part.step.target;
    if part.step.action == Action::Patch {
        find_rows(db, part, dates)?;
        if target.others().next().is_none() {
            return Ok(());
        }
    }

    let (sql, order) = statement(target, part.step.action);
    let mut statement = db.prepare_cached(&sql)?;
    for row in part.rows.clone() {
        let cells = part.step.row(row);
        let cells = order.iter().map(|index| wired(&cells[*index], dates));
        statement.execute(rusqlite::params_from_iter(cells))?;
    }
    Ok(())
}

/// Fails with `QueryReturnedNoRows` if the table lacks one of the rows. An update's own count omits those of a view.
fn find_rows(db: &Db, part: &Part, dates: DateClass) -> rusqlite::Result<()> {
    let target = &part.step.target;
    let table = target.table.quoted(Database::Sqlite);
    let comparisons: Vec<String> = target
        .key_names()
        .map(|name| format!("{}=?", Database::Sqlite.quoted(name)))
        .collect();
    let mut query = db.prepare_cached(&format!(
        "SELECT 1 FROM {table} WHERE {}",
        comparisons.join(" AND ")
    ))?;

    for row in part.rows.clone() {
        let key = target
            .keys
            .iter()
            .map(|index| wired(&part.step.row(row)[*index], dates));
        query.query_row(rusqlite::params_from_iter(key), |_| Ok(()))?;
    }
    Ok(())
}

/// Returns the statement for one row, and the column indexes in placeholder order.
fn statement(target: &Target, action: Action) -> (String, Vec<usize>) {
    let table = target.table.quoted(Database::Sqlite);
    let name = |index: &usize| Database::Sqlite.quoted(&target.columns[*index].name);
    let equal = |index: &usize| format!("{}=?", name(index));
    let list = |indexes: &[usize], part: &dyn Fn(&usize) -> String, between: &str| {
        indexes.iter().map(part).collect::<Vec<_>>().join(between)
    };

    let all: Vec<usize> = (0..target.columns.len()).collect();
    let others: Vec<usize> = target.others().collect();
    let keys = &target.keys;

    match action {
        Action::Insert | Action::Upsert => {
            let names = list(&all, &name, ",");
            let places = vec!["?"; all.len()].join(",");
            let insert = format!("INSERT INTO {table} ({names}) VALUES ({places})");
            let sql = match (action, others.is_empty()) {
                (Action::Insert, _) => insert,
                (_, true) => format!("{insert} ON CONFLICT ({}) DO NOTHING", list(keys, &name, ",")),
                (_, false) => format!(
                    "{insert} ON CONFLICT ({}) DO UPDATE SET {}",
                    list(keys, &name, ","),
                    list(&others, &|index| format!("{0}=excluded.{0}", name(index)), ",")
                ),
            };
            (sql, all)
        }
        Action::Update | Action::Patch => (
            format!(
                "UPDATE {table} SET {} WHERE {}",
                list(&others, &equal, ","),
                list(keys, &equal, " AND ")
            ),
            [&others[..], keys].concat(),
        ),
        Action::Delete => (
            format!("DELETE FROM {table} WHERE {}", list(keys, &equal, " AND ")),
            keys.clone(),
        ),
        Action::Truncate => (format!("DELETE FROM {table}"), Vec::new()),
    }
}

fn wired(cell: &Cell, dates: DateClass) -> RawValue {
    match cell {
        Cell::Null => RawValue::Null,
        Cell::Boolean(value) => RawValue::Integer(i64::from(*value)),
        Cell::Integer(number) => RawValue::Integer(*number),
        Cell::Float32(number) => RawValue::Real(f64::from(*number)),
        Cell::Float64(number) => RawValue::Real(*number),
        Cell::Text(text) => RawValue::Text(text.to_string()),
        Cell::Bytes(bytes) => RawValue::Blob(bytes.to_vec()),
        Cell::Date(_) | Cell::Time(_) | Cell::Moment(..) => dates.value(cell).unwrap_or(RawValue::Null),
        // The column's type affinity converts the text to a number if that is lossless.
        Cell::Decimal(_) | Cell::Array(_) => text::format_cell(cell).map_or(RawValue::Null, RawValue::Text),
    }
}
