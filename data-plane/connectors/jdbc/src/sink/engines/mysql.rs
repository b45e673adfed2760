//! Writes to MySQL and MariaDB. Values are inlined as literals, and several statements are sent per request.
//! Consecutive inserts or upserts can share a statement, because the server executes the rows of an `INSERT` in order.

mod catalog;
mod literals;
mod probe;
mod refused;
mod repeated_hour;
pub(crate) mod verify;

use async_trait::async_trait;
use mysql_async::Value;
use mysql_async::prelude::Queryable;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, RowError};
use towpath_sql_client::mysql::{MySqlClient, errors, watched};
use towpath_sql_client::silence::SilenceTimeouts;
use towpath_sql_client::table::TableId;

use crate::sink::store::{
    Action, Coupling, Descriptions, Part, Queued, Step, Store, Suspects, TableFacts, Target, UniqueKey,
    WriteError,
};
use literals::Literals;
use repeated_hour::RepeatedHours;

/// Enables strict mode, as the Java drivers do. Otherwise a value that does not fit is truncated instead of rejected.
const BE_STRICT: &str = "SET sql_mode = CONCAT(@@session.sql_mode, ',STRICT_TRANS_TABLES')";

/// Session settings that make values, defaults and conversions independent of the server's configuration.
const BE_NEUTRAL: &str = "SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION,\
     ALLOW_INVALID_DATES'";

/// The largest number of MySQL, which overflows in [`key_guard`].
const KEY_GUARD: &str = "18446744073709551615";
/// A number that overflows if the row of an [`Action::Patch`] is missing.
const ROW_GUARD: &str = "18446744073709551614";

/// The maximum statement length. Longer statements are no faster.
const MAX_BYTES: usize = 4 << 20;
/// The request length above which no further statement is added. Long multi-statement requests are slow, because the
/// server reallocates the remaining text for each statement.
const MAX_SCRIPT_BYTES: usize = 64 << 10;
/// Space reserved for packet overhead.
const PACKET_MARGIN: usize = 1024;
/// The maximum columns in one [`RepeatedHours`] query, far below the server's limit of 4,096.
const SLOTS_PER_QUERY: usize = 1000;

pub(crate) struct MySqlStore {
    session: MySqlClient,
    silence: SilenceTimeouts,
    literals: Literals,
    /// The maximum request length that the server accepts.
    max_bytes: usize,
    /// Whether strict mode is on. Without it, only single-row statements reject a null for a NOT NULL column.
    is_strict: bool,
    /// The cache of ambiguous DST times. `None` if the session's zone has none or instants are not preserved.
    repeated_hours: Option<RepeatedHours>,
}

/// Statements that have not been sent yet.
#[derive(Default)]
struct Request<'p> {
    sql: String,
    /// The suffix that will close the last statement, while rows can still be added to it.
    open_end: Option<String>,
    /// The table of the first statement.
    table: Option<&'p TableId>,
    has_other_tables: bool,
    /// The action of the last statement.
    action: Option<Action>,
    /// Whether `sql` begins with the [`Queued`] statements.
    has_queued: bool,
}

impl<'p> Request<'p> {
    fn end_statement(&mut self) {
        self.sql.push_str(&self.open_end.take().unwrap_or_default());
    }

    fn add(&mut self, table: &'p TableId, shape: &Shape, row: &str) {
        if self.open_end.is_some() {
            self.sql.push(',');
        } else {
            if !self.sql.is_empty() {
                self.sql.push(';');
            }
            self.has_other_tables |= *self.table.get_or_insert(table) != table;
            self.sql.push_str(&shape.begin);
            self.open_end = Some(shape.end.clone());
        }
        self.sql.push_str(row);
    }
}

impl MySqlStore {
    pub(crate) async fn open(connection: &Connection) -> Result<Self, DbError> {
        let mut session = MySqlClient::open(connection).await?;
        let sql = "SELECT @@session.sql_mode, @@max_allowed_packet, \
             IF(@@session.time_zone = 'SYSTEM', @@system_time_zone, @@session.time_zone)";
        let answer: Option<(String, u64, Option<String>)> = {
            let (conn, watchdog) = session.conn()?;
            let result = watched(watchdog, conn.query_first(sql)).await;
            result.map_err(|error| errors::while_running(error, &session.display_url))?
        };

        let (mode, packet, zone) = answer.unwrap_or_default();
        let packet = usize::try_from(packet).unwrap_or(usize::MAX);
        let is_fixed_zone = zone.is_some_and(|zone| zone == "UTC" || zone.contains(':'));
        let literals = Literals {
            backslash_escapes: !mode.contains("NO_BACKSLASH_ESCAPES"),
            preserves_instants: connection.properties.flag("preserveInstants") != Some(false),
        };

        let mut store = Self {
            silence: SilenceTimeouts::from_mysql(&mut session, connection).await?,
            session,
            literals,
            max_bytes: packet.saturating_sub(PACKET_MARGIN).max(PACKET_MARGIN),
            is_strict: mode.contains("STRICT_"),
            repeated_hours: (!is_fixed_zone).then(|| RepeatedHours::new(literals)),
        };

        if !store.is_strict && connection.properties.flag("jdbcCompliantTruncation") != Some(false) {
            store.run(BE_STRICT).await?;
            store.is_strict = true;
        }
        store.choose_isolation().await?;
        Ok(store)
    }

    pub(crate) async fn use_neutral_session(&mut self) -> Result<(), DbError> {
        self.run(BE_NEUTRAL).await?;
        (
            self.literals.backslash_escapes,
            self.is_strict,
            self.repeated_hours,
        ) = (true, true, None);
        Ok(())
    }

    /// Uses READ COMMITTED, because the gap locks of REPEATABLE READ make tasks that write neighboring rows wait or
    /// deadlock. The level is left unchanged with `binlog_format=STATEMENT`, where InnoDB rejects READ COMMITTED
    /// writes.
    async fn choose_isolation(&mut self) -> Result<(), DbError> {
        let format = self.read("SHOW SESSION VARIABLES LIKE 'binlog_format'").await?;
        if format.iter().flatten().any(|value| value == "STATEMENT") {
            return Ok(());
        }
        self.run("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
            .await
    }

    async fn write_text(&mut self, sql: String, action: Option<Action>) -> Result<(), DbError> {
        let (conn, watchdog) = self.session.conn()?;
        let result = watched(watchdog, conn.query_drop(sql)).await;
        result.map_err(|error| refused::while_writing(error, action, &self.session.display_url))
    }
}

#[async_trait]
impl Store for MySqlStore {
    async fn describe(&mut self, table: &TableId) -> Result<Option<TableFacts>, DbError> {
        Ok(catalog::describe(&mut self.session, &[table])
            .await?
            .remove(table))
    }

    async fn describe_many(&mut self, tables: &[&TableId]) -> Result<Descriptions, DbError> {
        catalog::describe(&mut self.session, tables).await
    }

    async fn unique_keys_many(
        &mut self,
        tables: &[&TableId],
    ) -> Result<Option<Vec<Vec<UniqueKey>>>, DbError> {
        catalog::unique_keys(&mut self.session, tables).await.map(Some)
    }

    fn silence_timeouts(&self) -> &SilenceTimeouts {
        &self.silence
    }

    async fn run(&mut self, sql: &str) -> Result<(), DbError> {
        self.write_text(sql.to_owned(), None).await
    }

    async fn read(&mut self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
        let (conn, watchdog) = self.session.conn()?;
        let result = watched(watchdog, conn.query::<mysql_async::Row, _>(sql)).await;
        let rows = result.map_err(|error| errors::while_running(error, &self.session.display_url))?;
        let cells = |row: mysql_async::Row| {
            let texts = row.unwrap().into_iter().map(|value| match value {
                Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                _ => String::new(),
            });
            texts.collect()
        };
        Ok(rows.into_iter().map(cells).collect())
    }

    async fn write(&mut self, parts: &[Part]) -> Result<(), WriteError> {
        self.look_up_repeated_hours(parts).await?;
        let mut request = Request::default();
        for part in parts {
            self.add_part(&mut request, part).await?;
        }
        self.send(&mut request).await
    }

    async fn write_after(&mut self, queued: &mut Queued, part: &Part) -> Result<(), WriteError> {
        self.look_up_repeated_hours(std::slice::from_ref(part)).await?;
        let mut request = Request {
            sql: queued.sql(),
            has_queued: true,
            ..Request::default()
        };
        let written = match self.add_part(&mut request, part).await {
            Ok(()) => self.send(&mut request).await,
            failed => failed,
        };

        // A row that cannot be encoded fails the write before the request is sent.
        if !request.has_queued {
            *queued = Queued::default();
        }
        written
    }

    async fn probe(&mut self, queued: &mut Queued, part: &Part) -> Result<Suspects, DbError> {
        queued.push(&["SAVEPOINT probe"]);
        let first = probe::first_rejected_row(self, queued, part).await?;
        queued.push(&["ROLLBACK TO SAVEPOINT probe", "RELEASE SAVEPOINT probe"]);
        Ok(Suspects {
            rows: first.into_iter().collect(),
            is_partial: first.is_some(),
        })
    }

    async fn close(self: Box<Self>) {
        self.session.close().await;
    }
}

impl MySqlStore {
    async fn look_up_repeated_hours(&mut self, parts: &[Part]) -> Result<(), DbError> {
        let unknown = self
            .repeated_hours
            .as_mut()
            .map(|hours| hours.unknown_slots(parts));
        for slots in unknown.unwrap_or_default().chunks(SLOTS_PER_QUERY) {
            let answers = self.read(&RepeatedHours::query(slots)).await?.concat();
            if let Some(hours) = &mut self.repeated_hours {
                hours.learn(slots, &answers);
            }
        }
        Ok(())
    }

    /// Adds the rows to the request, which is sent whenever it is full.
    async fn add_part<'p>(&mut self, request: &mut Request<'p>, part: &'p Part) -> Result<(), WriteError> {
        let step = &part.step;
        let target = &part.step.target;
        let shape = Shape::new(target, step.action);
        let shares_statement = matches!(step.action, Action::Insert | Action::Upsert)
            && target.coupling < Coupling::PerRecord
            && self.is_strict;

        let mut text = String::new();
        for row in part.rows.clone() {
            text.clear();
            self.append(&mut text, step, row)
                .map_err(|error| part.error(error))?;
            let length = shape.begin.len() + text.len() + shape.end.len();
            if length > self.max_bytes {
                let problem = "the row is larger than the database accepts; raise its `max_allowed_packet`";
                return Err(part.error(DbError::Row(RowError::new(None, problem))));
            }

            let limit = match request.open_end {
                Some(_) => MAX_BYTES,
                None => MAX_SCRIPT_BYTES,
            };
            let is_ambiguous = self
                .repeated_hours
                .as_ref()
                .is_some_and(|hours| hours.affect(step, row));
            if is_ambiguous || request.sql.len() + length > limit.min(self.max_bytes) {
                self.send(request).await?;
            }

            request.add(&target.table, &shape, &text);
            request.action = Some(step.action);
            if is_ambiguous {
                self.run(repeated_hour::FIX_OFFSET).await?;
                let sent = self.send(request).await;
                self.run(repeated_hour::RESTORE_ZONE).await?;
                sent?;
            } else if !shares_statement {
                request.end_statement();
            }
        }

        request.end_statement();
        Ok(())
    }

    async fn send(&mut self, request: &mut Request<'_>) -> Result<(), WriteError> {
        request.end_statement();
        let request = std::mem::take(request);
        if request.sql.is_empty() {
            return Ok(());
        }
        let table = request.table.filter(|_| !request.has_other_tables);
        self.write_text(request.sql, request.action)
            .await
            .map_err(|error| WriteError {
                table: table.cloned().map(Box::new),
                error,
            })
    }

    /// Appends the part of a statement that depends on the row.
    fn append(&self, sql: &mut String, step: &Step, row: usize) -> Result<(), DbError> {
        let target = &step.target;
        let cells = step.row(row);
        let literal =
            |sql: &mut String, index: usize| self.literals.append(sql, &cells[index], &target.columns[index]);
        let pair = |sql: &mut String, before: &str, index: usize| {
            sql.push_str(before);
            sql.push_str(&Database::MySql.quoted(&target.columns[index].name));
            sql.push('=');
            literal(sql, index)
        };

        let set = |sql: &mut String| {
            let mut others = target.others().enumerate();
            others.try_for_each(|(count, index)| pair(sql, if count == 0 { " SET " } else { "," }, index))
        };
        let condition = |sql: &mut String| {
            let mut keys = target.keys.iter().enumerate();
            keys.try_for_each(|(count, index)| {
                pair(sql, if count == 0 { " WHERE " } else { " AND " }, *index)
            })
        };

        match step.action {
            Action::Insert | Action::Upsert => {
                for index in 0..target.columns.len() {
                    sql.push(if index == 0 { '(' } else { ',' });
                    literal(sql, index)?;
                }
                sql.push(')');
            }
            Action::Update | Action::Delete => {
                set(sql)?;
                condition(sql)?;
            }
            Action::Patch => {
                condition(sql)?;
                sql.push_str("))");
                if target.others().next().is_some() {
                    sql.push_str(";UPDATE ");
                    sql.push_str(&target.table.quoted(Database::MySql));
                    set(sql)?;
                    condition(sql)?;
                }
            }
            Action::Truncate => {}
        }
        Ok(())
    }
}

/// The SQL text before and after the rows of a statement.
struct Shape {
    begin: String,
    end: String,
}

impl Shape {
    fn new(target: &Target, action: Action) -> Self {
        let table = target.table.quoted(Database::MySql);
        let name = |index: usize| Database::MySql.quoted(&target.columns[index].name);
        let begin = match action {
            Action::Insert | Action::Upsert => {
                let names: Vec<String> = (0..target.columns.len()).map(name).collect();
                format!("INSERT INTO {table} ({}) VALUES ", names.join(","))
            }
            Action::Update => format!("UPDATE {table}"),
            // The update's own count is no help, because it omits a row whose values stay the same.
            Action::Patch => format!("SELECT {ROW_GUARD} + 2 * (NOT EXISTS (SELECT 1 FROM {table}"),
            // Use `DELETE`, because `TRUNCATE` would implicitly commit the transaction.
            Action::Delete | Action::Truncate => format!("DELETE FROM {table}"),
        };

        let mut end = String::new();
        if action == Action::Upsert {
            let set = target
                .others()
                .map(|index| format!("{0}=VALUES({0})", name(index)));
            let set: Vec<String> = key_guard(target).into_iter().chain(set).collect();
            end = format!(" ON DUPLICATE KEY UPDATE {}", set.join(","));
        }
        Self { begin, end }
    }
}

/// Returns an assignment that changes nothing, and fails unless the matched row has the record's key.
///
/// `ON DUPLICATE KEY UPDATE` matches a row by any unique index, so it would otherwise overwrite another row that has
/// the same email address, for example. An overflow is the one error that an expression raises in every `sql_mode`.
fn key_guard(target: &Target) -> Option<String> {
    let names: Vec<String> = target
        .key_names()
        .map(|name| Database::MySql.quoted(name))
        .collect();
    let first = names.first()?;

    let comparisons: Vec<String> = names
        .iter()
        .map(|name| format!("{name}<=>VALUES({name})"))
        .collect();
    let is_same_key = comparisons.join(" AND ");
    Some(format!(
        "{first}=IF({KEY_GUARD} + (NOT ({is_same_key})),{first},{first})"
    ))
}
