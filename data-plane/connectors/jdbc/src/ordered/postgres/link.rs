//! The connection. All settings are local to a transaction, so that a pooler can be in between.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::timeout;
use tokio_postgres::Client;

use super::errors::is_permanent;
use crate::error::DbError;
use crate::postgres::PostgresSession;
use crate::session::{OPEN_TIMEOUT, Session};
use crate::settings::Connection;
use crate::sink::locks::{LockWait, is_timeout};

/// Values and expressions must be read as the source printed them.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog; SET LOCAL DateStyle = 'ISO, MDY'; \
    SET LOCAL IntervalStyle = postgres; SET LOCAL TimeZone = 'UTC'; SET LOCAL extra_float_digits = 3; \
    SET LOCAL bytea_output = hex; SET LOCAL lc_monetary = 'C'; SET LOCAL xmloption = content; \
    SET LOCAL array_nulls = on; SET LOCAL standard_conforming_strings = on; SET LOCAL row_security = off; \
    SET LOCAL quote_all_identifiers = off; SET LOCAL jit = off";

/// Releases the locks of a frozen sink whose successor may not terminate it, because it logs in as another role.
const IDLE_TIMEOUT: &str = "10min";

pub(super) struct Link {
    session: PostgresSession,
    settings: String,
    begin: String,
    is_retired: AtomicBool,
}

impl Link {
    pub(super) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let opened = timeout(OPEN_TIMEOUT, Box::pin(PostgresSession::open(connection))).await;
        let session = opened.map_err(|error| DbError::timed_out(&connection.url, error))??;
        let settings = format!("{SETTINGS}; {}", session.lift_limits());
        // A constraint that failed only at the commit could not be attributed to its table.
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

    /// The statements that fix the texts of values, to be run after `BEGIN`.
    pub(super) fn settings(&self) -> &str {
        &self.settings
    }

    /// The statements that begin one of the sink's transactions.
    pub(super) fn begin(&self) -> &str {
        &self.begin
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

    /// Runs statements, and returns their rows. A null becomes an empty text.
    pub(super) async fn read(&self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
        // The client's own error would look like a lost connection.
        if sql.contains('\0') {
            return Err(DbError::Setting(
                "a name or text in the stream contains a zero byte".to_owned(),
            ));
        }
        self.session.texts(sql).await
    }

    /// Like [`Self::read`], for rows of `N` columns.
    pub(super) async fn rows<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>, DbError> {
        let rows = self.read(sql).await?.into_iter();
        rows.map(|row| {
            row.try_into()
                .map_err(|_| DbError::Statement("a result has unexpected columns".into()))
        })
        .collect()
    }

    /// Returns the only value of a query, unless it has no row.
    pub(super) async fn value(&self, sql: &str) -> Result<Option<String>, DbError> {
        Ok(self.rows(sql).await?.pop().map(|[value]| value))
    }

    pub(super) async fn run(&self, sql: &str) -> Result<(), DbError> {
        if !sql.is_empty() {
            self.read(sql).await?;
        }
        Ok(())
    }

    /// Runs statements that the transaction can do without. The inner error is a refusal or a lock timeout.
    pub(super) async fn attempt(&self, sql: &str) -> Result<Result<Vec<Vec<String>>, DbError>, DbError> {
        // A syntax error would also discard a savepoint in the same request.
        self.run("SAVEPOINT attempt").await?;
        match self.read(&format!("{sql}; RELEASE attempt")).await {
            Err(error) if is_permanent(&error) || is_timeout(&error) => {
                self.run("ROLLBACK TO attempt; RELEASE attempt").await?;
                Ok(Err(error))
            }
            other => other.map(Ok),
        }
    }

    /// Asks for a new connection after this transaction.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(super) async fn close(self) {
        Box::new(self.session).close().await;
    }
}
