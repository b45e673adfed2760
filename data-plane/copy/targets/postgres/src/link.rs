//! The connection to PostgreSQL. All settings are local to a transaction, so that connection poolers work.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tokio::time::timeout;
use tokio_postgres::{Client, SimpleQueryMessage};
use towpath_sql_client::connection::{Connection, OPEN_TIMEOUT};
use towpath_sql_client::error::DbError;
use towpath_sql_client::locks::{LockWait, is_timeout};
use towpath_sql_client::postgres::PostgresClient;
use towpath_sql_client::silence::TARGET_LIMIT;

use crate::errors::is_permanent;

/// Settings that make the target parse values and expressions in the format that the source printed.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog; SET LOCAL DateStyle = 'ISO, MDY'; \
    SET LOCAL IntervalStyle = postgres; SET LOCAL TimeZone = 'UTC'; SET LOCAL extra_float_digits = 3; \
    SET LOCAL bytea_output = hex; SET LOCAL lc_monetary = 'C'; SET LOCAL xmloption = content; \
    SET LOCAL array_nulls = on; SET LOCAL standard_conforming_strings = on; SET LOCAL row_security = off; \
    SET LOCAL quote_all_identifiers = off; SET LOCAL jit = off";

/// The idle-in-transaction timeout. It frees a frozen task's locks if the next task logs in as another role, and so
/// cannot terminate the frozen session.
const IDLE_TIMEOUT: &str = "10min";
const SAVEPOINT: &str = "SAVEPOINT attempt";

/// The response to a request that was already sent. Await or drop responses in the order of their requests.
pub(super) type Answer<'a, T> = BoxFuture<'a, Result<T, DbError>>;
type Texts = Vec<Vec<String>>;

pub(super) struct Link {
    session: PostgresClient,
    settings: String,
    begin: String,
    is_retired: AtomicBool,
}

impl Link {
    pub(super) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let opened = timeout(OPEN_TIMEOUT, Box::pin(PostgresClient::open(connection))).await;
        let session = opened.map_err(|error| DbError::timed_out(&connection.url, error))??;
        let settings = format!("{SETTINGS}; {}", session.lift_limits());
        // Constraints are checked immediately, because a failure at commit could not be attributed to a table.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; {settings}; {} \
             SET LOCAL idle_in_transaction_session_timeout = '{IDLE_TIMEOUT}'; SET CONSTRAINTS ALL IMMEDIATE",
            LockWait::Alteration.sql(connection)
        );
        Ok(Self {
            session,
            settings,
            begin,
            is_retired: AtomicBool::new(false),
        })
    }

    pub(super) fn client(&self) -> &Client {
        self.session.client()
    }

    /// The statements that set the text format of values. Run them after `BEGIN`.
    pub(super) fn settings(&self) -> &str {
        &self.settings
    }

    /// The statements that disable the server's timeouts until the connection ends. They are unsafe behind a pooler.
    pub(super) fn session_limits(&self) -> String {
        self.session.lift_limits().replace("SET LOCAL", "SET")
    }

    /// The statements that end the transaction if the worker freezes while the server sends rows.
    pub(super) fn limit_sends(&self) -> String {
        self.session.silence_timeouts().limit_sends(TARGET_LIMIT)
    }

    /// The statements that begin one of the sink's transactions.
    pub(super) fn begin(&self) -> &str {
        &self.begin
    }

    /// Adds a statement to [`Self::begin`].
    pub(super) fn extend_begin(&mut self, statement: &str) {
        self.begin += &format!("; {statement}");
    }

    /// Makes the open transaction wait only briefly for locks. The limit also applies to the server's internal locks, so
    /// a shorter one would cause spurious failures.
    pub(super) async fn shorten_lock_timeout(&self) -> Result<(), DbError> {
        self.run("SET LOCAL lock_timeout = '50ms'").await
    }

    pub(super) fn error(&self, error: tokio_postgres::Error) -> DbError {
        self.session.running(error)
    }

    /// Awaits a request of [`Self::client`].
    pub(super) async fn wait<T>(
        &self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, DbError> {
        self.session
            .with_socket_timeout(request)
            .await?
            .map_err(|error| self.error(error))
    }

    /// Sends a request of [`Self::client`] at once. The socket timeout starts only when its answer is awaited.
    pub(super) fn send<'a, T: Send + 'a>(
        &'a self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>> + Send + 'a,
    ) -> Answer<'a, T> {
        let mut request = request.boxed();
        // Poll the request once, because the client queues a request on its first poll.
        match request.as_mut().now_or_never() {
            Some(result) => ready(result.map_err(|error| self.error(error))).boxed(),
            None => self.wait(request).boxed(),
        }
    }

    /// Sends statements at once, and returns their rows. A null becomes an empty text.
    pub(super) fn read(&self, sql: &str) -> Answer<'_, Texts> {
        // Reject zero bytes here, because the client library's error would look like a lost connection.
        if sql.contains('\0') {
            let problem = "a name or text in the stream contains a zero byte";
            return ready(Err(DbError::Setting(problem.to_owned()))).boxed();
        }
        let sql = sql.to_owned();
        self.send(async move {
            let mut rows = Texts::new();
            for message in self.client().simple_query(&sql).await? {
                if let SimpleQueryMessage::Row(row) = message {
                    let cells = (0..row.len()).map(|at| row.get(at).unwrap_or_default().to_owned());
                    rows.push(cells.collect());
                }
            }
            Ok(rows)
        })
    }

    /// Like [`Self::read`], for rows of `N` columns.
    pub(super) fn rows<const N: usize>(&self, sql: &str) -> Answer<'_, Vec<[String; N]>> {
        let answer = self.read(sql);
        Box::pin(async move {
            let rows = answer.await?.into_iter().map(<[String; N]>::try_from);
            rows.collect::<Result<Vec<_>, _>>()
                .map_err(|_| DbError::Statement("a result has unexpected columns".into()))
        })
    }

    /// Returns a query's single value, or `None` if there is no row.
    pub(super) async fn value(&self, sql: &str) -> Result<Option<String>, DbError> {
        Ok(self.rows(sql).await?.pop().map(|[value]| value))
    }

    pub(super) async fn run(&self, sql: &str) -> Result<(), DbError> {
        if !sql.is_empty() {
            self.read(sql).await?;
        }
        Ok(())
    }

    /// Like [`Self::read`], but in a savepoint. A permanent error or a lock timeout is returned as the inner error, and
    /// leaves the transaction usable.
    pub(super) fn attempt(&self, sql: &str) -> Answer<'_, Result<Texts, DbError>> {
        // The savepoint needs its own request, because a syntax error rejects a whole request.
        let saved = self.read(SAVEPOINT);
        let outcome = self.after_savepoint(sql);
        Box::pin(async move {
            saved.await?;
            outcome.await
        })
    }

    /// Like [`Self::attempt`], for a statement whose duration has no bound. It is sent only after all earlier answers,
    /// because PgBouncer takes the session for idle at each answer, and may end it.
    pub(super) async fn attempt_long(&self, sql: &str) -> Result<Result<Texts, DbError>, DbError> {
        self.read(SAVEPOINT).await?;
        self.after_savepoint(sql).await
    }

    fn after_savepoint(&self, sql: &str) -> Answer<'_, Result<Texts, DbError>> {
        // On success the savepoint is recreated, which makes the rollback a no-op. So the rollback can always be sent.
        let outcome = self.read(&format!("{sql}; RELEASE attempt; {SAVEPOINT}"));
        let restored = self.read("ROLLBACK TO attempt; RELEASE attempt");
        Box::pin(async move {
            match outcome.await {
                Err(error) if !is_permanent(&error) && !is_timeout(&error) => Err(error),
                outcome => restored.await.map(|_| outcome),
            }
        })
    }

    /// Asks for a new connection after this transaction.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(super) async fn close(self) {
        self.session.close().await;
    }
}
