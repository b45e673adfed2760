//! The PostgreSQL session. Rows are streamed over the binary protocol, with backpressure.
//!
//! No server-side state is kept between transactions, because a pooler such as PgBouncer may run each one on a
//! different connection. Statements are therefore unnamed and specify their parameter types.

mod ahead;
mod arrays;
mod decode;
mod errors;
mod login;
mod metadata;
mod numeric;
pub(crate) mod options;
mod shape;
pub(crate) mod write;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use postgres_openssl::MakeTlsConnector;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, NoTls, Row, SimpleQueryMessage};
use towpath_connect::error::Chain;
use towpath_database::postgres::options::connect_timeout;
use towpath_java_time::moment::Moment;

use crate::error::DbError;
use crate::fence::{Ahead, Upcoming};
use crate::keys::choices::Isolation;
use crate::rows::RowSink;
use crate::rows::temporal::Temporal;
use crate::session::{ColumnFacts, FoundTable, Session};
use crate::settings::{Connection, Selection};
use crate::statement::Statement;
use crate::table::TableId;
use crate::watchdog::Watchdog;
use decode::PgRow;
use shape::{Described, Origin, Shape};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A query that returns the `SET LOCAL` statements to disable server and role timeouts. A read lasts until the task has
/// consumed all of its rows, so those timeouts must not abort it. Timeouts set in the URL are kept.
const LIFT_LIMITS: &str = "SELECT string_agg(format('SET LOCAL %I = 0', name), '; ') FROM pg_catalog.pg_settings \
     WHERE name IN ('statement_timeout', 'transaction_timeout') AND setting <> '0' AND source <> 'client'";

pub(crate) struct PostgresSession {
    client: Client,
    /// The TLS connector, or `None` if TLS is disabled.
    tls: Option<MakeTlsConnector>,
    /// The background task that performs the connection's I/O.
    driver: JoinSet<()>,
    /// The hosts and database name, for error messages.
    display_url: String,
    watchdog: Arc<Watchdog>,
    /// The SQL that disables timeouts during a read; `None` if there are no timeouts.
    lift_limits: Option<String>,
    /// Whether a read is unfinished, so that the connection may still have rows in flight.
    is_reading: bool,
}

impl PostgresSession {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let mut driver = JoinSet::new();
        let (client, server) = Box::pin(login::open(connection, &mut driver)).await?;
        let mut session = Self {
            client,
            tls: server.tls.clone(),
            driver,
            display_url: connection.url.to_string(),
            watchdog: Watchdog::new(
                server,
                connect_timeout(&connection.properties),
                options::socket_timeout(connection),
            ),
            lift_limits: None,
            is_reading: false,
        };
        session.prepare_session(connection.isolation).await?;
        session.lift_limits = match session.rows(LIFT_LIMITS, &[]).await {
            Ok(rows) => rows.first().and_then(|row| row.get(0)),
            // A server that is only wire-compatible with PostgreSQL may not support this query.
            Err(DbError::Statement(_)) => None,
            Err(error) => return Err(error),
        };
        Ok(session)
    }

    async fn prepare_session(&self, isolation: Isolation) -> Result<(), DbError> {
        let Some(level) = isolation.sql() else {
            return Ok(());
        };
        let set = format!("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {level}");
        self.run(&set).await
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The statements that disable the server's timeouts for one transaction. Empty if it has none.
    pub(crate) fn lift_limits(&self) -> &str {
        self.lift_limits.as_deref().unwrap_or_default()
    }

    /// Runs statements, and returns their rows as texts. A null becomes an empty text.
    pub(crate) async fn texts(&self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
        let messages = self.with_socket_timeout(self.client.simple_query(sql)).await?;
        let messages = messages.map_err(|error| self.running(error))?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => {
                let cells = (0..row.len()).map(|index| row.get(index).unwrap_or_default().to_owned());
                Some(cells.collect())
            }
            _ => None,
        });
        Ok(rows.collect())
    }

    pub(crate) fn running(&self, error: tokio_postgres::Error) -> DbError {
        errors::while_running(error, &self.display_url)
    }

    async fn rows(&self, sql: &str, binds: &[(&(dyn ToSql + Sync), Type)]) -> Result<Vec<Row>, DbError> {
        let rows = self
            .with_socket_timeout(self.client.query_typed(sql, binds))
            .await?;
        rows.map_err(|error| self.running(error))
    }

    /// Awaits a server response, unless the socket timeout expires or the server stops responding.
    pub(crate) async fn with_socket_timeout<T>(&self, answer: impl Future<Output = T>) -> Result<T, DbError> {
        let answer = self.watchdog.wait(answer).await;
        answer.map_err(|error| DbError::lost(&self.display_url, error))
    }

    async fn stream(&mut self, statement: &Statement, sink: &mut RowSink) -> Result<(), DbError> {
        let shape = match &statement.table {
            Some(table) => self.shape_of_table(table).await?,
            None => self.shape_of_query(&statement.sql).await?,
        };
        sink.begin(&shape.columns)?;
        let moments = shape.moment_type(sink.timestamps())?;
        let binds = decode::bound(&statement.binds, &moments, sink.temporal());
        let sql = shape.statement(&statement.sql);
        if let Some(lift) = &self.lift_limits {
            self.run(&format!("BEGIN; {lift}")).await?;
        }
        let rows = self
            .with_socket_timeout(self.client.query_typed_raw(&sql, binds))
            .await?;
        let mut rows = std::pin::pin!(rows.map_err(|error| self.running(error))?);
        while let Some(row) = self.with_socket_timeout(rows.next()).await? {
            let row = row.map_err(|error| self.running(error))?;
            if let Some(batch) = sink.push(&mut PgRow::new(&row, &shape.kinds))? {
                sink.deliver(batch).await?;
            }
        }
        if self.lift_limits.is_some() {
            self.run("COMMIT").await?;
        }
        match sink.finish() {
            Some(batch) => sink.deliver(batch).await,
            None => Ok(()),
        }
    }

    async fn shape_of_table(&self, table: &str) -> Result<Shape, DbError> {
        let rows = self.rows(shape::OF_TABLE, &[(&table, Type::TEXT)]).await?;
        let described: Result<_, _> = rows.iter().map(Described::from_row).collect();
        Ok(Shape::new(described.map_err(|error| self.running(error))?))
    }

    /// Prepares the query to learn its columns. That takes several round trips, so it runs in a transaction to keep a
    /// pooler from switching connections.
    async fn shape_of_query(&self, sql: &str) -> Result<Shape, DbError> {
        self.run("BEGIN").await?;
        let shape = self.shape_of_prepared(sql).await;
        let end = if shape.is_ok() { "COMMIT" } else { "ROLLBACK" };
        let ended = self.run(end).await;
        let shape = shape?;
        ended.map(|()| shape)
    }

    async fn shape_of_prepared(&self, sql: &str) -> Result<Shape, DbError> {
        let prepared = self.with_socket_timeout(self.client.prepare(sql)).await?;
        let prepared = prepared.map_err(|error| self.running(error))?;
        let mut tables: Vec<u32> = prepared
            .columns()
            .iter()
            .filter_map(tokio_postgres::Column::table_oid)
            .collect();
        tables.sort_unstable();
        tables.dedup();
        let rows = match tables[..] {
            [] => Vec::new(),
            _ => self.rows(shape::ORIGINS, &[(&tables, Type::OID_ARRAY)]).await?,
        };
        let origins: Result<Vec<Origin>, _> = rows.iter().map(Origin::from_row).collect();
        let origins = origins.map_err(|error| self.running(error))?;
        let columns = prepared.columns().iter();
        let described = columns.map(|column| Described::from_prepared(column, &origins));
        Ok(Shape::new(described.collect()))
    }

    async fn run(&self, sql: &str) -> Result<(), DbError> {
        let result = self.with_socket_timeout(self.client.batch_execute(sql)).await?;
        result.map_err(|error| self.running(error))
    }
}

/// Cancels the running query. A busy server would not notice that the client has disconnected.
async fn cancel(client: &Client, tls: Option<MakeTlsConnector>, display_url: &str) {
    let token = client.cancel_token();
    let asked = async {
        match tls {
            None => token.cancel_query(NoTls).await,
            Some(tls) => token.cancel_query(tls).await,
        }
    };
    match timeout(CLOSE_TIMEOUT, asked).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::debug!(database = %display_url, error = %Chain(&error), "a read was not cancelled");
        }
        Err(_) => tracing::debug!(database = %display_url, "cancelling a read took too long"),
    }
}

#[async_trait]
impl Session for PostgresSession {
    async fn check(&mut self) -> Result<(), DbError> {
        let result = self.with_socket_timeout(self.client.simple_query("")).await?;
        result
            .map(drop)
            .map_err(|error| DbError::lost(&self.display_url, error))
    }

    async fn tables(&mut self, selection: &Selection) -> Result<Vec<FoundTable>, DbError> {
        let pattern = selection.schema_pattern.as_deref().unwrap_or("%");
        let rows = self.rows(metadata::TABLES, &[(&pattern, Type::TEXT)]).await?;
        Ok(rows.iter().filter_map(metadata::found_table).collect())
    }

    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError> {
        let schema = table.container.as_deref();
        let binds: [(&(dyn ToSql + Sync), Type); 2] = [(&schema, Type::TEXT), (&table.name, Type::TEXT)];
        let rows = self.rows(metadata::COLUMNS, &binds).await?;
        Ok(rows.iter().filter_map(metadata::column_facts).collect())
    }

    async fn now(&mut self, _: &Temporal, _: &Statement, _: &[String]) -> Result<Moment, DbError> {
        let rows = self.rows("SELECT CURRENT_TIMESTAMP", &[]).await?;
        let now = rows.first().and_then(decode::clock);
        now.ok_or_else(|| DbError::Statement("CURRENT_TIMESTAMP is not a timestamp".into()))
    }

    async fn ahead(&mut self, upcoming: &Upcoming) -> Result<Ahead, DbError> {
        self.is_reading = true;
        let result = ahead::ahead(self, upcoming).await;
        self.is_reading = result.is_err();
        result
    }

    async fn prepare(&mut self, sql: &str) -> Result<(), DbError> {
        self.shape_of_query(sql).await.map(drop)
    }

    async fn read(&mut self, statement: Statement, mut sink: RowSink) -> (RowSink, Result<(), DbError>) {
        self.is_reading = true;
        let result = self.stream(&statement, &mut sink).await;
        if let (Err(DbError::Busy(_)), Some(_)) = (&result, &self.lift_limits) {
            // If the rollback fails too, the next read detects the broken connection.
            self.run("ROLLBACK").await.ok();
        }
        self.is_reading = result.is_err();
        (sink, result)
    }

    async fn close(self: Box<Self>) {
        let Self {
            client,
            tls,
            mut driver,
            display_url,
            is_reading,
            watchdog,
            ..
        } = *self;
        if watchdog.is_lost() {
            return watchdog.abandon((client, driver));
        }
        if is_reading {
            cancel(&client, tls, &display_url).await;
            // Abort the I/O task, which would otherwise drain the remaining rows before closing.
            driver.abort_all();
        }
        drop(client);
        let ended = async { while driver.join_next().await.is_some() {} };
        if timeout(CLOSE_TIMEOUT, ended).await.is_err() {
            tracing::debug!(database = %display_url, "closing a connection took too long");
        }
    }
}
