//! Applies loads and changes as statements that each take many rows, and checks how many rows each one met.
//!
//! Loads use `INSERT` too. MySQL disables `LOAD DATA LOCAL` by default, and that statement turns errors into warnings.

use std::ops::Deref;

use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Place, RowSet};

use super::Session;
use super::link::Link;
use super::requests::{Expected, Owner, Statement};
use super::sql::has_primary_key;
use super::values::{Field, Sql};
use crate::ordered::faults::{ActionError, During, Step, TableError};
use crate::ordered::names::joined;

/// With many more conditions, the optimizer gives up on indexes.
const STATEMENT_ROWS: usize = 500;
/// The server tests each row against the alternatives of an `OR` one by one.
const ALTERNATIVES: usize = 50;
/// The most values that a statement takes, unless they are one row's.
pub(super) const STATEMENT_BYTES: usize = 256 << 10;

type Row<'a> = Vec<Cell<'a>>;

/// Builds the statements for one table.
struct Plan<'a> {
    table: String,
    fields: Vec<Field<'a>>,
    key: Vec<Field<'a>>,
    /// The positions of `key` in `fields`.
    positions: Vec<usize>,
    /// Whether the key is the primary key. Otherwise, its collation may not tell all keys apart.
    is_primary: bool,
    is_mariadb: bool,
    counts_before_updates: bool,
    statements: Vec<Statement>,
}

/// Decodes the rows for one statement at a time.
pub(super) fn chunks<'a>(rows: impl IntoIterator<Item = &'a [u8]>) -> impl Iterator<Item = Vec<Row<'a>>> {
    let mut rows = rows.into_iter().peekable();
    std::iter::from_fn(move || {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < STATEMENT_ROWS
            && let Some(row) = rows.next_if(|row| chunk.is_empty() || bytes + row.len() <= STATEMENT_BYTES)
        {
            bytes += row.len();
            chunk.push(Vec::from_iter(Cells::new(row)));
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

impl<'a> Plan<'a> {
    fn new(link: &Link, place: &'a Place) -> Self {
        let table = &place.definition;
        let position = |id: &u32| table.streamed_columns().position(|column| column.id == *id);
        Self {
            table: link.table(place),
            fields: Field::all(table),
            key: Field::with_ids(table, &table.key),
            positions: table.key.iter().filter_map(position).collect(),
            is_primary: has_primary_key(table),
            is_mariadb: link.is_mariadb,
            counts_before_updates: link.counts_before_updates,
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
        if !self.is_primary {
            sql.push(" AND (")
                .list(keys, " OR ", |sql, key| sql.identical(&self.key, key))
                .push(")");
        }
        self.statements.push(Statement {
            sql,
            expected,
            warnings,
        });
    }

    fn expect(&mut self, verb: &str, keys: &[Row<'_>], rows_per_key: usize) {
        let is_list = self.is_primary && self.key.len() == 1;
        for keys in keys.chunks(if is_list { STATEMENT_ROWS } else { ALTERNATIVES }) {
            let sql = Sql(format!("{verb} FROM {}", self.table).into());
            self.push_for(sql, keys, Expected::Rows(keys.len() * rows_per_key), 0);
        }
    }

    fn insertion(&self, rows: &[Row<'_>]) -> Statement {
        let warnings = rows.iter().map(|row| self.invalid_labels(row)).sum();
        let names = joined(self.fields.iter().map(|field| field.name.as_str()), ",");
        let mut sql = Sql(format!(
            "INSERT {} INTO {} ({names}) VALUES (",
            leniency(warnings),
            self.table
        )
        .into());
        sql.list(rows, "),(", |sql, row| {
            sql.list(self.fields.iter().zip(row), ",", |sql, (field, cell)| {
                sql.value(field, *cell)
            })
        });
        sql.push(")");
        Statement {
            sql,
            expected: Expected::Rows(rows.len()),
            warnings,
        }
    }

    fn update(&mut self, rows: Vec<Row<'_>>) {
        let (complete, mut others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| {
            self.is_primary && !row.contains(&Cell::Unchanged) && self.invalid_labels(row) == 0
        });
        if !complete.is_empty() {
            let mut expected = Expected::Updates(complete.len());
            if self.counts_before_updates {
                self.expect("SELECT COUNT(*)", &self.keys(&complete), 1);
                expected = Expected::Success;
            }
            let Statement {
                mut sql, warnings, ..
            } = self.insertion(&complete);
            // MySQL warns about `VALUES()`, and MariaDB has no row aliases.
            let (alias, new) = if self.is_mariadb {
                ("", "VALUES(")
            } else {
                (" AS _towpath_new", "(_towpath_new.")
            };
            let assignments = self
                .fields
                .iter()
                .map(|Field { name, .. }| format!("{name}={new}{name})"));
            sql.push(alias)
                .push(" ON DUPLICATE KEY UPDATE ")
                .push(&joined(assignments, ","));
            self.statements.push(Statement {
                sql,
                expected,
                warnings,
            });
        }
        let keys = self.keys(&others);
        self.expect("SELECT COUNT(*)", &keys, 1);
        // A cascade gives many rows the same values, which then share a statement.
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
        let mut sql = Sql(format!("UPDATE {} {} SET ", leniency(warnings), self.table).into());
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

    /// Plans all but a truncation and a keyless table's deletes.
    fn change(mut self, set: &RowSet) -> Vec<Statement> {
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
            if has_key && !self.is_primary {
                self.expect("SELECT COUNT(*)", &self.keys(&rows), 0);
            }
            self.statements.push(self.insertion(&rows));
        }
        for change in &set.moves {
            let keys = [Vec::from_iter(Cells::new(&change.key))];
            self.expect("SELECT COUNT(*)", &keys, 1);
            self.assign(&Vec::from_iter(Cells::new(&change.row)), &keys);
        }
        self.statements
    }

    fn load(&self, load: &LoadRows) -> Vec<Statement> {
        let rows = cells::rows(&load.rows, load.count, self.fields.len());
        chunks(rows).map(|rows| self.insertion(&rows)).collect()
    }
}

/// Strict mode rejects an enum's invalid value. The number of warnings shows that nothing else was ignored.
fn leniency(warnings: usize) -> &'static str {
    if warnings > 0 { "IGNORE" } else { "" }
}

impl Session {
    pub(super) async fn load(&mut self, place: &Place, loads: &[LoadRows]) -> Result<(), ActionError> {
        let plan = Plan::new(&self.link, place);
        for load in loads {
            // Only a table without columns has more rows than bytes.
            if !plan.fields.is_empty() && load.count as usize > load.rows.len() {
                return Err(TableError::diverged("a load has fewer rows than it declares"))
                    .during(Step::Write, place);
            }
            self.written.insert(place.mark(), load.count > 0);
            self.loaded_bytes
                .entry(place.number)
                .and_modify(|bytes| *bytes += load.rows.len());
            for statement in plan.load(load) {
                self.link.queue(writer(place), statement).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, set: &RowSet) -> Result<(), ActionError> {
        let (plan, place) = (Plan::new(&self.link, &set.place), &set.place);
        self.written
            .insert(place.mark(), !set.inserts.is_empty() || !set.updates.is_empty());
        if set.truncates {
            // `TRUNCATE` would commit.
            let sql = format!("DELETE FROM {}", plan.table);
            self.link.queue_text(writer(place), sql).await?;
        }
        if plan.key.is_empty() && !set.deletes.is_empty() {
            self.link.flush().await?;
            self.link.delete_matches(set).await.during(Step::Write, place)?;
        }
        for statement in plan.change(set) {
            self.link.queue(writer(place), statement).await?;
        }
        Ok(())
    }
}

fn writer(place: &Place) -> Owner {
    Owner::Table(Step::Write, place.clone())
}
