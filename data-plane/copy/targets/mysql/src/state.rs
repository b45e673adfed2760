//! Creates, reads and resets the sink's state table, and builds the SQL that stores a checkpoint in it.

use std::collections::BTreeSet;

use bytes::Bytes;
use towpath_connect::{ConnectorError, TopicPartition};
use towpath_copy::sink::{Checkpoint, Mark, Role, Stored};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::Result;
use towpath_sql_target::names::joined;
use towpath_sql_target::settings::OrderedSettings;

use crate::changes::STATEMENT_BYTES;
use crate::errors::{NO_SUCH_TABLE, code, target_error};
use crate::link::{Link, number};
use crate::names::Names;
use crate::sql::literal;
use crate::{journal, validation};

/// The state table's columns. All state is in one table, so that a dump restores it consistently. `kind` is `stream`,
/// `foldings`, `table`, `mark` (DDL in progress), `seen` (a table's structure after the sink's last DDL) or `swap` (a
/// committed [swap](crate::swaps) that is unfinished).
const COLUMNS: &str = "(kind varchar(16) NOT NULL, number bigint unsigned NOT NULL DEFAULT 0, \
    is_staging bool NOT NULL DEFAULT false, token bigint, next_offset bigint, source_position bigint unsigned, \
    source_time datetime(6), table_name longtext, status varchar(16), reason longtext, state longblob, \
    PRIMARY KEY (kind, number, is_staging)) ENGINE = InnoDB CHARACTER SET utf8mb4";
/// The end of the year 9999, in microseconds.
const MAX_TIME: i64 = 253_402_300_799_000_000;

/// Returns the SQL values of a state row's primary key.
pub(super) fn row_key(kind: &str, mark: Mark) -> String {
    format!("'{kind}', {}, {}", mark.number, mark.role == Role::Staging)
}

/// Returns the condition that selects a table's state rows. It does not use [`row_key`], because MariaDB would lock all
/// rows for that comparison.
pub(super) fn row_condition(mark: Mark) -> String {
    format!(
        "number = {} AND is_staging = {}",
        mark.number,
        mark.role == Role::Staging
    )
}

pub(super) fn to_mark(number: u64, is_staging: bool) -> Mark {
    let role = if is_staging { Role::Staging } else { Role::Visible };
    Mark { number, role }
}

/// Clears the stored stream position and source identity. Returns `false` if a task committed concurrently.
pub(crate) async fn reset(
    settings: &OrderedSettings,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<bool, ConnectorError> {
    let mut link = Link::open(settings).await.map_err(target_error)?;
    let (stored, _) = read(&mut link).await.map_err(target_error)?.unwrap_or_default();
    let state = stored.reset_stream(offsets)?;

    let mut is_reset = true;
    if !stored.stream.is_empty() {
        let values = format!(
            "token = {}, next_offset = NULL, state = x'{}'",
            !stored.token,
            hex::encode(&state)
        );
        let sql = stream_update_sql(link.names(), stored.token, &values);
        is_reset = link.run(&sql).await.map_err(target_error)? == 1;
        link.run("COMMIT").await.map_err(target_error)?;
    }

    if is_reset {
        journal::drop_table(&mut link).await.map_err(target_error)?;
    }
    link.close().await;
    Ok(is_reset)
}

pub(super) async fn create(link: &mut Link) -> Result<(), DbError> {
    if let Some(problem) = validation::missing_privileges(link).await? {
        return Err(DbError::Setting(problem));
    }
    journal::drop_table(link).await?;
    let own = link.names().quoted_state_table();
    link.run(&format!("CREATE TABLE IF NOT EXISTS {own} {COLUMNS}"))
        .await?;
    let insert = format!("INSERT INTO {own} (kind, token) VALUES ('stream', 0)");
    link.run(&insert).await.map(drop)
}

/// Reads the state and the marks in one statement, without changing anything.
pub(super) async fn read(link: &mut Link) -> Result<Option<(Stored, BTreeSet<Mark>)>, DbError> {
    let sql = format!(
        "SELECT kind, number, is_staging, token, state FROM {}",
        link.names().quoted_state_table()
    );
    match link.send(sql.as_bytes()).await {
        Err(error) if code(&error) == NO_SUCH_TABLE => return Ok(None),
        sent => sent?,
    }

    let mut stored = Stored::default();
    let mut marks = BTreeSet::new();
    let mut token = None;
    while let Some(mut row) = link.next_row().await? {
        let state = Bytes::from(row[4].take().unwrap_or_default());
        match row[0].as_deref().unwrap_or_default() {
            b"stream" => {
                token = number(&row[3]);
                stored.stream = state;
            }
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

pub(super) async fn forget(link: &mut Link, kind: &str, marks: &[Mark]) -> Result<(), DbError> {
    if marks.is_empty() {
        return Ok(());
    }
    let own = link.names().quoted_state_table();
    let keys = joined(marks.iter().copied().map(row_condition), " OR ");
    let sql = format!("DELETE FROM {own} WHERE kind = '{kind}' AND ({keys})");
    link.run(&sql).await.map(drop)
}

/// Returns an `UPDATE` of the `stream` row that applies only if the fencing token is `expected`.
pub(super) fn stream_update_sql(names: &Names, expected: i64, values: &str) -> String {
    let own = names.quoted_state_table();
    format!("UPDATE {own} SET {values} WHERE kind = 'stream' AND token = {expected}")
}

/// Returns the statements that store a checkpoint, except for its `stream` row.
pub(super) fn checkpoint_statements(names: &Names, checkpoint: &Checkpoint) -> Vec<String> {
    let own = names.quoted_state_table();
    let mut statements = Vec::<String>::new();
    for table in &checkpoint.tables {
        let texts = [table.name.name.as_str(), table.status.as_str(), &table.reason];
        let texts = joined(texts.map(literal), ", ");
        let state = hex::encode(&table.state);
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
    if let Some(foldings) = checkpoint.foldings.as_deref().map(hex::encode) {
        statements.push(format!(
            "REPLACE INTO {own} (kind, state) VALUES ('foldings', x'{foldings}')"
        ));
    }
    statements
}

/// Returns the assignments that store a checkpoint in the `stream` row.
pub(super) fn checkpoint_values(checkpoint: &Checkpoint, token: i64) -> String {
    format!(
        "token = {}, next_offset = {}, source_position = {}, state = x'{}', \
         source_time = TIMESTAMP '1970-01-01 00:00:00' + INTERVAL NULLIF({}, 0) MICROSECOND",
        token,
        checkpoint.offset,
        checkpoint.position,
        hex::encode(&checkpoint.stream),
        checkpoint.time.clamp(0, MAX_TIME)
    )
}
