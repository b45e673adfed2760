//! The sink's own table, its lock, and the transactions that keep its state in step with the rows.

use std::collections::BTreeSet;

use bytes::Bytes;
use towpath_connect::{ConnectorError, TopicPartition};
use towpath_copy::sink::{Checkpoint, Mark, Role, Stored};

use super::Session;
use super::changes::STATEMENT_BYTES;
use super::errors::{NO_SUCH_TABLE, code, refusal, target_error};
use super::link::{Link, number};
use super::requests::{Owner, Request};
use super::sql::{literal, quoted};
use crate::error::DbError;
use crate::ordered::OrderedSettings;
use crate::ordered::faults::{ActionError, Result, TableError};
use crate::ordered::names::{digest, joined};
use crate::sink::text::hex;

/// The state is one table, so that a dump restores it at once. The kinds of rows are `stream`, `foldings`, `table`,
/// `mark`, and `seen` for what a table was like after the sink's last DDL.
const COLUMNS: &str = "(kind varchar(16) NOT NULL, number bigint unsigned NOT NULL DEFAULT 0, \
    is_staging bool NOT NULL DEFAULT false, token bigint, next_offset bigint, source_position bigint unsigned, \
    source_time datetime(6), table_name longtext, status varchar(16), reason longtext, state longblob, \
    PRIMARY KEY (kind, number, is_staging)) ENGINE = InnoDB CHARACTER SET utf8mb4";
/// The end of the year 9999, in microseconds.
const MAX_TIME: i64 = 253_402_300_799_000_000;
/// How long to wait for a killed predecessor's rollback before reporting it.
const TAKEOVER_SECONDS: u32 = 5;

/// The primary key of a table's row.
pub(super) fn row_key(kind: &str, mark: Mark) -> String {
    format!("'{kind}', {}, {}", mark.number, mark.role == Role::Staging)
}

pub(super) fn to_mark(number: u64, is_staging: bool) -> Mark {
    let role = if is_staging { Role::Staging } else { Role::Visible };
    Mark { number, role }
}

/// Forgets the position and the source. Returns `false` if a task has written meanwhile.
pub(crate) async fn reset(
    settings: &OrderedSettings,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<bool, ConnectorError> {
    let mut link = Link::open(settings).await.map_err(target_error)?;
    let (stored, _) = link.read_state().await.map_err(target_error)?.unwrap_or_default();
    let (state, mut is_reset) = (stored.reset_stream(offsets)?, true);
    if !stored.stream.is_empty() {
        let values = format!(
            "token = {}, next_offset = NULL, state = x'{}'",
            !stored.token,
            hex(&state)
        );
        let sql = link.stream_update(stored.token, &values);
        is_reset = link.run(&sql).await.map_err(target_error)? == 1;
        link.run("COMMIT").await.map_err(target_error)?;
    }
    link.close().await;
    Ok(is_reset)
}

impl Link {
    fn lock_name(&self) -> String {
        literal(&format!("{}_{}", self.own, digest(&self.database)))
    }

    /// Ends the session of a predecessor, which may be frozen. A user may kill its own sessions.
    pub(super) async fn take_lock(&mut self) -> Result<(), DbError> {
        let name = self.lock_name();
        let holder = self.value(&format!("SELECT IS_USED_LOCK({name})")).await?;
        if let Ok(id) = holder.parse::<u64>() {
            refusal(self.run(&format!("KILL {id}")).await)?;
        }
        if self
            .value(&format!("SELECT GET_LOCK({name}, {TAKEOVER_SECONDS})"))
            .await?
            == "1"
        {
            return Ok(());
        }
        let message = format!(
            "session {holder} of an earlier task still holds the copy's lock; wait for it, or kill it"
        );
        Err(DbError::Busy(message.into()))
    }

    pub(super) async fn create_state(&mut self) -> Result<(), DbError> {
        if let Some(problem) = self.missing_privileges().await? {
            return Err(DbError::Setting(problem));
        }
        let own = quoted(&self.own);
        self.run(&format!("CREATE TABLE IF NOT EXISTS {own} {COLUMNS}"))
            .await?;
        let insert = format!("INSERT INTO {own} (kind, token) VALUES ('stream', 0)");
        self.run(&insert).await.map(drop)
    }

    /// Reads the state and the marks in one statement, without changing anything.
    pub(super) async fn read_state(&mut self) -> Result<Option<(Stored, BTreeSet<Mark>)>, DbError> {
        let sql = format!(
            "SELECT kind, number, is_staging, token, state FROM {}",
            quoted(&self.own)
        );
        match self.send(sql.as_bytes()).await {
            Err(error) if code(&error) == NO_SUCH_TABLE => return Ok(None),
            sent => sent?,
        }
        let (mut stored, mut marks, mut token) = (Stored::default(), BTreeSet::new(), None);
        while let Some(mut row) = self.session.next_row().await? {
            let state = Bytes::from(row[4].take().unwrap_or_default());
            match row[0].as_deref().unwrap_or_default() {
                b"stream" => (token, stored.stream) = (number(&row[3]), state),
                b"foldings" => stored.foldings = state,
                b"table" => stored.tables.push(state),
                b"mark" => {
                    marks.extend(number(&row[1]).map(|table| to_mark(table, number(&row[2]) == Some(1_u8))));
                }
                _ => {}
            }
        }
        Ok(token.map(|token| (Stored { token, ..stored }, marks)))
    }

    pub(super) async fn forget(&mut self, kind: &str, marks: &[Mark]) -> Result<(), DbError> {
        if marks.is_empty() {
            return Ok(());
        }
        let key = |mark: &Mark| {
            format!(
                "number = {} AND is_staging = {}",
                mark.number,
                mark.role == Role::Staging
            )
        };
        let (own, keys) = (quoted(&self.own), joined(marks.iter().map(key), " OR "));
        let sql = format!("DELETE FROM {own} WHERE kind = '{kind}' AND ({keys})");
        self.run(&sql).await.map(drop)
    }

    /// The statement that updates the stream's row, if that has the expected token.
    fn stream_update(&self, expected: i64, values: &str) -> String {
        let own = quoted(&self.own);
        format!("UPDATE {own} SET {values} WHERE kind = 'stream' AND token = {expected}")
    }
}

impl Session {
    /// Queues the check of the fence. Only the commit stores the new token, because DDL would commit it early.
    pub(super) async fn begin(&mut self, expected: i64, token: i64) -> Result<(), ActionError> {
        (self.committed_token, self.token) = (expected, token);
        let sql = format!(
            "SELECT COUNT(*) FROM {} WHERE kind = 'stream' AND token = {expected} AND IS_USED_LOCK({}) = CONNECTION_ID() FOR UPDATE",
            quoted(&self.link.own),
            self.link.lock_name()
        );
        self.link.queue_text(Owner::Fence, sql).await
    }

    pub(super) async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), ActionError> {
        let own = quoted(&self.link.own);
        let mut statements = Vec::<String>::new();
        for table in &checkpoint.tables {
            let texts = [table.name.name.as_str(), table.status.as_str(), &table.reason];
            let (texts, state) = (joined(texts.map(literal), ", "), hex(&table.state));
            let row = format!("('table', {}, {texts}, x'{state}')", table.number);
            match statements.last_mut() {
                Some(sql) if sql.len() + row.len() < STATEMENT_BYTES => sql.extend([",", &row]),
                Some(_) | None => statements.push(format!(
                    "REPLACE INTO {own} (kind, number, table_name, status, reason, state) VALUES {row}"
                )),
            }
        }
        for number in &checkpoint.removed {
            statements.push(format!(
                "DELETE FROM {own} WHERE kind IN ('table', 'seen') AND number = {number}"
            ));
        }
        if let Some(foldings) = checkpoint.foldings.as_deref().map(hex) {
            statements.push(format!(
                "REPLACE INTO {own} (kind, state) VALUES ('foldings', x'{foldings}')"
            ));
        }
        if !self.marks.is_empty() {
            statements.push(format!("DELETE FROM {own} WHERE kind = 'mark'"));
        }
        for statement in statements {
            self.link.queue_text(Owner::Target, statement).await?;
        }
        let values = format!(
            "token = {}, next_offset = {}, source_position = {}, state = x'{}', \
             source_time = TIMESTAMP '1970-01-01 00:00:00' + INTERVAL NULLIF({}, 0) MICROSECOND",
            self.token,
            checkpoint.offset,
            checkpoint.position,
            hex(&checkpoint.stream),
            checkpoint.time.clamp(0, MAX_TIME)
        );
        let update = self.link.stream_update(self.committed_token, &values);
        self.link.queue_text(Owner::Fence, update).await?;
        self.link.flush().await?;
        self.link.run("COMMIT").await?;
        self.committed_token = self.token;
        self.marks.clear();
        self.watch.has_rows.extend(self.written.drain());
        Ok(())
    }

    pub(super) async fn rollback(&mut self) -> Result<(), DbError> {
        self.written.clear();
        self.link.request = Request::default();
        self.link.run("ROLLBACK").await.map(drop)
    }

    /// Call this before anything that commits, which would store rows without their position.
    pub(super) fn require_no_rows(&self) -> Result<()> {
        if self.written.is_empty() {
            return Ok(());
        }
        Err(TableError::diverged(
            "its definition changed within a transaction",
        ))
    }

    /// Runs DDL after which the stored state no longer describes these tables, until the next commit.
    pub(super) async fn run_marked(&mut self, marks: &[Mark], sql: &str) -> Result<()> {
        self.require_no_rows()?;
        let new = Vec::from_iter(marks.iter().copied().filter(|mark| !self.marks.contains(mark)));
        if !new.is_empty() {
            let keys = joined(new.iter().map(|mark| row_key("mark", *mark)), "), (");
            let insert = format!(
                "REPLACE INTO {} (kind, number, is_staging) VALUES ({keys})",
                quoted(&self.link.own)
            );
            self.link.run_and_commit(&insert).await?;
            self.marks.extend(&new);
        }
        // DDL is atomic, so a refused statement has changed nothing.
        let Some(error) = refusal(self.link.run(sql).await)? else {
            return Ok(());
        };
        self.link.forget("mark", &new).await?;
        self.link.run("COMMIT").await?;
        self.marks.retain(|mark| !new.contains(mark));
        Err(error.into())
    }
}
