//! Determines how DDL changes existing rows. The binlog has no row events for such changes. In case of doubt, rows
//! count as changed.

mod conversion;

use towpath_cdc::TableId;

use self::conversion::Conversion;
use crate::clause::{Action, Alteration, Clause, OtherTables};
use crate::column::Column;
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::Lexer;
use crate::statement::{self, FIRST_WORDS, IfExists, Statement};
use crate::{Catalog, ColumnDef, Known, Session, TableDef, jdbc};

/// A change that DDL makes to the rows that a table name refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unlogged {
    /// The table is new and empty.
    Created,
    /// The table was dropped or renamed.
    Removed,
    /// Rows may have vanished, and others may have appeared.
    Replaced,
    /// Rows may have appeared.
    Extended,
    /// The values of the column with this name may have changed, or the column is new and has values.
    Rewritten(String),
    /// A column's type has changed in a way that preserves all values.
    Retyped,
}

impl Catalog {
    /// Lists the unlogged changes made by the statement that turned this catalog into `after`. `TRUNCATE` and
    /// statements about databases yield no changes. Columns are compared only if both catalogs have the table's
    /// definition.
    pub fn unlogged_changes(
        &self,
        after: &Self,
        sql: &str,
        session: Session<'_>,
    ) -> Vec<(TableId, Unlogged)> {
        let dialect = Dialect {
            sql_mode: session.sql_mode,
            ..self.dialect
        };
        let tokens = statement::next_tokens(&mut Lexer::new(sql, dialect), &FIRST_WORDS).unwrap_or_default();
        let mut cursor = Cursor::new(&tokens, session.database, dialect);

        let has_ignore = cursor.is_at_any(&["ALTER IGNORE", "ALTER ONLINE IGNORE", "ALTER OFFLINE IGNORE"]);
        let all = |tables: Vec<TableId>, change: Unlogged| {
            tables.into_iter().map(|id| (id, change.clone())).collect()
        };

        match statement::parse(&mut cursor) {
            // Report `Replaced` rather than `Created`, because the table may have existed without being in the catalog.
            Some(Statement::CreateTable(id, IfExists::Keep)) => {
                let is_new = self.get(&id).is_none() && after.get(&id).is_some();
                Vec::from_iter(is_new.then_some((id, Unlogged::Replaced)))
            }
            Some(Statement::CreateTable(id, _)) => vec![(id, Unlogged::Created)],
            Some(Statement::DropTables { tables, .. }) => all(tables, Unlogged::Removed),
            Some(Statement::Garbled(tables)) => all(tables, Unlogged::Replaced),
            Some(Statement::RenameTables(renames)) => renames
                .into_iter()
                .flat_map(|rename| [(rename.from, Unlogged::Removed), (rename.to, Unlogged::Replaced)])
                .collect(),
            Some(Statement::AlterTable(id)) => {
                let mut changes = self.moved_rows(&id, cursor);
                // With `IGNORE`, the rows count as replaced, because the server deletes those that violate a new
                // constraint.
                changes.extend(has_ignore.then(|| (id.clone(), Unlogged::Replaced)));
                if let (Some(Known::Table(old)), Some(Known::Table(new))) = (self.get(&id), after.get(&id)) {
                    // Do not assume strict mode after MariaDB's `SET STATEMENT`, because it can change `sql_mode`.
                    let has_own_mode = Lexer::new(sql, dialect)
                        .next()
                        .is_some_and(|token| token.is("SET"));
                    let clauses = Alteration::parse(&mut cursor).unwrap_or_default().clauses;
                    let columns = changed_columns(old, new, &clauses, dialect.is_strict() && !has_own_mode);
                    changes.extend(columns.into_iter().map(|change| (id.clone(), change)));
                }
                changes
            }
            _ => Vec::new(),
        }
    }

    /// The changes of an `ALTER TABLE` that renames its table, or that moves partitions or tablespaces.
    fn moved_rows(&self, id: &TableId, cursor: Cursor<'_>) -> Vec<(TableId, Unlogged)> {
        let others = OtherTables::find(cursor);
        let mut changes = Vec::new();
        if let Some(new_name) = others.new_name.filter(|name| self.key(name) != self.key(id)) {
            changes.extend([(id.clone(), Unlogged::Removed), (new_name, Unlogged::Replaced)]);
        }
        changes.extend(others.detached.map(|table| (table, Unlogged::Replaced)));
        if let Some(attached) = others.attached {
            changes.extend([(attached, Unlogged::Removed), (id.clone(), Unlogged::Extended)]);
        }
        changes.extend(
            repartitioned(id, cursor)
                .into_iter()
                .map(|table| (table, Unlogged::Replaced)),
        );
        changes
    }
}

/// The tables whose rows the partition and tablespace clauses of an `ALTER TABLE` may replace.
pub(crate) fn repartitioned(id: &TableId, mut cursor: Cursor<'_>) -> Vec<TableId> {
    const REPLACEMENTS: [&str; 8] = [
        "DROP PARTITION",
        "TRUNCATE PARTITION",
        "EXCHANGE PARTITION",
        "CONVERT PARTITION",
        "DISCARD PARTITION",
        "IMPORT PARTITION",
        "DISCARD TABLESPACE",
        "IMPORT TABLESPACE",
    ];

    let mut tables = Vec::new();
    let mut is_reorganized = false;
    while !cursor.is_at_end() {
        is_reorganized |= cursor.eat("REORGANIZE PARTITION");
        // A reorganization deletes the rows whose values are in none of the new lists.
        if cursor.eat_any(&REPLACEMENTS) || (is_reorganized && cursor.eat("VALUES IN")) {
            tables.push(id.clone());
        } else if cursor.eat("WITH TABLE") {
            tables.extend(cursor.table());
        } else {
            cursor.advance();
        }
    }
    tables
}

/// Compares the names of two columns, indexes or constraints.
pub fn is_same_name(first: &str, second: &str) -> bool {
    if first.is_ascii() && second.is_ascii() {
        return first.eq_ignore_ascii_case(second);
    }
    first.to_lowercase() == second.to_lowercase()
}

fn find<'a>(table: &'a TableDef, name: &str) -> Option<&'a ColumnDef> {
    table
        .columns
        .iter()
        .find(|column| is_same_name(&column.name, name))
}

/// Whether the server may replace NULL in this column with the current time, which it does even in strict mode. Without
/// `explicit_defaults_for_timestamp`, a `TIMESTAMP` column is `NOT NULL` unless it is declared `NULL`.
pub(crate) fn replaces_nulls(column: &Column) -> bool {
    column.definition.jdbc_type == jdbc::TIMESTAMP_WITH_TIMEZONE && column.declared_optional != Some(true)
}

/// If the clause changes a column's values in a way that the table definitions do not show, returns that column's new
/// name.
fn filled_column<'a>(old: &TableDef, clause: &'a Clause) -> Option<&'a str> {
    let Clause::Column {
        name,
        action,
        is_conditional,
    } = clause
    else {
        return None;
    };

    let previous = find(old, name);
    let (new_name, is_filled) = match action {
        Action::Add(..) if previous.is_some() => (name, !is_conditional),
        Action::Add(column, _) => (
            name,
            column.fills_rows || column.is_computed || replaces_nulls(column),
        ),
        Action::Replace { column, .. } => {
            let new_name = &column.definition.name;
            let loses_nulls = previous.is_none_or(|previous| previous.is_optional && replaces_nulls(column));
            (
                new_name,
                loses_nulls || column.is_computed || !is_same_name(name, new_name),
            )
        }
        Action::Rename(new_name) => (new_name, !is_same_name(name, new_name)),
        Action::SetDefault(_) => (name, previous.is_none()),
        Action::Drop | Action::SetInvisible(_) => return None,
    };
    is_filled.then_some(new_name.as_str())
}

fn changed_columns(old: &TableDef, new: &TableDef, clauses: &[Clause], is_strict: bool) -> Vec<Unlogged> {
    let filled: Vec<_> = clauses
        .iter()
        .filter_map(|clause| filled_column(old, clause))
        .collect();

    // Exclude timestamp columns, for which `is_auto_incremented` is set by `ON UPDATE`.
    let is_numbered = |column: &ColumnDef| {
        column.is_auto_incremented
            && !matches!(column.jdbc_type, jdbc::TIMESTAMP | jdbc::TIMESTAMP_WITH_TIMEZONE)
    };

    let change = |column: &ColumnDef| {
        let conversion = match find(old, &column.name) {
            _ if filled.iter().any(|name| is_same_name(name, &column.name)) => Conversion::Lossy,
            None if column.is_optional => Conversion::Unchanged,
            // Compare types only if no value is rewritten in another way. A new `AUTO_INCREMENT` numbers the rows that
            // have NULL or 0. Outside strict mode, a new `NOT NULL` replaces NULL with an implicit default.
            Some(previous)
                if previous.name == column.name
                    && (is_numbered(previous) || !is_numbered(column))
                    && (is_strict || column.is_optional || !previous.is_optional) =>
            {
                Conversion::between(previous, column, is_strict)
            }
            _ => Conversion::Lossy,
        };

        match conversion {
            Conversion::Unchanged => None,
            Conversion::Lossless => Some(Unlogged::Retyped),
            Conversion::Lossy => Some(Unlogged::Rewritten(column.name.clone())),
        }
    };
    new.columns.iter().filter_map(change).collect()
}
