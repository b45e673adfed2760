//! Applies changes as pipelined statements that each take many rows, as one array of texts per column.
//!
//! Statistics lag behind a table that has just been loaded or has grown, so the statements leave the planner no choice
//! that costs a scan per row.

use std::collections::BTreeMap;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::maybe_done;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::sink::{Deletion, Place, RowSet};

use super::Session;
use super::columns::ActualColumn;
use super::dialect::{digest_of, has_digest_key};
use super::publish::{column_list, row_text};
use super::sql::quoted;
use crate::error::BoxError;
use crate::ordered::faults::{ActionError, During, Result, Step, TableError, check_count};
use crate::ordered::names::joined;

/// From this size on, inserts are worth the round trips of a `COPY`.
const COPY_BYTES: usize = 128 << 10;
/// The most values that a statement takes, unless they are one row's. The server's limit is 1 GB.
const STATEMENT_BYTES: usize = 16 << 20;

/// A value that only the server checks for its encoding.
#[derive(Debug)]
pub(super) struct Text<'a>(pub(super) &'a [u8]);

impl ToSql for Text<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, BoxError> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TEXT
    }

    to_sql_checked!();
}

struct Statement<'a> {
    place: &'a Place,
    sql: String,
    /// The parameters from `$2` on.
    columns: Vec<Vec<Option<Text<'a>>>>,
    /// `$1`: how many of the table's rows each row must affect. Empty for a statement without parameters.
    counts: Vec<i64>,
    bytes: usize,
}

impl<'a> Statement<'a> {
    fn new(place: &'a Place, sql: impl Into<String>) -> Self {
        Self {
            place,
            sql: sql.into(),
            columns: Vec::new(),
            counts: Vec::new(),
            bytes: 0,
        }
    }
}

/// The relation `r` of the parameters, with the columns `n`, `c0`, `c1` and so on.
fn parameters(width: usize) -> String {
    let columns = (0..width).map(|index| format!(", unnest(${}) AS c{index}", index + 2));
    format!("(SELECT unnest($1) AS n{}) r", joined(columns, ""))
}

pub(super) fn value(index: usize, column: &ActualColumn) -> String {
    format!("r.c{index}::{}", column.cast)
}

/// Compares a column of `k` with a parameter. `CASE` turns a domain into its base type, without which a domain over an
/// enum has no operators.
fn equals(index: usize, column: &ActualColumn) -> String {
    format!(
        "CASE WHEN true THEN k.{} END {} CASE WHEN true THEN {} END",
        quoted(&column.name),
        column.equals,
        value(index, column)
    )
}

/// Groups rows by a property of each cell, since each combination needs another statement.
fn group<'a, T>(
    items: &'a [T],
    row: fn(&T) -> &[u8],
    test: impl Fn(usize, Cell<'_>) -> bool,
) -> BTreeMap<Vec<bool>, Vec<&'a T>> {
    let (mut groups, mut mask) = (BTreeMap::<Vec<bool>, Vec<&'a T>>::new(), Vec::new());
    for item in items {
        mask.clear();
        mask.extend(
            Cells::new(row(item))
                .enumerate()
                .map(|(index, cell)| test(index, cell)),
        );
        match groups.get_mut(&mask) {
            Some(group) => group.push(item),
            None => drop(groups.insert(mask.clone(), vec![item])),
        }
    }
    groups
}

/// Builds the statements of one set.
struct Plan<'a> {
    set: &'a RowSet,
    table: String,
    columns: &'a [ActualColumn],
    /// Positions in `columns`.
    key: Vec<usize>,
    statements: Vec<Statement<'a>>,
}

impl<'a> Plan<'a> {
    fn new(session: &'a Session, set: &'a RowSet) -> Result<Self> {
        let (definition, columns) = (&set.place.definition, session.cached_columns(&set.place));
        let key = definition.key.iter().map(|id| {
            let at = definition.streamed_columns().position(|column| column.id == *id);
            at.filter(|at| !columns[*at].equals.is_empty() || has_digest_key(definition))
        });
        let key = key
            .collect::<Option<_>>()
            .ok_or_else(|| TableError::diverged("its key has no index in the target"))?;
        Ok(Self {
            set,
            table: session.table(&set.place),
            columns,
            key,
            statements: Vec::new(),
        })
    }

    fn run(&mut self, sql: impl Into<String>) {
        self.statements.push(Statement::new(&self.set.place, sql));
    }

    fn run_with<R>(&mut self, sql: &str, rows: impl IntoIterator<Item = (R, u64)>)
    where
        R: Iterator<Item = Cell<'a>>,
    {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            let mut statement = Statement::new(&self.set.place, sql);
            while let Some((cells, count)) = rows.next_if(|_| statement.bytes < STATEMENT_BYTES) {
                statement.counts.push(count.cast_signed());
                for (index, value) in cells.map(Cell::value).enumerate() {
                    if index == statement.columns.len() {
                        statement.columns.push(Vec::new());
                    }
                    statement.bytes += value.map_or(0, <[u8]>::len);
                    statement.columns[index].push(value.map(Text));
                }
            }
            self.statements.push(statement);
        }
    }

    /// Joins `t` with the parameters, by one index lookup each. `positions` are those of the key among the parameters.
    fn lookup(&self, width: usize, positions: impl Iterator<Item = usize>) -> String {
        let conditions = positions.zip(&self.key).map(|(index, at)| {
            let column = &self.columns[*at];
            if !has_digest_key(&self.set.place.definition) {
                return equals(index, column);
            }
            let sides = [format!("k.{}", quoted(&column.name)), value(index, column)];
            sides
                .map(|side| digest_of(&side, &column.cast).unwrap_or(side))
                .join(" = ")
        });
        format!(
            "{}, LATERAL (SELECT k.ctid FROM ONLY {} k WHERE {} LIMIT 1) f WHERE t.ctid = f.ctid",
            parameters(width),
            self.table,
            joined(conditions, " AND ")
        )
    }

    fn delete(&mut self) {
        let set = self.set;
        // `TRUNCATE` would wait for readers, and show an empty table to older snapshots.
        if set.truncates {
            self.run(format!("DELETE FROM ONLY {}", self.table));
        }
        if set.deletes.is_empty() {
            return;
        }
        let row = |deletion: &'a Deletion| (Cells::new(&deletion.key), deletion.count);
        if !self.key.is_empty() {
            let sql = format!(
                "DELETE FROM ONLY {} t USING {}",
                self.table,
                self.lookup(self.key.len(), 0..)
            );
            return self.run_with(&sql, set.deletes.iter().map(row));
        }
        self.run("SET LOCAL enable_nestloop = off");
        let columns = self.columns;
        let is_indexed_null =
            |at: usize, cell: Cell<'_>| cell == Cell::Null && !columns[at].equals.is_empty();
        for (nulls, deletions) in group(&set.deletes, |deletion| &deletion.key, is_indexed_null) {
            self.run_with(&self.delete_matches(&nulls), deletions.into_iter().map(row));
        }
        self.run("SET LOCAL enable_nestloop = on");
    }

    /// Deletes `n` rows with the same text as each parameter row. The candidates come from one lookup per distinct value
    /// of the indexed columns, which is one scan if there are none.
    fn delete_matches(&self, nulls: &[bool]) -> String {
        let columns = || self.columns.iter().enumerate();
        let (mut searched, mut conditions) = (String::new(), String::new());
        for (at, column) in columns().filter(|(_, column)| !column.equals.is_empty()) {
            searched += &format!(", c{at}");
            let condition = if nulls[at] {
                format!("k.{} IS NULL", quoted(&column.name))
            } else {
                equals(at, column)
            };
            conditions += &format!(" AND {condition}");
        }
        let stored = row_text(columns().map(|(_, column)| format!("k.{}", quoted(&column.name))));
        // A translated decimal lacks the trailing zeros of its column.
        let given = row_text(columns().map(|(at, column)| match column.cast.as_str() {
            "numeric" => format!("r.c{at}::{}", column.declared),
            _ => value(at, column),
        }));
        let (table, parameters) = (&self.table, parameters(self.columns.len()));
        format!(
            "WITH given AS MATERIALIZED (SELECT row_number() OVER () AS i, sum(n) AS n, {given} AS text FROM {parameters} GROUP BY 3), \
             candidates AS (SELECT f.* FROM (SELECT DISTINCT true{searched} FROM {parameters}) r, \
             LATERAL (SELECT k.ctid AS id, {stored} AS text FROM ONLY {table} k WHERE true{conditions} OFFSET 0) f OFFSET 0), \
             matches AS (SELECT id, n, dense_rank() OVER (PARTITION BY i ORDER BY id) AS rank FROM candidates JOIN given USING (text)) \
             DELETE FROM ONLY {table} WHERE ctid = ANY(ARRAY(SELECT id FROM matches WHERE rank <= n))"
        )
    }

    fn update_sql(&self, is_changed: impl IntoIterator<Item = bool>, lookup: &str) -> String {
        let changed = self
            .columns
            .iter()
            .enumerate()
            .zip(is_changed)
            .filter(|(_, is_changed)| *is_changed);
        let assignments =
            changed.map(|((at, column), _)| format!("{} = {}", quoted(&column.name), value(at, column)));
        format!(
            "UPDATE ONLY {} t SET {} FROM {lookup}",
            self.table,
            joined(assignments, ", ")
        )
    }

    fn update(&mut self) {
        let set = self.set;
        for (is_changed, rows) in group(&set.updates, |row| row, |_, cell| cell != Cell::Unchanged) {
            let sql = self.update_sql(
                is_changed,
                &self.lookup(self.columns.len(), self.key.iter().copied()),
            );
            self.run_with(&sql, rows.into_iter().map(|row| (Cells::new(row), 1)));
        }
    }

    fn insert(&mut self) {
        let set = self.set;
        let values = joined(
            self.columns
                .iter()
                .enumerate()
                .map(|(at, column)| value(at, column)),
            ", ",
        );
        let sql = format!(
            "INSERT INTO {} {} SELECT {values} FROM {}",
            self.table,
            column_list(&set.place),
            parameters(self.columns.len())
        );
        self.run_with(&sql, set.inserts.iter().map(|row| (Cells::new(row), 1)));
    }

    fn change_keys(&mut self) {
        let (set, width) = (self.set, self.columns.len());
        for change in &set.moves {
            let is_changed = Cells::new(&change.row).map(|cell| cell != Cell::Unchanged);
            let sql = self.update_sql(is_changed, &self.lookup(width + self.key.len(), width..));
            self.run_with(
                &sql,
                [(Cells::new(&change.row).chain(Cells::new(&change.key)), 1)],
            );
        }
    }
}

impl Session {
    pub(super) async fn write(&mut self, sets: &[RowSet]) -> Result<(), ActionError> {
        let Some(first) = sets.first() else {
            return Ok(());
        };
        let places = Vec::from_iter(sets.iter().map(|set| &set.place));
        self.cache_columns(places).await?;
        for set in sets {
            let moved = set.moves.iter().map(|change| &change.row);
            let rows = Vec::from_iter(
                set.inserts
                    .iter()
                    .chain(&set.updates)
                    .chain(moved)
                    .map(|row| &row[..]),
            );
            self.allow_nulls(&set.place, &rows)
                .await
                .during(Step::Write, &set.place)?;
        }
        let mut statements = vec![Statement::new(&first.place, "SET LOCAL enable_seqscan = off")];
        for set in sets {
            let mut plan = Plan::new(self, set).during(Step::Write, &set.place)?;
            plan.delete();
            plan.update();
            let inserts = Vec::from_iter(set.inserts.iter().map(|row| &row[..]));
            if inserts.iter().map(|row| row.len()).sum::<usize>() >= COPY_BYTES {
                statements.append(&mut plan.statements);
                self.pipeline(&std::mem::take(&mut statements)).await?;
                self.copy(&set.place, &inserts)
                    .await
                    .during(Step::Write, &set.place)?;
            } else if !inserts.is_empty() {
                plan.insert();
            }
            plan.change_keys();
            statements.append(&mut plan.statements);
        }
        statements.push(Statement::new(&first.place, "SET LOCAL enable_seqscan = on"));
        self.pipeline(&statements).await
    }

    async fn pipeline(&self, statements: &[Statement<'_>]) -> Result<(), ActionError> {
        let mut sent = Vec::with_capacity(statements.len());
        for statement in statements {
            let mut request = Box::pin(maybe_done(self.send(statement)));
            // The client sends a request on its first poll, so this keeps the statements in order.
            request.as_mut().now_or_never();
            sent.push(request);
        }
        for (statement, mut request) in statements.iter().zip(sent) {
            let answer = async {
                request.as_mut().await;
                request
                    .as_mut()
                    .take_output()
                    .expect("a finished request has its output")
            };
            let count = self
                .link
                .wait(answer)
                .await
                .during(Step::Write, statement.place)?;
            if !statement.counts.is_empty() {
                let expected: i64 = statement.counts.iter().sum();
                check_count(expected.cast_unsigned(), count).during(Step::Write, statement.place)?;
            }
        }
        Ok(())
    }

    async fn send(&self, statement: &Statement<'_>) -> Result<u64, tokio_postgres::Error> {
        // The client's buffers never shrink.
        if statement.bytes > 2 * STATEMENT_BYTES {
            self.link.retire();
        }
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        if !statement.counts.is_empty() {
            parameters.push((&statement.counts, Type::INT8_ARRAY));
        }
        for column in &statement.columns {
            parameters.push((column, Type::TEXT_ARRAY));
        }
        self.link
            .client()
            .execute_typed(&statement.sql, &parameters)
            .await
    }
}
