//! The connection to MySQL. Its session settings make values and DDL independent of the server's configuration.

pub(super) mod requests;

use tokio::time::timeout;
use towpath_sql_client::connection::OPEN_TIMEOUT;
use towpath_sql_client::error::{DbError, RowError};
use towpath_sql_client::locks::LockWait;
use towpath_sql_client::mysql::MySqlClient;
use towpath_sql_client::mysql::results::TextRow;
use towpath_sql_target::settings::OrderedSettings;

use crate::errors::refusal;
use crate::link::requests::Queue;
use crate::names::Names;

/// The session settings. `wait_timeout` frees a frozen task's lock if the next task lacks the privilege to kill it.
const SETTINGS: &str = "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci, time_zone = '+00:00', autocommit = 0, \
    sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES', completion_type = 0, unique_checks = 1, \
    sql_safe_updates = 0, sql_big_selects = 1, sql_quote_show_create = 1, sql_notes = 1, wait_timeout = 600, \
    explicit_defaults_for_timestamp = 1";
/// Space reserved for packet overhead.
const PACKET_MARGIN: usize = 1024;

/// One connection, with the statements that are queued for it.
///
/// The caller must flush queued statements before it sends any other, so that the server sees all of them in order. A
/// link knows nothing about tables or transactions: a function that takes only `&mut Link` changes no other state.
pub(super) struct Link {
    client: MySqlClient,
    server: Server,
    names: Names,
    /// The ID of the connection that must hold the sink's lock: this one, unless it runs a job.
    lock_holder: String,
    queue: Queue,
    /// Whether `Action::NoWait` has lowered the lock timeouts.
    has_short_waits: bool,
}

/// What the server reported when the connection was opened.
struct Server {
    /// The server's ID for this connection.
    id: String,
    is_mariadb: bool,
    max_packet: usize,
    /// Whether `binlog_format` is `STATEMENT`. That format causes harmless warnings, so warnings are then ignored.
    logs_statements: bool,
    /// The lines of `SHOW GRANTS`.
    grants: Vec<String>,
}

impl Link {
    pub(super) async fn open(settings: &OrderedSettings) -> Result<Self, DbError> {
        let opened = timeout(OPEN_TIMEOUT, Box::pin(Self::connect(settings))).await;
        opened.map_err(|error| DbError::timed_out(&settings.connection.url, error))?
    }

    async fn connect(settings: &OrderedSettings) -> Result<Self, DbError> {
        let mut link = Self {
            client: MySqlClient::open(&settings.connection).await?,
            server: Server {
                id: String::new(),
                is_mariadb: false,
                max_packet: usize::MAX,
                logs_statements: false,
                grants: Vec::new(),
            },
            names: Names::new(&settings.schema, ""),
            lock_holder: String::new(),
            queue: Queue::default(),
            has_short_waits: false,
        };

        let server = "SELECT VERSION(), DATABASE(), @@max_allowed_packet, @@binlog_format, CONNECTION_ID()";
        let [version, database, packet, format, id] = link.rows(server).await?.pop().unwrap_or_default();
        link.names = Names::new(&settings.schema, &database);
        link.lock_holder.clone_from(&id);
        link.server = Server {
            id,
            is_mariadb: version.contains("MariaDB"),
            max_packet: packet.parse().unwrap_or(usize::MAX),
            logs_statements: format == "STATEMENT",
            // Ignore a failure, because only the swap of a table needs the grants.
            grants: link.rows::<1>("SHOW GRANTS").await.unwrap_or_default().concat(),
        };

        let numbers: Vec<_> = version
            .split(['.', '-'])
            .map_while(|part| part.parse::<u32>().ok())
            .collect();
        let oldest = if link.is_mariadb() { [10, 6, 9] } else { [8, 0, 23] };
        if numbers[..] < oldest[..] {
            return Err(DbError::Setting(format!(
                "the target has version {version}, but an ordered copy needs MySQL 8.0.23, MariaDB 10.6.9 or later"
            )));
        }

        let limits = LockWait::Alteration.sql(&settings.connection);
        let statements = Vec::from_iter([SETTINGS].into_iter().chain(limits.split_terminator("; ")));
        link.send(statements.join("; ").as_bytes()).await?;
        for _ in statements {
            link.next_result::<0>().await?;
        }

        // Allows wide tables whose actual rows fit a page. Failure is ignored, because MySQL requires a privilege for
        // this.
        refusal(link.run("SET innodb_strict_mode = 0").await)?;
        // Disable snapshot isolation checks, because a merge updates the token long after its snapshot, which recent
        // versions of MariaDB reject by default.
        if link.is_mariadb() {
            refusal(link.run("SET innodb_snapshot_isolation = 0").await)?;
        }
        Ok(link)
    }

    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.server.is_mariadb
    }

    pub(super) fn grants_at_login(&self) -> &[String] {
        &self.server.grants
    }

    pub(super) fn max_packet(&self) -> usize {
        self.server.max_packet
    }

    pub(super) fn lock_holder(&self) -> &str {
        &self.lock_holder
    }

    /// Makes this the connection of a job, which relies on another connection's lock.
    pub(super) fn work_for(&mut self, lock_holder: String) {
        self.lock_holder = lock_holder;
    }

    pub(super) fn is_job(&self) -> bool {
        self.lock_holder != self.server.id
    }

    /// Whether a statement can be sent at once. An interrupted call can leave results unread, or statements queued.
    pub(super) fn is_idle(&self) -> bool {
        !self.client.is_reading && self.queue.is_empty()
    }

    /// Sends a request. Rejects an oversized one, because the server would disconnect, which looks like an outage.
    pub(super) async fn send(&mut self, sql: &[u8]) -> Result<(), DbError> {
        debug_assert!(self.queue.is_empty(), "queued statements are sent first");
        if sql.len() + PACKET_MARGIN > self.server.max_packet {
            let problem = format!(
                "a statement of {} bytes exceeds the target's `max_allowed_packet`",
                sql.len()
            );
            return Err(DbError::Row(RowError::new(None, problem)));
        }
        self.client.send(sql).await
    }

    /// Runs one statement, and returns the number of rows that it changed.
    pub(super) async fn run(&mut self, sql: &str) -> Result<u64, DbError> {
        self.send(sql.as_bytes()).await?;
        let (affected, _) = self.client.counts()?;
        while self.client.next_row().await?.is_some() {}
        Ok(affected)
    }

    /// Runs one statement, and commits in the same round trip unless it fails.
    pub(super) async fn run_and_commit(&mut self, sql: &str) -> Result<(), DbError> {
        self.run(&format!("{sql}; COMMIT")).await?;
        self.client.next_row().await.map(drop)
    }

    /// Runs one query, and returns its first `N` columns. A null becomes an empty text.
    pub(super) async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, DbError> {
        self.send(sql.as_bytes()).await?;
        self.next_result().await
    }

    /// Like [`Link::rows`], for the next statement of a request that has been sent.
    pub(super) async fn next_result<const N: usize>(&mut self) -> Result<Vec<[String; N]>, DbError> {
        let mut rows = Vec::new();
        while let Some(row) = self.client.next_row().await? {
            let cell = |at: usize| row.get(at).and_then(Option::as_deref).unwrap_or_default();
            rows.push(std::array::from_fn(|at| {
                String::from_utf8_lossy(cell(at)).into_owned()
            }));
        }
        Ok(rows)
    }

    /// Returns the next row of a request that has been sent, or `None` at the end of a statement's result.
    pub(super) async fn next_row(&mut self) -> Result<Option<TextRow>, DbError> {
        self.client.next_row().await
    }

    /// Returns a query's single value, or an empty string if there is no row.
    pub(super) async fn value(&mut self, sql: &str) -> Result<String, DbError> {
        Ok(self
            .rows(sql)
            .await?
            .pop()
            .map(|[value]| value)
            .unwrap_or_default())
    }

    pub(super) fn has_short_waits(&self) -> bool {
        self.has_short_waits
    }

    /// Lowers the lock timeouts. DDL still waits one second, because it would otherwise never succeed on a busy table.
    pub(super) async fn shorten_waits(&mut self) -> Result<(), DbError> {
        if !std::mem::replace(&mut self.has_short_waits, true) {
            let row_seconds = u8::from(!self.server.is_mariadb);
            let sql = format!(
                "SET @table_wait = @@lock_wait_timeout, @row_wait = @@innodb_lock_wait_timeout, \
                 lock_wait_timeout = 1, innodb_lock_wait_timeout = {row_seconds}"
            );
            self.run(&sql).await?;
        }
        Ok(())
    }

    pub(super) async fn restore_waits(&mut self) -> Result<(), DbError> {
        if std::mem::take(&mut self.has_short_waits) {
            let sql = "SET lock_wait_timeout = @table_wait, innodb_lock_wait_timeout = @row_wait";
            self.run(sql).await?;
        }
        Ok(())
    }

    pub(super) async fn close(self) {
        self.client.close().await;
    }
}

pub(super) fn number<T: std::str::FromStr>(cell: &Option<Vec<u8>>) -> Option<T> {
    str::from_utf8(cell.as_ref()?).ok()?.parse().ok()
}
