//! Writes to PostgreSQL. A statement receives any number of rows as one array per column. Values whose binary format
//! matches the column are sent in binary. All others are sent as text that the server parses like a literal, so columns
//! of any type can be written.

mod arrays;
mod catalog;
mod probe;
mod refused;
pub(crate) mod verify;

use std::collections::HashSet;
use std::fmt::Write as _;
use std::ops::Range;
use std::pin::Pin;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::{OptionFuture, join, maybe_done};
use tokio_postgres::types::{ToSql, Type};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::postgres::PostgresClient;
use towpath_sql_client::silence::{SilenceTimeouts, TARGET_LIMIT};
use towpath_sql_client::table::TableId;

use crate::sink::row_faults::RowFault;
use crate::sink::store::{
    Action, Coupling, Descriptions, Fingerprint, Part, Queued, Step, Store, Suspects, TableFacts, Target,
    UniqueKey, WriteError,
};
use arrays::{Column, Wire};

/// How many statements are sent before their results are awaited, besides a delete and an upsert for each table. The
/// limit bounds the statements that the server rejects, and logs, after one has failed.
const PIPELINE_DEPTH: usize = 256;
/// A statement takes no more rows once its parameters have this size. The server copies them several times, which is
/// slower for large arrays, and spills them to disk beyond `work_mem`.
const STATEMENT_BYTES: usize = 512 << 10;

#[async_trait]
impl Store for PostgresClient {
    async fn describe(&mut self, table: &TableId) -> Result<Option<TableFacts>, DbError> {
        Ok(catalog::describe(self, &[table]).await?.remove(table))
    }

    async fn describe_many(&mut self, tables: &[&TableId]) -> Result<Descriptions, DbError> {
        catalog::describe(self, tables).await
    }

    async fn fingerprints(&mut self, tables: &[&TableId]) -> Result<Vec<Option<Fingerprint>>, DbError> {
        catalog::fingerprints(self, tables).await
    }

    async fn unique_keys_many(
        &mut self,
        tables: &[&TableId],
    ) -> Result<Option<Vec<Vec<UniqueKey>>>, DbError> {
        catalog::unique_keys(self, tables).await.map(Some)
    }

    fn silence_timeouts(&self) -> &SilenceTimeouts {
        PostgresClient::silence_timeouts(self)
    }

    /// A session that waits for the rest of a statement's parameters counts as active. A `COPY` also waits for its
    /// client, but this sink sends none.
    async fn end_stalled_writers(&mut self) -> Result<usize, DbError> {
        let condition = format!(
            "application_name = pg_catalog.current_setting('application_name') AND backend_xid IS NOT NULL \
             AND state = 'active' AND wait_event = 'ClientRead' AND query !~* '^[[:space:]]*COPY' \
             AND query_start < pg_catalog.now() - interval '{} s'",
            TARGET_LIMIT.as_secs()
        );
        self.terminate_sessions(&condition).await
    }

    async fn run(&mut self, sql: &str) -> Result<(), DbError> {
        let ran = self.with_socket_timeout(self.client().batch_execute(sql)).await?;
        ran.map_err(|error| refused::while_writing(error, None, &self.display_url))
    }

    async fn read(&mut self, sql: &str) -> Result<Vec<Vec<String>>, DbError> {
        self.texts(sql).await
    }

    async fn write(&mut self, parts: &[Part]) -> Result<(), WriteError> {
        write_parts(self, parts).await
    }

    async fn write_after(&mut self, queued: &mut Queued, part: &Part) -> Result<(), WriteError> {
        // Poll once now, so that the queued statements are sent first.
        let mut first = maybe_done(probe::control(self, queued.take()));
        (&mut first).now_or_never();

        let writing = write_parts(self, std::slice::from_ref(part));
        let (answered, written) = join(self.with_socket_timeout(&mut first), writing).await;
        answered?;
        Pin::new(&mut first).take_output().transpose()?;
        written
    }

    async fn probe(&mut self, queued: &mut Queued, part: &Part) -> Result<Suspects, DbError> {
        probe::rows(self, queued, part).await
    }

    async fn find_rejected_column(
        &mut self,
        queued: &mut Queued,
        part: &Part,
    ) -> Result<Option<String>, DbError> {
        probe::columns(self, queued, part).await
    }

    async fn close(self: Box<Self>) {
        PostgresClient::close(*self).await;
    }
}

async fn write_parts(session: &PostgresClient, parts: &[Part]) -> Result<(), WriteError> {
    let mut statements = Vec::with_capacity(parts.len());
    for part in parts {
        statements.extend(split(part).into_iter().map(|rows| (part, rows)));
    }

    let tables: HashSet<_> = parts.iter().map(|part| part.step.target.number).collect();
    for group in statements.chunks(PIPELINE_DEPTH + 2 * tables.len()) {
        let mut sent = Vec::with_capacity(group.len());
        for (part, rows) in group {
            let mut write = Box::pin(maybe_done(write_rows(session, &part.step, rows.clone())));
            // Poll once now: the client sends a request on the first poll, so this keeps the statements in order.
            write.as_mut().now_or_never();
            sent.push((part, write));
            // Let the connection send the first statements while the others are encoded.
            if sent.len().is_power_of_two() && sent.len() < group.len() {
                tokio::task::yield_now().await;
            }
        }

        for (part, mut write) in sent {
            // The timeout starts here, so that it does not include the statements before this one.
            session
                .with_socket_timeout(write.as_mut())
                .await
                .map_err(|error| part.error(error))?;
            if let Some(Err(error)) = write.as_mut().take_output() {
                return Err(part.error(error));
            }
        }
    }
    Ok(())
}

async fn write_rows(session: &PostgresClient, step: &Step, rows: Range<usize>) -> Result<(), DbError> {
    let target = &step.target;
    let written = target.columns.iter().filter(|_| step.action != Action::Truncate);
    let wires: Vec<Wire> = written.map(Wire::for_column).collect();
    let columns = wires.iter().enumerate();
    let columns: Vec<Column<'_>> = columns
        .map(|(index, wire)| column(step, index, *wire, rows.clone()))
        .collect();
    let parameters: Vec<(&(dyn ToSql + Sync), Type)> = columns
        .iter()
        .map(|column| (column as &(dyn ToSql + Sync), column.array_type()))
        .collect();
    let execute = async |sql: String| {
        let count = session.client().execute_typed(&sql, &parameters).await;
        count.map_err(|error| match outgrown_counter(step, rows.clone(), &error) {
            Some(column) => DbError::Missing(format!(
                "the sequence of column \"{column}\" has passed the column's largest value; change its type to bigint"
            )),
            None => refused::while_writing(error, Some(step.action), &session.display_url),
        })
    };

    if step.action != Action::Patch {
        return execute(statement(target, step.action, &wires)).await.map(drop);
    }

    // The update counts the rows that exist, unless a trigger or a rule can skip one.
    let has_values = target.others().next().is_some();
    let needs_query = !has_values || target.coupling >= Coupling::PerRecord;
    let found = OptionFuture::from(needs_query.then(|| execute(existing_rows(target, &wires))));
    let updated = OptionFuture::from(has_values.then(|| execute(statement(target, step.action, &wires))));
    let (found, updated) = join(found, updated).await;

    let count = found.transpose()?.or(updated.transpose()?);
    if count < Some(rows.len() as u64) {
        return Err(RowFault::MissingRow.error(Some(step.action), None, None));
    }
    Ok(())
}

/// Returns the column whose sequence has caused the error. The server does not tell that from a value that is too large.
fn outgrown_counter<'s>(
    step: &'s Step,
    mut rows: Range<usize>,
    error: &tokio_postgres::Error,
) -> Option<&'s str> {
    let fits = |row: usize| {
        let mut cells = step.target.columns.iter().zip(step.row(row));
        cells.all(|(column, cell)| {
            column
                .check
                .as_ref()
                .is_none_or(|check| !check.is_integer() || check.accepts(cell))
        })
    };
    let adds_rows = matches!(step.action, Action::Insert | Action::Upsert);

    let column = step.target.counters.first()?;
    (adds_rows && refused::is_narrowing(error) && rows.all(fits)).then_some(column)
}

/// Splits a part's rows into statements. Rows share a statement only if the result is the same as with one statement
/// per row.
fn split(part: &Part) -> Vec<Range<usize>> {
    let step = &part.step;
    let rows = part.rows.clone();
    let target = &step.target;

    // Only `INSERT` processes its rows in order. `UPDATE` and `DELETE` follow the query plan's order.
    let can_share = match step.action {
        Action::Insert | Action::Upsert => target.coupling < Coupling::PerRecord,
        Action::Update | Action::Patch => target.can_reorder,
        Action::Delete => target.coupling < Coupling::Referenced,
        Action::Truncate => false,
    };
    if !can_share {
        return rows.map(|row| row..row + 1).collect();
    }

    // PostgreSQL lets one statement change a row only once, so start a new statement at each repeated key.
    let may_repeat_keys =
        matches!(step.action, Action::Upsert | Action::Update | Action::Patch) && !step.is_reduced;
    let mut seen = HashSet::new();
    let mut statements = Vec::new();
    let mut first = rows.start;
    let mut bytes = 0;
    for row in rows.clone() {
        let key = may_repeat_keys.then(|| step.key_of(row));
        if bytes >= STATEMENT_BYTES || key.as_ref().is_some_and(|key| seen.contains(key)) {
            statements.push(first..row);
            first = row;
            bytes = 0;
            seen = HashSet::new();
        }
        seen.extend(key);
        bytes += step.row(row).iter().map(arrays::estimated_length).sum::<usize>();
    }
    statements.push(first..rows.end);
    statements
}

fn column(step: &Step, index: usize, wire: Wire, rows: Range<usize>) -> Column<'_> {
    Column {
        step,
        index,
        wire,
        rows,
    }
}

/// Builds the relation `r`, whose columns `c0`, `c1` and so on are this many array parameters.
fn relation(columns: usize) -> String {
    let mut places = String::new();
    let mut labels = String::new();
    for index in 0..columns {
        let comma = if index == 0 { "" } else { "," };
        // Writing to a `String` cannot fail.
        write!(places, "{comma}${}", index + 1).ok();
        write!(labels, "{comma}c{index}").ok();
    }
    format!("unnest({places}) AS r({labels})")
}

/// Builds a statement for any number of rows, which it reads from the relation `r` with columns `c0`, `c1` and so on.
fn statement(target: &Target, action: Action, wires: &[Wire]) -> String {
    let table = target.table.quoted(Database::Postgres);
    let name = |index: usize| Database::Postgres.quoted(&target.columns[index].name);
    let value = |index: usize| wires[index].expression(index, &target.columns[index].sql_type);
    let rows = relation(wires.len());

    let list = |indexes: &mut dyn Iterator<Item = usize>, part: &dyn Fn(usize) -> String, between: &str| {
        indexes.map(part).collect::<Vec<_>>().join(between)
    };
    let all = 0..wires.len();
    let keys = || target.keys.iter().copied();

    match action {
        Action::Insert | Action::Upsert => {
            let names = list(&mut all.clone(), &name, ",");
            let values = list(&mut all.clone(), &value, ",");
            let insert =
                format!("INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE SELECT {values} FROM {rows}");
            if action == Action::Insert {
                return insert;
            }

            let set = list(
                &mut target.others(),
                &|index| format!("{0}=EXCLUDED.{0}", name(index)),
                ",",
            );
            let conflict = list(&mut keys(), &name, ",");
            if set.is_empty() {
                format!("{insert} ON CONFLICT ({conflict}) DO NOTHING")
            } else {
                format!("{insert} ON CONFLICT ({conflict}) DO UPDATE SET {set}")
            }
        }
        Action::Update | Action::Patch => {
            let set = list(
                &mut target.others(),
                &|index| format!("{}={}", name(index), value(index)),
                ",",
            );
            let condition = same_key(target, wires);
            format!("UPDATE {table} AS t SET {set} FROM {rows} WHERE {condition}")
        }
        Action::Delete => {
            let condition = same_key(target, wires);
            format!("DELETE FROM {table} AS t USING {rows} WHERE {condition}")
        }
        // Use `DELETE`, because PostgreSQL rejects `TRUNCATE` on a table that a foreign key references.
        Action::Truncate => format!("DELETE FROM {table}"),
    }
}

/// Builds a query that returns an empty row for each row of `r` that the table has.
fn existing_rows(target: &Target, wires: &[Wire]) -> String {
    format!(
        "SELECT FROM {} WHERE EXISTS (SELECT FROM {} AS t WHERE {})",
        relation(wires.len()),
        target.table.quoted(Database::Postgres),
        same_key(target, wires)
    )
}

/// Builds the condition that the rows of `t` and `r` have the same key.
fn same_key(target: &Target, wires: &[Wire]) -> String {
    let comparisons = target.keys.iter().map(|&index| {
        let column = &target.columns[index];
        let name = Database::Postgres.quoted(&column.name);
        let value = wires[index].expression(index, &column.sql_type);
        equals(&name, &value, &column.sql_type, wires[index])
    });
    comparisons.collect::<Vec<_>>().join(" AND ")
}

/// Builds the comparison of a key column with a value, cast to the column's type so that an index can be used.
fn equals(column: &str, value: &str, sql_type: &str, wire: Wire) -> String {
    match wire {
        Wire::Cast => format!("t.{column} = {value}"),
        // No cast: indexes compare integers of any width, and an out-of-range key must not cause an error.
        Wire::Int8 if arrays::is_integer(sql_type) => format!("t.{column} = {value}"),
        // Also compare without the cast, because the cast rounds and 12.5 must not match the key 13.
        Wire::Numeric | Wire::Float4 | Wire::Float8 if arrays::is_integer(sql_type) => {
            format!("t.{column} = {value}::{sql_type} AND t.{column} = {value}")
        }
        _ => format!("t.{column} = {value}::{sql_type}"),
    }
}
