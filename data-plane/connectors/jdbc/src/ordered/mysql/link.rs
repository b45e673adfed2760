//! The connection, with settings under which values and DDL do not depend on the server's configuration.

use std::sync::Arc;

use tokio::time::timeout;

use super::dialect::MySqlDialect;
use super::errors::refusal;
use super::requests::Request;
use crate::error::{DbError, RowError};
use crate::mysql::MySqlSession;
use crate::ordered::OrderedSettings;
use crate::ordered::names::digest;
use crate::session::{OPEN_TIMEOUT, Session};
use crate::sink::locks::LockWait;

/// The idle timeout releases the lock of a frozen sink whose successor may not kill it, because it is another user.
const SETTINGS: &str = "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci, time_zone = '+00:00', autocommit = 0, \
    sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES', completion_type = 0, unique_checks = 1, \
    sql_safe_updates = 0, sql_big_selects = 1, sql_quote_show_create = 1, sql_notes = 1, wait_timeout = 600, \
    explicit_defaults_for_timestamp = 1";
/// Keeps a derived name within the limit of 64 characters.
const MAX_OWN_CHARS: usize = 54;
/// Space reserved for packet overhead.
pub(super) const PACKET_MARGIN: usize = 1024;

pub(super) struct Link {
    pub(super) session: MySqlSession,
    pub(super) request: Request,
    pub(super) database: String,
    /// The name of the table with the sink's state.
    pub(super) own: String,
    pub(super) is_mariadb: bool,
    pub(super) max_packet: usize,
    /// Whether the server logs statements, and warns about some that change no value.
    pub(super) logs_statements: bool,
    /// Whether a query checks that updated rows exist, because the result of an update has left that in doubt.
    pub(super) counts_before_updates: bool,
}

impl Link {
    pub(super) async fn open(settings: &OrderedSettings) -> Result<Self, DbError> {
        let opened = timeout(OPEN_TIMEOUT, Box::pin(Self::connect(settings))).await;
        opened.map_err(|error| DbError::timed_out(&settings.connection.url, error))?
    }

    async fn connect(settings: &OrderedSettings) -> Result<Self, DbError> {
        let mut link = Self {
            session: MySqlSession::open(&settings.connection).await?,
            request: Request::default(),
            database: String::new(),
            own: own_table(&settings.schema),
            is_mariadb: false,
            max_packet: usize::MAX,
            logs_statements: false,
            counts_before_updates: false,
        };
        let server = "SELECT VERSION(), DATABASE(), @@max_allowed_packet, @@binlog_format";
        let [version, database, packet, format] = link.rows::<4>(server).await?.pop().unwrap_or_default();
        (link.database, link.is_mariadb) = (database, version.contains("MariaDB"));
        (link.max_packet, link.logs_statements) =
            (packet.parse().unwrap_or(usize::MAX), format == "STATEMENT");
        let numbers = Vec::from_iter(
            version
                .split(['.', '-'])
                .map_while(|part| part.parse::<u32>().ok()),
        );
        let oldest = if link.is_mariadb { [10, 6, 9] } else { [8, 0, 23] };
        if numbers[..] < oldest[..] {
            return Err(DbError::Setting(format!(
                "the target has version {version}, but an ordered copy needs MySQL 8.0.23, MariaDB 10.6.9 or later"
            )));
        }
        link.run(SETTINGS).await?;
        for limit in LockWait::Alteration
            .sql(&settings.connection)
            .split_terminator("; ")
        {
            link.run(limit).await?;
        }
        // This allows wide tables whose actual rows fit a page. MySQL demands a privilege for it.
        refusal(link.run("SET innodb_strict_mode = 0").await)?;
        Ok(link)
    }

    pub(super) async fn dialect(&mut self) -> Result<Arc<MySqlDialect>, DbError> {
        let sql = "SELECT collation_name, character_set_name FROM information_schema.collation_character_set_applicability";
        // MariaDB lists the collations that several character sets share without their prefix.
        let full_name = |[name, set]: [String; 2]| {
            if name.starts_with("uca") {
                format!("{set}_{name}")
            } else {
                name.replace("utf8_", "utf8mb3_")
            }
        };
        let collations = self.rows(sql).await?.into_iter().map(full_name).collect();
        let case = self.value("SELECT @@lower_case_table_names").await?;
        Ok(Arc::new(MySqlDialect {
            is_mariadb: self.is_mariadb,
            folds_table_names: case != "0",
            collations,
        }))
    }

    /// The server would close the connection at a request that is too long, which would look like an outage.
    pub(super) async fn send(&mut self, sql: &[u8]) -> Result<(), DbError> {
        debug_assert!(self.request.is_empty(), "queued statements are sent first");
        if sql.len() + PACKET_MARGIN > self.max_packet {
            let problem = format!(
                "a statement of {} bytes exceeds the target's `max_allowed_packet`",
                sql.len()
            );
            return Err(DbError::Row(RowError::new(None, problem)));
        }
        self.session.send(sql).await
    }

    /// Runs one statement, and returns the number of rows that it changed.
    pub(super) async fn run(&mut self, sql: &str) -> Result<u64, DbError> {
        self.send(sql.as_bytes()).await?;
        let (affected, _) = self.session.counts()?;
        while self.session.next_row().await?.is_some() {}
        Ok(affected)
    }

    /// Runs one statement, and commits in the same round trip unless it fails.
    pub(super) async fn run_and_commit(&mut self, sql: &str) -> Result<(), DbError> {
        self.run(&format!("{sql}; COMMIT")).await?;
        self.session.next_row().await.map(drop)
    }

    /// Runs one query, and returns its first `N` columns. A null becomes an empty text.
    pub(super) async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, DbError> {
        self.send(sql.as_bytes()).await?;
        self.next_result().await
    }

    /// Like [`Link::rows`], for the next statement of a request that has been sent.
    pub(super) async fn next_result<const N: usize>(&mut self) -> Result<Vec<[String; N]>, DbError> {
        let mut rows = Vec::new();
        while let Some(row) = self.session.next_row().await? {
            let cell = |at: usize| row.get(at).and_then(Option::as_deref).unwrap_or_default();
            rows.push(std::array::from_fn(|at| {
                String::from_utf8_lossy(cell(at)).into_owned()
            }));
        }
        Ok(rows)
    }

    /// Empty if the query has no row.
    pub(super) async fn value(&mut self, sql: &str) -> Result<String, DbError> {
        Ok(self
            .rows(sql)
            .await?
            .pop()
            .map(|[value]| value)
            .unwrap_or_default())
    }

    pub(super) async fn close(self) {
        Box::new(self.session).close().await;
    }
}

/// Returns a name that is valid, and distinct also on a server that ignores case.
fn own_table(schema: &str) -> String {
    let plain = schema
        .chars()
        .filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-'));
    match String::from_iter(plain.take(MAX_OWN_CHARS)) {
        plain if plain == schema => plain,
        plain => format!("{plain}_{}", digest(schema)),
    }
}

pub(super) fn number<T: std::str::FromStr>(cell: &Option<Vec<u8>>) -> Option<T> {
    str::from_utf8(cell.as_ref()?).ok()?.parse().ok()
}
