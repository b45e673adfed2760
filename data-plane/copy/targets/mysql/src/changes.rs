//! Applies loads and changes with multi-row statements, and checks each statement's row count.
//!
//! Loads also use `INSERT`, because `LOAD DATA LOCAL` is disabled by default and turns errors into warnings.

use std::ops::Deref;

use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Place, RowSet};
use towpath_sql_target::faults::{ActionError, During, Step, TableError};
use towpath_sql_target::names::joined;

use crate::link::Link;
use crate::link::requests::{Expected, Owner, Statement};
use crate::lookup;
use crate::sql::{Form, ROW_ID, has_primary_key};
use crate::staging::StagingTables;
use crate::transaction::Transaction;
use crate::values::{Field, Sql, same_key};

/// The maximum rows per statement. With far more conditions, the optimizer stops using indexes.
const STATEMENT_ROWS: usize = 500;
/// The maximum keys in an `OR` condition. It is low because the server tests every row against each alternative.
pub(super) const ALTERNATIVES: usize = 50;
/// The maximum size of a statement's values. A single row may exceed it.
pub(super) const STATEMENT_BYTES: usize = 256 << 10;

type Row<'a> = Vec<Cell<'a>>;

/// Builds the statements for one table.
struct Plan<'a> {
    table: String,
    fields: Vec<Field<'a>>,
    key: Vec<Field<'a>>,
    /// The positions of `key` in `fields`.
    positions: Vec<usize>,
    /// Whether `key` is the target's primary key. If not, the target's collation may treat distinct keys as equal.
    is_primary: bool,
    /// Whether conditions must also compare keys byte by byte, because the collation could match another key.
    compares_bytes: bool,
    /// Whether deletes and updates skip missing rows.
    is_tolerant: bool,
    is_mariadb: bool,
    counts_before_updates: bool,
    statements: Vec<Statement>,
}

/// Decodes the rows for one statement at a time.
pub(super) fn chunks<'a>(rows: impl IntoIterator<Item = &'a [u8]>) -> impl Iterator<Item = Vec<Row<'a>>> {
    let mut rows = rows.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while chunk.len() < STATEMENT_ROWS
            && let Some(row) = rows.next_if(|row| chunk.is_empty() || bytes + row.len() <= STATEMENT_BYTES)
        {
            bytes += row.len();
            chunk.push(Cells::new(row).collect());
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

impl<'a> Plan<'a> {
    fn new(link: &Link, place: &'a Place) -> Self {
        let table = &place.definition;
        let position = |id: &u32| table.streamed_columns().position(|column| column.id == *id);
        Self {
            table: link.names().table(place),
            fields: Field::all(table),
            key: Field::with_ids(table, &table.key),
            positions: table.key.iter().filter_map(position).collect(),
            is_primary: has_primary_key(table),
            compares_bytes: !has_primary_key(table),
            is_tolerant: false,
            is_mariadb: link.is_mariadb(),
            counts_before_updates: link.counts_before_updates(),
            statements: Vec::new(),
        }
    }

    fn keys<'r>(&self, rows: &[Row<'r>]) -> Vec<Row<'r>> {
        let key = |row: &Row<'r>| self.positions.iter().map(|at| row[*at]).collect();
        rows.iter().map(key).collect()
    }

    fn invalid_labels(&self, row: &[Cell<'_>]) -> usize {
        let cells = self.fields.iter().zip(row);
        cells
            .filter(|(field, cell)| field.is_invalid_label(**cell))
            .count()
    }

    /// Adds a statement for the rows with these keys.
    fn push_for(&mut self, mut sql: Sql, keys: &[Row<'_>], expected: Expected, warnings: usize) {
        sql.push(" WHERE ").any_of(&self.key, keys);
        if self.compares_bytes {
            sql.push(" AND (")
                .list(keys, " OR ", |sql, key| sql.identical(&self.key, key))
                .push(")");
        }
        // The server numbers the rows that it finds in its own order, so only a single key identifies a rejected row.
        let single = keys.iter().filter(|_| keys.len() == 1);
        self.statements.push(Statement {
            sql,
            expected,
            warnings,
            keys: cells::encode(single.flatten().copied()),
        });
    }

    fn expect(&mut self, verb: &str, keys: &[Row<'_>], rows_per_key: usize) {
        let is_list = !self.compares_bytes && self.key.len() == 1;
        for keys in keys.chunks(if is_list { STATEMENT_ROWS } else { ALTERNATIVES }) {
            let sql = Sql(format!("{verb} FROM {}", self.table).into());
            let expected = if self.is_tolerant {
                Expected::Success
            } else {
                Expected::Rows(keys.len() * rows_per_key)
            };
            self.push_for(sql, keys, expected, 0);
        }
    }

    fn insertion(&self, rows: &[Row<'_>]) -> Statement {
        let warnings = rows.iter().map(|row| self.invalid_labels(row)).sum();
        let names = joined(self.fields.iter().map(|field| field.name.as_str()), ",");

        let mut sql = Sql(format!(
            "INSERT {} INTO {} ({names}) VALUES (",
            ignore_clause(warnings),
            self.table
        )
        .into());
        sql.list(rows, "),(", |sql, row| {
            sql.list(self.fields.iter().zip(row), ",", |sql, (field, cell)| {
                sql.value(field, *cell)
            })
        });
        sql.push(")");

        let keys = rows
            .iter()
            .flat_map(|row| self.positions.iter().filter_map(|at| row.get(*at)));
        Statement {
            sql,
            expected: Expected::Rows(rows.len()),
            warnings,
            keys: cells::encode(keys.copied()),
        }
    }

    /// Returns an insertion that overwrites the `assigned` fields of existing rows.
    fn upsert(&self, rows: &[Row<'_>], assigned: &[Field<'_>], expected: Expected) -> Statement {
        // Use a row alias on MySQL, which warns about `VALUES()`, and `VALUES()` on MariaDB, which has no row aliases.
        let (alias, new) = if self.is_mariadb {
            ("", "VALUES(")
        } else {
            (" AS _towpath_new", "(_towpath_new.")
        };
        let assignments = assigned
            .iter()
            .map(|Field { name, .. }| format!("{name}={new}{name})"));
        let clause = format!("{alias} ON DUPLICATE KEY UPDATE {}", joined(assignments, ","));
        let mut statement = self.insertion(rows);
        statement.sql.push(&clause);
        statement.expected = expected;
        statement
    }

    fn update(&mut self, rows: Vec<Row<'_>>) {
        let can_upsert = self.is_primary && !self.is_tolerant;
        let (complete, mut others): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| can_upsert && !row.contains(&Cell::Unchanged) && self.invalid_labels(row) == 0);

        if !complete.is_empty() {
            let mut expected = Expected::Updates(complete.len());
            if self.counts_before_updates {
                self.expect("SELECT COUNT(*)", &self.keys(&complete), 1);
                expected = Expected::Success;
            }
            self.statements
                .push(self.upsert(&complete, &self.fields, expected));
        }

        let keys = self.keys(&others);
        if !self.is_tolerant {
            self.expect("SELECT COUNT(*)", &keys, 1);
        }

        // Rows with the same new values, as after a cascade, share one statement.
        let mut keys = keys.into_iter();
        for row in &mut others {
            self.positions.iter().for_each(|at| row[*at] = Cell::Unchanged);
        }
        for same in others.chunk_by(|one, next| one == next) {
            self.assign(&same[0], &Vec::from_iter(keys.by_ref().take(same.len())));
        }
    }

    fn assign(&mut self, row: &[Cell<'_>], keys: &[Row<'_>]) {
        if row.iter().all(|cell| *cell == Cell::Unchanged) {
            return;
        }
        let warnings = self.invalid_labels(row) * keys.len();
        let mut sql = Sql(format!("UPDATE {} {} SET ", ignore_clause(warnings), self.table).into());
        let changed = self
            .fields
            .iter()
            .zip(row)
            .filter(|(_, cell)| **cell != Cell::Unchanged);
        sql.list(changed, ",", |sql, (field, cell)| {
            sql.push(&field.name).push("=").value(field, *cell)
        });
        self.push_for(sql, keys, Expected::Success, warnings);
    }

    /// Returns the statements for `set`. The caller handles truncation, and deletes from a keyless table.
    fn change(mut self, set: &RowSet) -> Vec<Statement> {
        self.is_tolerant = set.is_tolerant;
        self.compares_bytes |= set.is_tolerant && self.key.iter().any(|field| field.form == Form::Text);
        let has_key = !self.key.is_empty();

        for keys in chunks(
            set.deletes
                .iter()
                .filter(|_| has_key)
                .map(|deletion| &*deletion.key),
        ) {
            self.expect("DELETE", &keys, 1);
        }
        chunks(set.updates.iter().map(Deref::deref)).for_each(|rows| self.update(rows));

        for rows in chunks(set.inserts.iter().map(Deref::deref)) {
            if has_key && !self.is_primary && !self.is_tolerant {
                self.expect("SELECT COUNT(*)", &self.keys(&rows), 0);
            }
            self.statements.push(self.insertion(&rows));
        }

        for change in &set.moves {
            let keys = [Cells::new(&change.key).collect::<Vec<_>>()];
            self.expect("SELECT COUNT(*)", &keys, 1);
            self.assign(&Vec::from_iter(Cells::new(&change.row)), &keys);
        }
        self.statements
    }

    fn load(&self, load: &LoadRows) -> Vec<Statement> {
        let rows = cells::rows(&load.rows, load.count, self.fields.len());
        if !(load.may_repeat_keys && self.is_primary) {
            return chunks(rows).map(|rows| self.insertion(&rows)).collect();
        }
        let mut statements = Vec::new();
        for rows in chunks(rows) {
            // Send rows that need `IGNORE` one at a time, because the server's summary for several rows then counts
            // identical keys as changes.
            let ignores = rows.iter().any(|row| self.invalid_labels(row) > 0);
            let parts = rows.chunks(if ignores { 1 } else { STATEMENT_ROWS });
            statements.extend(parts.map(|rows| self.upsert(rows, &self.key, Expected::NoCollision)));
        }
        statements
    }
}

/// Returns `IGNORE` if invalid enum values must be written, which strict mode rejects. The warning count is checked
/// afterwards, to ensure that no other error was ignored.
fn ignore_clause(warnings: usize) -> &'static str {
    if warnings > 0 { "IGNORE" } else { "" }
}

pub(super) async fn load(
    link: &mut Link,
    transaction: &mut Transaction,
    staged: &mut StagingTables,
    place: &Place,
    loads: &[LoadRows],
) -> Result<(), ActionError> {
    let plan = Plan::new(link, place);
    for load in loads {
        // Reject a row count above the byte count, because every row takes at least one byte unless the table has no
        // columns.
        if !plan.fields.is_empty() && load.count as usize > load.rows.len() {
            return Err(TableError::diverged("a load has fewer rows than it declares"))
                .during(Step::Write, place);
        }
        transaction.note_write(place.mark(), load.count > 0);
        staged.add_loaded_bytes(place.number, load.rows.len());
        for statement in plan.load(load) {
            link.queue(writer(place), statement).await?;
        }
    }
    Ok(())
}

/// Keeps one row per key. A primary key has already done that during the load.
pub(super) async fn delete_repeated_keys(
    link: &mut Link,
    transaction: &mut Transaction,
    staging: &Place,
) -> Result<(), ActionError> {
    let Plan {
        table,
        key,
        is_primary,
        ..
    } = Plan::new(link, staging);
    if is_primary || key.is_empty() {
        return Ok(());
    }
    transaction.note_repeats_deleted(staging.mark());
    let on = same_key(&key);
    let sql = format!("DELETE t FROM {table} t JOIN {table} s ON {on} AND t.{ROW_ID} < s.{ROW_ID}");
    link.queue_text(writer(staging), sql).await
}

pub(super) async fn write(
    link: &mut Link,
    transaction: &mut Transaction,
    set: &RowSet,
) -> Result<(), ActionError> {
    let plan = Plan::new(link, &set.place);
    let place = &set.place;
    let has_rows = !set.inserts.is_empty() || (!set.is_tolerant && !set.updates.is_empty());
    transaction.note_write(place.mark(), has_rows);

    if set.truncates {
        // Use `DELETE`, because `TRUNCATE` would commit.
        let sql = format!("DELETE FROM {}", plan.table);
        link.queue_text(writer(place), sql).await?;
    }
    if plan.key.is_empty() && !set.deletes.is_empty() {
        link.flush().await?;
        lookup::delete_matches(link, set)
            .await
            .during(Step::Write, place)?;
    }

    for statement in plan.change(set) {
        link.queue(writer(place), statement).await?;
    }
    Ok(())
}

fn writer(place: &Place) -> Owner {
    Owner::Table(Step::Write, place.clone())
}
