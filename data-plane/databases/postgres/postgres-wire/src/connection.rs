//! A session that runs statements and returns their rows as text.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use towpath_database::iam::retry_rejected;
use towpath_database::postgres::options::ServerKind;
use towpath_database::tls::{self, TlsMode};

use crate::error::{self, Error};
use crate::exchange::{Exchange, Fetched, Recipient};
use crate::login::{self, Session};
use crate::quote::quote_literal;
use crate::replication::{self, ReplicationReader, StatusWriter};
use crate::settings::{Host, Settings};
use crate::transport::{self, Route, Transport};
use crate::tuple::Tuple;

/// How long closing a connection or cancelling a statement may take.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings that value parsers rely on, each with the first server version that has it. All timeouts are disabled
/// except `idle_in_transaction_session_timeout`, which releases the snapshot of a frozen worker.
const SESSION_SETTINGS: [(u32, &str); 11] = [
    (0, "client_encoding = 'UTF8'"),
    (0, "DateStyle = 'ISO'"),
    (0, "IntervalStyle = 'postgres'"),
    (0, "TimeZone = 'UTC'"),
    (0, "extra_float_digits = 3"),
    (0, "bytea_output = 'hex'"),
    (0, "standard_conforming_strings = on"),
    (0, "statement_timeout = 0"),
    (90_600, "idle_in_transaction_session_timeout = '1h'"),
    (140_000, "idle_session_timeout = 0"),
    (170_000, "transaction_timeout = 0"),
];

const ACTIVE_TRANSACTION: &str = "25001";
const INVALID_TERMINATION: &str = "2D000";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Queries,
    Trial,
    Replication,
    /// A replication session that only identifies the server.
    Identification,
}

/// A connection to PostgreSQL. It remains usable after a statement fails.
pub struct Connection {
    /// A mutex, so that pipelined queries can share the connection. It is never held across an await.
    exchange: Mutex<Exchange>,
    route: Route,
    server_version: u32,
    /// See [`Session::cancel_key`].
    cancel_key: Option<(i32, i32)>,
    /// See [`Self::identity`].
    identity: Option<Tuple>,
    query_timeout: Option<Duration>,
    /// The `SET LOCAL` statements that begin each transaction, if a pooler may give the session to other clients.
    local_settings: Option<String>,
    /// See [`Self::execute_verbatim`].
    is_next_verbatim: bool,
    /// See [`Self::tag_queries`].
    tag: Option<Box<str>>,
    prepared: Prepared,
}

/// The statements that [`Connection::query_prepared`] has prepared.
#[derive(Default)]
struct Prepared {
    /// The names of the statements, by their text.
    names: HashMap<String, String>,
    /// Each attempt uses a new name, because a query that fails or is dropped may still have prepared its statement.
    attempts: u64,
}

/// A pipelined query's use of the socket. However it ends, the other queries continue.
struct Turn<'a>(&'a Connection);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.lock().wake_waiters();
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({})", self.route.address)
    }
}

impl Connection {
    /// Opens an ordinary session, and runs `database.initial.statements`.
    pub async fn open(settings: &Settings) -> Result<Self, Error> {
        Box::pin(Self::open_any(settings, Purpose::Queries)).await
    }

    /// Opens an ordinary session that runs `database.initial.statements` in a transaction that is never committed. Later
    /// queries see their effects. Statements that cannot be part of a transaction are skipped.
    pub async fn open_trial(settings: &Settings) -> Result<Self, Error> {
        Box::pin(Self::open_any(settings, Purpose::Trial)).await
    }

    /// Opens a session that accepts replication commands as well as SQL. As in Debezium, it does not run
    /// `database.initial.statements`.
    pub async fn open_replication(settings: &Settings) -> Result<Self, Error> {
        Box::pin(Self::open_any(settings, Purpose::Replication)).await
    }

    /// Opens a replication session only to return its [`Self::identity`].
    pub async fn identify(settings: &Settings) -> Result<Option<Tuple>, Error> {
        let mut connection = Box::pin(Self::open_any(settings, Purpose::Identification)).await?;
        let identity = connection.identity.take();
        connection.close().await;
        Ok(identity)
    }

    /// Tries the hosts in order. If all fail, a transient error takes precedence, because that host may come back.
    async fn open_any(settings: &Settings, purpose: Purpose) -> Result<Self, Error> {
        let is_replication = matches!(purpose, Purpose::Replication | Purpose::Identification);
        let (preferred, fallback) = settings.server_kinds;
        let mut failure = None;
        for kind in std::iter::once(preferred).chain(fallback) {
            for host in &settings.hosts {
                let open = || Self::open_host(settings, host, kind, is_replication);
                match retry_rejected(settings.iam.as_ref(), error::is_rejected_login, open).await {
                    Ok(connection) => return connection.prepare(settings, purpose).await,
                    Err(error) if failure.as_ref().is_some_and(Error::is_transient) => {
                        tracing::debug!("could not connect to {host}: {error}");
                    }
                    Err(error) => failure = Some(error),
                }
            }
        }
        let error = failure.unwrap_or_else(|| Error::setting("database.hostname", "set `database.hostname`"));
        Err(error.with_context(format_args!("could not connect to PostgreSQL at {settings}")))
    }

    async fn open_host(
        settings: &Settings,
        host: &Host,
        kind: ServerKind,
        is_replication: bool,
    ) -> Result<Self, Error> {
        // The files are read for each connection, so renewed certificates are picked up.
        let tls = match settings.tls.mode {
            TlsMode::Off => None,
            _ => Some(
                tls::connector(&settings.tls)
                    .await
                    .map_err(error::from_property)?,
            ),
        };
        let settings = &Box::pin(settings.for_login()).await?;

        let mut failure = Error::transient("the host name has no address");
        for address in transport::resolve(host, settings).await? {
            let route = Route {
                address,
                host_name: host.name.clone(),
                tls: tls.clone(),
                tls_mode: settings.tls.mode,
                has_keepalive: settings.has_keepalive,
            };

            let attempt = async {
                let session = login::open(settings, route, is_replication).await;
                let session = session.map_err(|error| error::during_login(error, settings.iam.as_ref()))?;
                Self::new(session, settings).of_kind(kind).await
            };
            failure = match timeout(settings.connect_timeout, attempt).await {
                Ok(Err(error)) if error.is_transient() && error.code().is_none() => error,
                Ok(result) => return result,
                Err(_) => {
                    let message = format!("no answer within {} s", settings.connect_timeout.as_secs());
                    transport::unreachable_server(&std::io::Error::other(message))
                }
            };
        }
        Err(failure)
    }

    fn new(session: Session, settings: &Settings) -> Self {
        Self {
            exchange: Mutex::new(Exchange::new(session.transport)),
            route: session.route,
            server_version: session.server_version,
            cancel_key: session.cancel_key,
            identity: None,
            query_timeout: settings.query_timeout,
            local_settings: None,
            is_next_verbatim: false,
            tag: None,
            prepared: Prepared::default(),
        }
    }

    fn exchange(&mut self) -> &mut Exchange {
        self.exchange.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, Exchange> {
        self.exchange.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the server against `targetServerType`.
    async fn of_kind(mut self, kind: ServerKind) -> Result<Self, Error> {
        if kind == ServerKind::Any {
            return Ok(self);
        }
        let rows = self.query_without_timeout("SHOW transaction_read_only").await?;
        let is_read_only = rows.first().and_then(|row| row.text(0)) == Some("on");
        if is_read_only == (kind == ServerKind::ReadOnly) {
            return Ok(self);
        }
        self.close().await;
        let role = if is_read_only { "read-only" } else { "a primary" };
        Err(Error::transient(format!(
            "the server is {role}, which `targetServerType` excludes"
        )))
    }

    /// Runs the initial statements and applies the session settings. The settings come last, so that the initial
    /// statements cannot change the format of values.
    async fn prepare(mut self, settings: &Settings, purpose: Purpose) -> Result<Self, Error> {
        match purpose {
            Purpose::Trial => self.local_settings = Some(String::new()),
            Purpose::Queries => self.local_settings = self.is_pooled().await?.then(String::new),
            // Test a replication command, to detect a pooler that ignores the `replication` parameter and provides a
            // shared session.
            Purpose::Replication | Purpose::Identification => {
                let context =
                    "the session rejects replication commands; connect to the server instead of a pooler";
                let explain = |error: Error| {
                    if error.is_transient() {
                        error
                    } else {
                        error.with_context(context)
                    }
                };
                self.identity = self.query("IDENTIFY_SYSTEM").await.map_err(explain)?.pop();
            }
        }

        let initial = match purpose {
            Purpose::Identification => return Ok(self),
            Purpose::Replication => &[][..],
            Purpose::Queries | Purpose::Trial => &settings.initial_statements,
        };
        if purpose == Purpose::Trial && !initial.is_empty() {
            self.query("BEGIN").await?;
        }
        for statement in initial {
            let outcome = if purpose == Purpose::Trial {
                self.try_statement(statement).await
            } else {
                self.query(statement).await.map(drop)
            };
            outcome.map_err(|error| {
                let error = error.with_context("could not run `database.initial.statements`");
                if error.is_transient() {
                    error
                } else {
                    error.with_key("database.initial.statements")
                }
            })?;
        }

        let supported = SESSION_SETTINGS
            .into_iter()
            .filter(|(since, _)| self.server_version() >= *since);
        let assignments: Vec<_> = supported.map(|(_, assignment)| assignment).collect();
        self.set(&assignments).await?;
        Ok(self)
    }

    /// Whether the connection goes through a pooler. A pooler invents the process ID of the cancel key, because its
    /// client has no fixed server process.
    async fn is_pooled(&mut self) -> Result<bool, Error> {
        let rows = self.query("SELECT pg_catalog.pg_backend_pid()").await?;
        let process: Option<i32> = rows.first().and_then(|row| row.text(0)?.parse().ok());
        Ok(process != self.cancel_key.map(|(process, _)| process))
    }

    /// Whether a pooler may give the server session to other clients.
    pub fn shares_session(&self) -> bool {
        self.local_settings.is_some()
    }

    /// Applies assignments such as `lock_timeout = 10` to all later queries, and to no other client of a pooler. A query
    /// must not have statements after a `COMMIT`, because they may lack the settings.
    ///
    /// This does not wait for the server. If an assignment is rejected, all later queries fail.
    pub async fn set(&mut self, assignments: &[&str]) -> Result<(), Error> {
        let command = if self.local_settings.is_some() {
            "SET LOCAL "
        } else {
            "SET "
        };
        let sql: String = assignments
            .iter()
            .flat_map(|assignment| [command, assignment, ";"])
            .collect();

        self.discard_abandoned().await?;
        if let Some(local) = &mut self.local_settings {
            local.push_str(&sql);
            if !self.exchange().is_in_transaction {
                return Ok(());
            }
        }
        self.send(self.encode(&sql)?, Recipient::Setup).await
    }

    /// Begins a transaction with `sql`, whose statements must return no rows. Like [`Self::set`], this does not wait for
    /// the server.
    pub async fn begin(&mut self, sql: &str) -> Result<(), Error> {
        self.discard_abandoned().await?;
        let query = self.encode(sql)?;
        self.exchange().is_in_transaction = true;
        self.send(query, Recipient::Setup).await
    }

    /// Ends a transaction that has only read, without waiting for the server.
    pub async fn end_reading(&mut self) -> Result<(), Error> {
        self.discard_abandoned().await?;
        self.exchange().is_in_transaction = false;
        self.send(self.encode_verbatim("COMMIT")?, Recipient::Setup).await
    }

    /// Begins every later query with this SQL comment, which `pg_stat_activity` then always shows for the session.
    pub fn tag_queries(&mut self, comment: &str) {
        self.tag = Some(comment.into());
    }

    /// Encodes a query, prefixed with the `SET LOCAL` statements. The statements of one query share a transaction, which
    /// a `BEGIN` among them continues.
    fn encode(&self, sql: &str) -> Result<BytesMut, Error> {
        match &self.local_settings {
            Some(local) if !self.lock().is_in_transaction => self.encode_verbatim(&format!("{local}{sql}")),
            _ => self.encode_verbatim(sql),
        }
    }

    fn encode_verbatim(&self, sql: &str) -> Result<BytesMut, Error> {
        let sql = match &self.tag {
            Some(tag) => Cow::Owned(format!("{tag} {sql}")),
            None => Cow::Borrowed(sql),
        };
        let mut message = BytesMut::new();
        frontend::query(&sql, &mut message).map_err(unsendable)?;
        Ok(message)
    }

    /// Runs a user's statement with nothing before it, because some statements cannot share a transaction.
    pub async fn execute_verbatim(&mut self, sql: &str) -> Result<(), Error> {
        self.is_next_verbatim = true;
        self.query(sql).await.map(drop)
    }

    /// Runs a statement in the open transaction, unless it would end the transaction or cannot be part of one.
    async fn try_statement(&mut self, statement: &str) -> Result<(), Error> {
        if ends_transaction(statement) {
            return Ok(());
        }
        self.query("SAVEPOINT initial_statement").await?;
        match self.query(statement).await {
            Err(error) if matches!(error.code(), Some(ACTIVE_TRANSACTION | INVALID_TERMINATION)) => {
                self.query("ROLLBACK TO initial_statement").await.map(drop)
            }
            outcome => outcome.map(drop),
        }
    }

    /// The version in the form of `server_version_num`: 150004 for 15.4.
    pub fn server_version(&self) -> u32 {
        self.server_version
    }

    /// The row that `IDENTIFY_SYSTEM` returned when this replication session was opened.
    pub fn identity(&self) -> Option<&Tuple> {
        self.identity.as_ref()
    }

    /// Runs one or more statements and returns the rows of all of them. A query that exceeds
    /// `database.query.timeout.ms` is cancelled, with a transient error.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<Tuple>, Error> {
        let Some(limit) = self.query_timeout else {
            return self.query_without_timeout(sql).await;
        };
        if let Ok(result) = timeout(limit, self.query_without_timeout(sql)).await {
            return result;
        }
        self.cancel().await;
        Err(timed_out(limit))
    }

    /// Like [`Self::query`], for one statement that runs often, with `argument` as its `$1`. The session keeps the
    /// statement's plan, unless a pooler shares the session.
    pub async fn query_prepared(&mut self, sql: &str, argument: &str) -> Result<Vec<Tuple>, Error> {
        let argument = quote_literal(argument);
        if self.shares_session() {
            return self.query(&sql.replace("$1", &argument)).await;
        }
        if let Some(name) = self.prepared.names.get(sql) {
            return self.query(&format!("EXECUTE {name}({argument})")).await;
        }

        self.prepared.attempts += 1;
        let name = format!("towpath_{}", self.prepared.attempts);
        let rows = self
            .query(&format!("PREPARE {name} AS {sql}; EXECUTE {name}({argument})"))
            .await?;
        self.prepared.names.insert(sql.to_owned(), name);
        Ok(rows)
    }

    /// Like [`Self::query`], but sends the query without waiting for earlier ones, so that queries whose futures are joined
    /// share a round trip. The server runs them in the order of their first polls. They must not begin or end a
    /// transaction.
    pub async fn pipelined(&self, sql: &str) -> Result<Vec<Tuple>, Error> {
        let started = Instant::now();
        let mut answer = pin!(self.pipelined_without_timeout(sql));
        let Some(limit) = self.query_timeout else {
            return answer.await;
        };

        // The limit applies to each query, so the time of the earlier ones does not count.
        let deadline = || self.lock().oldest_since.max(started) + limit;
        while Instant::now() < deadline() {
            if let Ok(result) = timeout_at(deadline(), &mut answer).await {
                return result;
            }
        }
        self.cancel().await;
        Err(timed_out(limit))
    }

    async fn pipelined_without_timeout(&self, sql: &str) -> Result<Vec<Tuple>, Error> {
        let _turn = Turn(self);
        self.poll_exchange(Exchange::poll_discard).await?;

        let (sender, mut receiver) = oneshot::channel();
        let query = self.encode(sql)?;
        self.lock().enqueue(query, Recipient::Pipeline(sender))?;

        let mut answer = None;
        let delivery = self.poll_exchange(|exchange, context| {
            exchange.poll_until(context, |_| {
                answer = receiver.try_recv().ok();
                answer.is_some()
            })
        });
        delivery.await?;
        answer.expect("the delivery ends with an answer")
    }

    async fn poll_exchange<T>(&self, mut poll: impl FnMut(&mut Exchange, &mut Context<'_>) -> Poll<T>) -> T {
        poll_fn(|context| {
            let mut exchange = self.lock();
            let polled = poll(&mut exchange, context);
            if polled.is_pending() {
                exchange.add_waiter(context.waker());
            }
            polled
        })
        .await
    }

    pub async fn query_without_timeout(&mut self, sql: &str) -> Result<Vec<Tuple>, Error> {
        self.start_query(sql).await?;
        let mut rows = Vec::new();
        loop {
            match self.try_next_row()? {
                Fetched::Row(row) => rows.push(row),
                Fetched::Pending => self.fill().await?,
                Fetched::End => return Ok(rows),
            }
        }
    }

    /// Sends a query, whose rows the caller reads with [`Self::try_next_row`]. The rest of an unfinished query is first
    /// read and discarded; to abandon a large result, close the connection instead.
    pub async fn start_query(&mut self, sql: &str) -> Result<(), Error> {
        let is_verbatim = std::mem::take(&mut self.is_next_verbatim);
        self.discard_abandoned().await?;
        let query = if is_verbatim {
            self.encode_verbatim(sql)?
        } else {
            self.encode(sql)?
        };
        self.send(query, Recipient::Stream).await
    }

    /// Like [`Self::start_query`], for one untagged statement with parameters in text format. Call it in a transaction,
    /// because it cannot restore the session's settings behind a pooler.
    pub async fn start_bound_query(&mut self, sql: &str, parameters: &[&[u8]]) -> Result<(), Error> {
        self.discard_abandoned().await?;
        let mut message = BytesMut::new();
        let write = |text: &[u8], out: &mut BytesMut| {
            out.extend_from_slice(text);
            Ok(IsNull::No)
        };
        frontend::parse("", sql, [], &mut message).map_err(unsendable)?;
        frontend::bind("", "", [], parameters.iter().copied(), write, [], &mut message)
            .map_err(|_| unsendable("its parameters are too large"))?;
        frontend::execute("", 0, &mut message).map_err(unsendable)?;
        frontend::sync(&mut message);
        self.send(message, Recipient::Stream).await
    }

    async fn discard_abandoned(&mut self) -> Result<(), Error> {
        poll_fn(|context| self.exchange().poll_discard(context)).await
    }

    async fn send(&mut self, query: BytesMut, recipient: Recipient) -> Result<(), Error> {
        let exchange = self.exchange();
        exchange.enqueue(query, recipient)?;
        exchange.transport.flush().await
    }

    /// Returns the next row from the buffer, without I/O.
    #[inline]
    pub fn try_next_row(&mut self) -> Result<Fetched, Error> {
        self.exchange().try_next_row()
    }

    /// The column names of the current query, once its first row has been returned.
    pub fn column_names(&mut self) -> &[String] {
        &self.exchange().column_names
    }

    /// How many statements of the current query have returned all their rows. No other query may be in flight.
    #[inline]
    pub fn completed_statements(&mut self) -> usize {
        self.exchange().completed_statements
    }

    /// Waits for more data from the server. Cancel-safe.
    pub async fn fill(&mut self) -> Result<(), Error> {
        self.exchange().fill().await
    }

    /// Runs a `START_REPLICATION` command for the `pgoutput` plugin. The two halves can be used concurrently.
    pub async fn start_replication(mut self, sql: &str) -> Result<(ReplicationReader, StatusWriter), Error> {
        match self.query_timeout {
            Some(limit) => timeout(limit, self.enter_copy_mode(sql))
                .await
                .map_err(|_| timed_out(limit))??,
            None => self.enter_copy_mode(sql).await?,
        }
        let exchange = self.exchange.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok(replication::split(exchange.transport))
    }

    async fn enter_copy_mode(&mut self, sql: &str) -> Result<(), Error> {
        self.start_query(sql).await?;
        self.exchange().await_copy_mode().await
    }

    /// Asks the server to cancel the running statement. Without this, a statement that waits for a lock outlives its
    /// connection.
    async fn cancel(&self) {
        let (Some((process, secret)), route) = (self.cancel_key, &self.route) else {
            return;
        };
        let request = async {
            let mut transport = Transport::open(route).await?;
            frontend::cancel_request(process, secret, &mut transport.outbox);
            transport.flush().await?;
            // Wait for the server to close the connection, which it does after signalling the session, so that a later
            // statement is not cancelled.
            drop(transport.fill().await);
            Ok::<(), Error>(())
        };
        if !matches!(timeout(CLOSE_TIMEOUT, Box::pin(request)).await, Ok(Ok(()))) {
            tracing::debug!("could not cancel a statement on {}", route.address);
        }
    }

    /// Cancels an unfinished query and ends the session. Errors are ignored.
    pub async fn close(mut self) {
        if self.exchange().is_busy() {
            self.cancel().await;
        } else {
            // Read the responses to `set`, because the server logs a connection that is closed with unread data.
            drop(timeout(CLOSE_TIMEOUT, self.exchange().drain()).await);
        }

        let transport = &mut self.exchange().transport;
        frontend::terminate(&mut transport.outbox);
        drop(timeout(CLOSE_TIMEOUT, transport.flush()).await);
    }
}

/// Whether a statement ends a transaction. `END` counts only at the start, because it also closes the blocks of a `DO`
/// statement.
fn ends_transaction(sql: &str) -> bool {
    sql.split(';').enumerate().any(|(index, part)| {
        let word = part
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        matches!(word.as_str(), "commit" | "rollback" | "abort") || (index == 0 && word == "end")
    })
}

fn unsendable(reason: impl fmt::Display) -> Error {
    Error::permanent(format!("the statement cannot be sent to PostgreSQL: {reason}"))
}

fn timed_out(limit: Duration) -> Error {
    Error::transient(format!(
        "PostgreSQL did not finish a statement within {} ms; look for locks on the server, or raise \
         `database.query.timeout.ms`",
        limit.as_millis()
    ))
}
