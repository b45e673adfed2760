//! The SQLite session. The library is blocking, so operations run one at a time on the blocking thread pool.

mod decode;
mod files;
mod metadata;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use rusqlite::Connection as Db;
use rusqlite::functions::FunctionFlags;
use rusqlite::types::Value as RawValue;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use towpath_java_time::moment::Moment;
use towpath_sql_client::connection::{Connection, Isolation};
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use crate::engines::sqlite::{BUSY_TIMEOUT, Precision, finish, while_opening, while_running};
use crate::source::rows::RowSink;
use crate::source::session::{ColumnFacts, FoundTable, Session};
use crate::source::settings::Selection;
use crate::source::statement::{Bind, MOMENT_FUNCTION, Statement};
use crate::source::temporal::Temporal;
use decode::SqliteRow;
use files::{File, FileOptions, Progress, lock};

/// A read-only session on a SQLite database file.
pub(crate) struct SqliteSession {
    file: Arc<File>,
    /// The state of the blocking work, used to cancel it. The std mutex is never held across an await.
    progress: Arc<Mutex<Progress>>,
    work: JoinSet<()>,
    precision: Precision,
    display_url: String,
}

impl SqliteSession {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let path = PathBuf::from(connection.url.name.clone().unwrap_or_default());
        let busy_timeout = connection.properties.millis("busy_timeout");
        let mut session = Self {
            file: File::shared(FileOptions {
                identity: files::identity(&path),
                path,
                busy_timeout: busy_timeout.unwrap_or(BUSY_TIMEOUT),
                reads_uncommitted: connection.isolation == Isolation::ReadUncommitted,
            }),
            progress: Arc::default(),
            work: JoinSet::new(),
            precision: Precision::from_properties(&connection.properties),
            display_url: connection.url.to_string(),
        };
        session.run(|_| ()).await?;
        Ok(session)
    }

    /// Runs `work` with a connection on the blocking thread pool.
    async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Db) -> T + Send + 'static,
    ) -> Result<T, DbError> {
        let file = Arc::clone(&self.file);
        let progress = Arc::clone(&self.progress);
        let threads = &mut self.work;
        let result = self.file.in_turn(|| {
            let (answer, answered) = oneshot::channel();
            threads.spawn_blocking(move || {
                // The send fails only if the session is being closed.
                answer.send(file.lend(&progress, work)).ok();
            });
            answered
        });

        let result = result.await;
        while self.work.try_join_next().is_some() {}
        match result {
            Ok(Ok(Some(done))) => Ok(done),
            Ok(Ok(None)) => Err(DbError::Stopped),
            Ok(Err(error)) => Err(while_opening(error, &self.display_url)),
            Err(error) => Err(DbError::lost(&self.display_url, error)),
        }
    }

    async fn query<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Db) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, DbError> {
        let result = self.run(work).await?;
        let result = result.map_err(|error| while_running(error, &self.display_url));
        self.forget_broken(&result);
        result
    }

    /// Discards the idle connections after a connection error, since a new connection may work.
    fn forget_broken<T>(&mut self, result: &Result<T, DbError>) {
        if matches!(result, Err(DbError::Lost { .. })) {
            let file = Arc::clone(&self.file);
            self.work.spawn_blocking(move || file.forget());
        }
    }
}

/// Registers the SQL function that statements use to compare times. It parses values exactly as offsets are parsed from
/// rows.
fn define_moments(db: &Db, temporal: Temporal, precision: Precision) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    db.create_scalar_function(MOMENT_FUNCTION, 1, flags, move |context| {
        let moment = decode::moment(context.get_raw(0), &temporal, precision);
        match moment {
            Ok(moment) => Ok(moment.map(Moment::micros)),
            Err(problem) => {
                let message = format!("the timestamp column {problem}");
                Err(rusqlite::Error::UserFunctionError(message.into()))
            }
        }
    })
}

fn read_rows(
    db: &Db,
    statement: &Statement,
    sink: &mut RowSink,
    precision: Precision,
    display_url: &str,
) -> Result<(), DbError> {
    let failed = |error| while_running(error, display_url);
    define_moments(db, *sink.temporal(), precision).map_err(failed)?;
    let mut prepared = db.prepare(&statement.sql).map_err(failed)?;
    // Reject a statement without result columns, because `VACUUM INTO` could create a file anywhere, such as in a
    // plugin folder.
    if prepared.column_count() == 0 {
        return Err(DbError::Setting(
            "`query` has no result columns; use a statement that returns rows, such as SELECT".to_owned(),
        ));
    }

    let binds = statement.binds.iter().map(|bind| match bind {
        Bind::Integer(number) => RawValue::Integer(*number),
        Bind::Moment(moment) => RawValue::Integer(moment.micros()),
        Bind::End(moment) => {
            let zone = sink.temporal().zone;
            RawValue::Integer(zone.moment(zone.wall_end(*moment)).min(*moment).micros())
        }
    });
    let mut rows = prepared
        .query(rusqlite::params_from_iter(binds))
        .map_err(failed)?;

    let mut has_begun = false;
    while let Some(row) = rows.next().map_err(failed)? {
        if !has_begun {
            sink.begin(&metadata::columns(row))?;
            has_begun = true;
        }
        if let Some(batch) = sink.push(&mut SqliteRow::new(row, precision))? {
            sink.deliver_blocking(batch)?;
        }
    }

    match sink.finish() {
        Some(batch) => sink.deliver_blocking(batch),
        None => Ok(()),
    }
}

#[async_trait]
impl Session for SqliteSession {
    async fn check(&mut self) -> Result<(), DbError> {
        let options = self.file.options();
        if files::identity(&options.path) == options.identity {
            return Ok(());
        }
        Err(DbError::lost(
            &self.display_url,
            "the file was moved, deleted or replaced",
        ))
    }

    async fn tables(&mut self, _selection: &Selection) -> Result<Vec<FoundTable>, DbError> {
        self.query(metadata::tables).await
    }

    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError> {
        let name = table.name.clone();
        self.query(move |db| metadata::table_columns(db, &name)).await
    }

    /// Returns the start of the current second. `CURRENT_TIMESTAMP` has no fraction, so later rows may still get this
    /// second's timestamp.
    async fn now(&mut self, _: &Temporal, _: &Statement, _: &[String]) -> Result<Moment, DbError> {
        let sql = "SELECT CAST(strftime('%s', 'now') AS INTEGER)";
        let seconds = self
            .query(move |db| db.query_row(sql, [], |row| row.get(0)))
            .await?;
        Ok(Moment::new(seconds, 0))
    }

    async fn integer(&mut self, sql: &str) -> Result<Option<i64>, DbError> {
        let sql = format!("SELECT CAST(({sql}) AS INTEGER)");
        self.query(move |db| db.query_row(&sql, [], |row| row.get(0)))
            .await
    }

    async fn prepare(&mut self, sql: &str) -> Result<(), DbError> {
        let sql = sql.to_owned();
        self.query(move |db| db.prepare(&sql).map(drop)).await
    }

    async fn read(&mut self, statement: Statement, mut sink: RowSink) -> (RowSink, Result<(), DbError>) {
        let precision = self.precision;
        let display_url = self.display_url.clone();
        let spare = sink.empty_copy();
        let read = self.run(move |db| {
            let result = read_rows(db, &statement, &mut sink, precision, &display_url);
            (sink, result)
        });
        match read.await {
            Ok((sink, result)) => {
                self.forget_broken(&result);
                (sink, result)
            }
            // The thread panicked and took the `RowSink` with it, so return the spare one.
            Err(error) => (spare, Err(error)),
        }
    }

    async fn close(mut self: Box<Self>) {
        if let Progress::Busy(handle) = std::mem::replace(&mut *lock(&self.progress), Progress::Closed) {
            handle.interrupt();
        }
        // Drop the file on a blocking thread, because dropping the last reference closes it, which may block on a WAL
        // checkpoint.
        let file = self.file;
        self.work.spawn_blocking(move || drop(file));
        finish(self.work, &self.display_url).await;
    }
}
