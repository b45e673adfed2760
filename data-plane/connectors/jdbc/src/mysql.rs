//! The MySQL and MariaDB session. Rows are streamed over the binary protocol, one packet per row, with backpressure.

mod ahead;
mod clocks;
mod decode;
mod encryption;
mod errors;
mod metadata;
pub(crate) mod options;
pub(crate) mod results;
mod server;
mod variables;
pub(crate) mod write;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::TryStreamExt;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Opts, Row};
use tokio::time::timeout;
use towpath_connect::error::Chain;
use towpath_java_time::moment::Moment;
use towpath_java_time::zone::{UTC, Zone};

use crate::error::DbError;
use crate::fence::{Ahead, Upcoming};
use crate::rows::RowSink;
use crate::rows::temporal::Temporal;
use crate::session::{ColumnFacts, FoundTable, Session};
use crate::settings::{Connection, Selection};
use crate::statement::{Bind, Statement};
use crate::table::TableId;
use crate::watchdog::Watchdog;
use clocks::{Clocks, ReadZone};
use decode::MySqlRow;
use options::Behaviour;
use server::Server;
use towpath_database::tls::{self, TlsMode};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct MySqlSession {
    /// The connection. `None` only while the session is being closed.
    conn: Option<Conn>,
    server: Server,
    behaviour: Behaviour,
    /// The hosts and database name, for error messages.
    display_url: String,
    /// The database named in the URL.
    database: Option<String>,
    watchdog: Arc<Watchdog>,
    /// Whether a read is unfinished, so that the connection may still have rows in flight.
    is_reading: bool,
    clocks: Clocks,
}

impl MySqlSession {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let display_url = connection.url.to_string();
        let mut last_error = None;
        for host in &connection.url.hosts {
            let opts = options::opts(connection, host).await?;
            match connect(opts, connection).await {
                Ok((conn, opts)) => {
                    let server = Server::new(opts, host, connection.iam()?.cloned()).await;
                    let mut session = Self {
                        conn: Some(conn),
                        server: server.clone(),
                        behaviour: Behaviour::from_connection(connection),
                        display_url,
                        database: connection.url.name.clone(),
                        watchdog: Watchdog::new(
                            server,
                            options::connect_timeout(connection),
                            options::socket_timeout(connection),
                        ),
                        is_reading: false,
                        clocks: Clocks::default(),
                    };
                    session.prepare_session(connection).await?;
                    return Ok(session);
                }
                Err(error) => last_error = Some(error),
            }
        }
        let error = last_error.unwrap_or_else(|| std::io::Error::other("the URL names no host").into());
        Err(errors::while_connecting(
            error,
            &display_url,
            connection.rejection_advice(),
        ))
    }

    async fn prepare_session(&mut self, connection: &Connection) -> Result<(), DbError> {
        self.run(variables::AUTOCOMMIT).await?;
        for statement in variables::statements(connection.isolation, &connection.properties) {
            match self.run(&statement).await {
                Err(DbError::Statement(_)) | Ok(()) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(level) = connection.isolation.sql() {
            self.run(&format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}"))
                .await?;
        }
        Ok(())
    }

    fn conn(&mut self) -> Result<(&mut Conn, &Watchdog), DbError> {
        match &mut self.conn {
            Some(conn) => Ok((conn, &self.watchdog)),
            None => Err(DbError::lost(&self.display_url, "it was closed")),
        }
    }

    async fn run(&mut self, sql: &str) -> Result<(), DbError> {
        let (conn, watchdog) = self.conn()?;
        let result = watched(watchdog, conn.query_drop(sql)).await;
        result.map_err(|error| errors::while_running(error, &self.display_url))
    }

    async fn rows(&mut self, sql: &str, binds: Vec<mysql_async::Value>) -> Result<Vec<Row>, DbError> {
        let (conn, watchdog) = self.conn()?;
        let result = watched(watchdog, conn.exec(sql, binds)).await;
        result.map_err(|error| errors::while_running(error, &self.display_url))
    }

    async fn stream(&mut self, statement: &Statement, sink: &mut RowSink) -> Result<(), DbError> {
        let read_zone = clocks::set(self, statement, sink).await?;
        let zone = match read_zone {
            ReadZone::Utc { cursor: true } => UTC,
            ReadZone::Utc { cursor: false } | ReadZone::Local => sink.temporal().zone,
        };
        let binds: Vec<_> = statement.binds.iter().map(|bind| bound(*bind, zone)).collect();
        let in_utc = read_zone != ReadZone::Local;
        let (behaviour, display_url) = (self.behaviour, self.display_url.clone());
        let lost = |error| errors::while_running(error, &display_url);
        let (conn, watchdog) = self.conn()?;
        let stream = conn.exec_stream::<Row, _, _>(statement.sql.as_str(), binds);
        let mut stream = watched(watchdog, stream).await.map_err(lost)?;
        let columns = stream.columns();
        let kinds = metadata::kinds(&columns, &behaviour, in_utc);
        sink.begin(&metadata::columns(&columns, &kinds))?;
        while let Some(row) = watched(watchdog, stream.try_next()).await.map_err(lost)? {
            let mut row = MySqlRow::new(row, &kinds, &behaviour);
            if let Some(batch) = sink.push(&mut row)? {
                sink.deliver(batch).await?;
            }
        }
        match sink.finish() {
            Some(batch) => sink.deliver(batch).await,
            None => Ok(()),
        }
    }

    /// Kills a connection in the middle of a read. Otherwise the client would have to drain all remaining rows first.
    async fn kill(&self, id: u32) {
        match timeout(CLOSE_TIMEOUT, self.server.kill(id)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(database = %self.display_url, %error, "could not kill a connection with a read in progress");
            }
            Err(_) => tracing::debug!(database = %self.display_url, "ending a connection took too long"),
        }
    }
}

/// Awaits a server response, unless the socket timeout expires or the server stops responding.
async fn watched<T>(
    watchdog: &Watchdog,
    answer: impl Future<Output = Result<T, mysql_async::Error>>,
) -> Result<T, mysql_async::Error> {
    watchdog.wait(answer).await?
}

/// Connects to one host. With `TlsMode::Prefer`, falls back to plaintext if the server has no TLS, or (with a warning)
/// if it supports only outdated, insecure TLS.
async fn connect(opts: Opts, connection: &Connection) -> Result<(Conn, Opts), mysql_async::Error> {
    let deadline = options::connect_timeout(connection);
    let error = match limited(opts.clone(), deadline).await {
        Ok(conn) => return Ok((conn, opts)),
        Err(error) => error,
    };
    let has_none = matches!(
        error,
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer)
    );
    let is_preferred = encryption::settings(connection).is_ok_and(|tls| tls.mode == TlsMode::Prefer);
    if !is_preferred || !(has_none || tls::openssl_error(&error).is_some()) {
        return Err(error);
    }
    if !has_none {
        tracing::warn!(
            database = %connection.url, error = %Chain(&error),
            "the server's TLS cannot be used, so the connection is not encrypted; `sslMode=REQUIRED` would refuse it, \
             `sslMode=DISABLED` does not try"
        );
    }
    let plain = mysql_async::OptsBuilder::from_opts(opts)
        .ssl_opts(None)
        .enable_cleartext_plugin(false);
    let plain: Opts = plain.into();
    Ok((limited(plain.clone(), deadline).await?, plain))
}

async fn limited(opts: Opts, deadline: Duration) -> Result<Conn, mysql_async::Error> {
    match timeout(deadline, Conn::new(opts)).await {
        Ok(result) => result,
        Err(_) => Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()),
    }
}

/// Converts a bind value. MySQL values have no time zone, so instants are bound as local time in the column's zone.
fn bound(bind: Bind, zone: Zone) -> mysql_async::Value {
    match bind {
        Bind::Integer(number) => number.into(),
        Bind::Moment(moment) => decode::wall_value(zone.wall(moment)),
        Bind::End(moment) => decode::wall_value(zone.wall_end(moment)),
    }
}

#[async_trait]
impl Session for MySqlSession {
    async fn check(&mut self) -> Result<(), DbError> {
        let (conn, watchdog) = self.conn()?;
        let result = watched(watchdog, conn.ping()).await;
        result.map_err(|error| errors::lost(error, &self.display_url))
    }

    async fn tables(&mut self, selection: &Selection) -> Result<Vec<FoundTable>, DbError> {
        let (sql, binds) = metadata::tables_query(selection, self.database.as_deref(), &self.behaviour);
        let rows = self.rows(&sql, binds).await?;
        Ok(rows.into_iter().filter_map(metadata::found_table).collect())
    }

    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError> {
        let binds = vec![table.container.as_deref().into(), table.name.as_str().into()];
        let rows = self.rows(metadata::COLUMNS, binds).await?;
        Ok(rows.into_iter().filter_map(metadata::column_facts).collect())
    }

    async fn now(
        &mut self,
        temporal: &Temporal,
        rows: &Statement,
        timestamps: &[String],
    ) -> Result<Moment, DbError> {
        let (clock, zone) = if clocks::columns_use_db_timezone(self, temporal.zone, rows, timestamps).await? {
            ("SELECT UTC_TIMESTAMP", UTC)
        } else {
            ("SELECT CURRENT_TIMESTAMP", temporal.zone)
        };
        let rows = self.rows(clock, Vec::new()).await?;
        let now = rows.first().and_then(|row| row.as_ref(0)).and_then(decode::wall);
        let now = now.ok_or_else(|| DbError::Statement("CURRENT_TIMESTAMP is not a timestamp".into()))?;
        Ok(zone.moment(now))
    }

    async fn ahead(&mut self, upcoming: &Upcoming) -> Result<Ahead, DbError> {
        self.is_reading = true;
        let result = ahead::ahead(self, upcoming).await;
        self.is_reading = result.is_err();
        result
    }

    async fn prepare(&mut self, sql: &str) -> Result<(), DbError> {
        let (conn, watchdog) = self.conn()?;
        let result = watched(watchdog, conn.prep(sql)).await;
        result
            .map(drop)
            .map_err(|error| errors::while_running(error, &self.display_url))
    }

    async fn read(&mut self, statement: Statement, mut sink: RowSink) -> (RowSink, Result<(), DbError>) {
        self.is_reading = true;
        let result = self.stream(&statement, &mut sink).await;
        self.is_reading = result.is_err();
        (sink, result)
    }

    async fn close(mut self: Box<Self>) {
        let Some(conn) = self.conn.take() else {
            return;
        };
        if self.watchdog.is_lost() {
            return self.watchdog.abandon(conn);
        }
        if self.is_reading {
            self.kill(conn.id()).await;
        }
        // An error only means that the server closed the connection first.
        if timeout(CLOSE_TIMEOUT, conn.disconnect()).await.is_err() {
            tracing::debug!(database = %self.display_url, "closing a connection took too long");
        }
    }
}
