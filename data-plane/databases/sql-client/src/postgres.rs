//! A connection to PostgreSQL. Statements are unnamed, so that they work through a pooler such as PgBouncer.

pub mod errors;
mod login;
pub(crate) mod options;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use postgres_openssl::MakeTlsConnector;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, NoTls, Row, SimpleQueryMessage};
use towpath_connect::error::Chain;
use towpath_database::postgres::options::connect_timeout;

use crate::connection::{Connection, Isolation};
use crate::error::DbError;
use crate::silence::{POSTGRES_IDLE, POSTGRES_SEND, SilenceTimeouts};
use crate::watchdog::Watchdog;

const LOGGER: &str = "towpath_jdbc::postgres";
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A query for the timeouts of the server and the role. It omits those that the URL sets, which are kept.
const TIMEOUTS: &str = "SELECT name, setting FROM pg_catalog.pg_settings WHERE source <> 'client' AND name IN \
     ('statement_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout', 'tcp_user_timeout')";

#[expect(missing_debug_implementations, reason = "it holds a login")]
pub struct PostgresClient {
    client: Client,
    /// The TLS connector, or `None` if TLS is disabled.
    tls: Option<MakeTlsConnector>,
    /// The background task that performs the connection's I/O.
    driver: JoinSet<()>,
    /// The hosts and database name, for error messages.
    pub display_url: String,
    watchdog: Arc<Watchdog>,
    /// The SQL that disables timeouts during a read, which lasts until the task has consumed all of its rows.
    lift_limits: String,
    silence: SilenceTimeouts,
    /// Whether a read is unfinished, so that the connection may still have rows in flight.
    pub is_reading: bool,
    /// The optional queries that the server has rejected.
    unsupported: Vec<&'static str>,
}

impl PostgresClient {
    pub async fn open(connection: &Connection) -> Result<Self, DbError> {
        connection.log_in(|| Self::open_once(connection)).await
    }

    async fn open_once(connection: &Connection) -> Result<Self, DbError> {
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
            lift_limits: String::new(),
            silence: SilenceTimeouts::None,
            is_reading: false,
            unsupported: Vec::new(),
        };
        session.prepare_session(connection.isolation).await?;
        session.read_timeouts().await?;
        Ok(session)
    }

    async fn read_timeouts(&mut self) -> Result<(), DbError> {
        // A server that is only wire-compatible with PostgreSQL may not support this query.
        let rows = self.rows_if_supported(TIMEOUTS).await?.unwrap_or_default();
        let parse = |row: &Row| {
            Some((
                row.try_get(0).ok()?,
                row.try_get::<_, &str>(1).ok()?.parse().ok()?,
            ))
        };
        let (silence, limits): (Vec<(String, u64)>, Vec<_>) = rows
            .iter()
            .filter_map(parse)
            .partition(|(name, _): &(String, u64)| [POSTGRES_IDLE, POSTGRES_SEND].contains(&name.as_str()));

        let enabled = limits.iter().filter(|(_, millis)| *millis > 0);
        let lifts: Vec<_> = enabled.map(|(name, _)| format!("SET LOCAL {name} = 0")).collect();
        self.lift_limits = lifts.join("; ");
        self.silence = SilenceTimeouts::Postgres(silence);
        Ok(())
    }

    async fn prepare_session(&self, isolation: Isolation) -> Result<(), DbError> {
        let Some(level) = isolation.sql() else {
            return Ok(());
        };
        let set = format!("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {level}");
        self.run(&set).await
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The statements that disable the server's timeouts for one transaction. Empty if it has none.
    pub fn lift_limits(&self) -> &str {
        &self.lift_limits
    }

    pub fn silence_timeouts(&self) -> &SilenceTimeouts {
        &self.silence
    }

    /// Terminates the login's other sessions in this database that satisfy `condition`, which refers to the columns of
    /// `pg_stat_activity`. Returns their number.
    pub async fn terminate_sessions(&self, condition: &str) -> Result<usize, DbError> {
        let sql = format!(
            "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE ({condition}) \
             AND datname = pg_catalog.current_database() AND usename = session_user AND pid <> pg_catalog.pg_backend_pid()"
        );
        Ok(self.texts(&sql).await?.len())
    }

    /// Runs statements, and returns their rows as texts. A null becomes an empty text.
    pub async fn texts(&self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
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

    pub fn running(&self, error: tokio_postgres::Error) -> DbError {
        errors::while_running(error, &self.display_url)
    }

    pub async fn rows(&self, sql: &str, binds: &[(&(dyn ToSql + Sync), Type)]) -> Result<Vec<Row>, DbError> {
        let rows = self
            .with_socket_timeout(self.client.query_typed(sql, binds))
            .await?;
        rows.map_err(|error| self.running(error))
    }

    /// Returns the query's rows, or `None` if the server rejects it. A rejected query is never sent again, because that
    /// would fill the server's log.
    pub async fn rows_if_supported(&mut self, sql: &'static str) -> Result<Option<Vec<Row>>, DbError> {
        if self.unsupported.contains(&sql) {
            return Ok(None);
        }
        match self.rows(sql, &[]).await {
            Err(error @ DbError::Statement(_)) => {
                tracing::info!(target: LOGGER, database = %self.display_url, error = %Chain(&error), "skipping an optional query");
                self.unsupported.push(sql);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Runs a query that always has one row.
    pub async fn row(&self, sql: &str) -> Result<Row, DbError> {
        let row = self.rows(sql, &[]).await?.pop();
        row.ok_or_else(|| DbError::Statement("the server returned no row".into()))
    }

    /// Awaits a server response, unless the socket timeout expires or the server stops responding.
    pub async fn with_socket_timeout<T>(&self, answer: impl Future<Output = T>) -> Result<T, DbError> {
        let answer = self.watchdog.wait(answer).await;
        answer.map_err(|error| DbError::lost(&self.display_url, error))
    }

    /// Sends `next` immediately after `request`, so that the server runs it even if the worker freezes. The result of
    /// `next` is ignored.
    pub async fn followed_by<T>(&self, request: impl Future<Output = T>, next: Option<&str>) -> T {
        // Poll the statement once, because the client queues a request when it is first polled.
        let send = async { next.map(|sql| self.client.batch_execute(sql).now_or_never()) };
        join(request, send).await.0
    }

    pub async fn run(&self, sql: &str) -> Result<(), DbError> {
        let result = self.with_socket_timeout(self.client.batch_execute(sql)).await?;
        result.map_err(|error| self.running(error))
    }

    pub async fn close(self) {
        let Self {
            client,
            tls,
            mut driver,
            display_url,
            is_reading,
            watchdog,
            ..
        } = self;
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
            tracing::debug!(target: LOGGER, database = %display_url, "closing a connection took too long");
        }
    }
}

/// Cancels the running query, because a busy server would not notice that the client has disconnected.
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
            tracing::debug!(target: LOGGER, database = %display_url, error = %Chain(&error), "a read was not cancelled");
        }
        Err(_) => tracing::debug!(target: LOGGER, database = %display_url, "cancelling a read took too long"),
    }
}
