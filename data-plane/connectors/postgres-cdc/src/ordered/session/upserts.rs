//! Turns the updates and deletes of a filtered table into upserts and deletes by key, if the log lacks the old rows.
//!
//! Without the old row, the source cannot know whether the copy has a row. An upsert must therefore be complete, but
//! the log omits unchanged TOAST values, so they are read from the table. Such a value can be newer than its change.
//! The copy still converges, because the later change that wrote the value follows in the log.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use towpath_connect::Result;
use towpath_copy::conditions::Filter;
use towpath_copy::source::RowChange;
use towpath_postgres_wire::{Cell, Message, Tuple, quote_identifier, quote_literal};

use crate::database::{is_true, quoted};
use crate::ordered::checks::Checks;
use crate::ordered::definitions::{Definition, field};
use crate::ordered::layouts::Mapping;
use crate::ordered::loads::KEY_COLUMNS;

/// How long the stream waits for a locked table's large values, to spare the copy a reload.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a change cannot be sent, so that its table needs a reload.
pub(super) enum Unsent {
    UnknownKey,
    /// The table is locked, or its names are no longer those of the definition.
    Unreadable,
}

/// For each table and key column, the SQL between the operands of a comparison that can use the key's index.
#[derive(Default)]
pub(super) struct KeyOperators {
    by_table: HashMap<u32, HashMap<u32, String>>,
    /// The version of the tables for which the operators were read.
    version: u64,
}

pub(super) struct Upserts<'a> {
    pub(super) mapping: &'a Mapping,
    pub(super) definition: &'a Definition,
    pub(super) checks: &'a mut Checks,
    pub(super) operators: &'a mut KeyOperators,
    /// The open transaction.
    pub(super) xid: u32,
}

/// What the table now has for a key.
enum Current {
    /// A row that meets the condition, with the requested columns.
    Row(Tuple),
    None,
    Unreadable,
}

impl KeyOperators {
    pub(super) fn forget_unless(&mut self, version: u64) {
        if std::mem::replace(&mut self.version, version) != version {
            self.by_table.clear();
        }
    }
}

impl Upserts<'_> {
    /// Returns the changes for an update or a delete.
    pub(super) async fn changes(mut self, message: &Message) -> Result<Result<Vec<RowChange>, Unsent>> {
        let (old, new) = match message {
            Message::Update { old, new, .. } => (old.as_ref().unwrap_or(new), Some(new)),
            Message::Delete { old, .. } => (old, None),
            _ => return Ok(Ok(Vec::new())),
        };

        let old_key = self.key_only(old.cells());
        if old_key.contains(&Cell::Unchanged) {
            return Ok(Err(Unsent::UnknownKey));
        }
        let known = |position| self.is_key(position).then(|| old_key[position]);
        let was_copied = self.mapping.admits_cells(known);

        let mut upsert = None;
        let mut keeps_key = false;
        if let Some(new) = new {
            let cells = new.cells().zip(old.cells()).map(|cells| match cells {
                (Cell::Unchanged, kept @ Cell::Text(_)) => kept,
                (cell, _) => cell,
            });
            let row: Vec<_> = cells.collect();
            keeps_key = self.key_only(row.iter().copied()) == old_key;

            upsert = match self.upsert(row, keeps_key && was_copied == Some(true)).await? {
                Ok(row) => row.map(RowChange::Upsert),
                Err(unsent) => return Ok(Err(unsent)),
            };
        }

        let leaves = was_copied != Some(false) && !(keeps_key && upsert.is_some());
        let delete = leaves.then(|| RowChange::DeleteIfExists(self.encode(&old_key)));
        Ok(Ok(delete.into_iter().chain(upsert).collect()))
    }

    /// Encodes a new row, unless the condition excludes it. Reads its omitted values, unless the copy has the row.
    async fn upsert(
        &mut self,
        row: Vec<Cell<'_>>,
        is_in_copy: bool,
    ) -> Result<Result<Option<Bytes>, Unsent>> {
        let matches = self.mapping.admits_cells(|position| row.get(position).copied());
        let is_omitted = |position: &usize| {
            row[*position] == Cell::Unchanged
                && self.mapping.layout.columns.contains(&self.mapping.ids[*position])
        };
        let omitted: Vec<_> = (0..row.len()).filter(is_omitted).collect();
        match matches {
            Some(false) => return Ok(Ok(None)),
            Some(true) if is_in_copy || omitted.is_empty() => return Ok(Ok(Some(self.encode(&row)))),
            Some(true) | None => {}
        }

        Ok(match self.read_current(&row, &omitted).await? {
            Current::Row(values) => {
                let mut complete = row.clone();
                for (position, value) in omitted.into_iter().zip(values.cells()) {
                    complete[position] = value;
                }
                Ok(Some(self.encode(&complete)))
            }
            // A later change removes the row. Until then, a copy that has the row can still take this update.
            Current::None => Ok(matches.map(|_| self.encode(&row))),
            Current::Unreadable => Err(Unsent::Unreadable),
        })
    }

    /// Reads the columns at these positions from the table's current row with the key of `row`.
    async fn read_current(&mut self, row: &[Cell<'_>], positions: &[usize]) -> Result<Current> {
        self.checks.await_visible(self.xid).await?;
        self.read_operators().await?;
        let Some(sql) = self.query(row, positions) else {
            return Ok(Current::Unreadable);
        };

        let mut rows = match self.checks.database.connection.query(&sql).await {
            Ok(rows) => rows,
            Err(error) if error.code().is_some() => return Ok(Current::Unreadable),
            Err(error) => return Err(error.into()),
        };
        if !rows
            .pop()
            .is_some_and(|has_same_names| is_true(&has_same_names, 0))
        {
            return Ok(Current::Unreadable);
        }
        Ok(rows.pop().map_or(Current::None, Current::Row))
    }

    async fn read_operators(&mut self) -> Result<()> {
        let surveyed = &self.definition.surveyed;
        let oid = surveyed.listed.oid;
        if self.operators.by_table.contains_key(&oid) {
            return Ok(());
        }

        let sql = format!(
            "WITH wanted (root, key) AS (VALUES ({oid}::oid, {}::oid)) {KEY_COLUMNS}",
            surveyed.own.key
        );
        let rows = self.checks.database.connection.query(&sql).await?;
        let operators = rows.iter().map(|row| (field(row, 1), field(row, 3)));
        self.operators.by_table.insert(oid, operators.collect());
        Ok(())
    }

    /// Returns the statements that select a row. The last one runs while the table is still locked, and tells whether
    /// the names meant the definition's table and columns.
    fn query(&self, row: &[Cell<'_>], positions: &[usize]) -> Option<String> {
        let definition = self.definition;
        let oid = definition.surveyed.listed.oid;
        let name = |id: &u32| Some(&definition.attribute(*id)?.0.name);

        let mut conditions = vec![definition.condition()];
        for (id, cell) in self.mapping.ids.iter().zip(row) {
            if let (true, Cell::Text(text)) = (definition.table.key.contains(id), cell) {
                let column = quote_identifier(name(id)?);
                let equals = self.operators.by_table.get(&oid)?.get(id)?;
                let value = quote_literal(str::from_utf8(text).ok()?);
                // As in a scan by key, each `CASE` gives its operand the column's base type, and the texts must match.
                conditions.push(format!(
                    "CASE WHEN true THEN {column} END {equals} CASE WHEN false THEN {column} ELSE {value} END \
                     AND concat({column}) COLLATE \"C\" = {value}"
                ));
            }
        }

        let selected: Vec<_> = positions
            .iter()
            .map(|position| self.mapping.ids[*position])
            .collect();
        let columns = selected.iter().map(|id| Some(quote_identifier(name(id)?)));
        let tested = definition
            .filter
            .iter()
            .flat_map(Filter::tests)
            .map(|test| &test.column);
        let used = selected.iter().chain(&definition.table.key).chain(tested);
        let names = used.map(|id| Some(format!("({id}, {}::name)", quote_literal(name(id)?))));

        Some(format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = {}; SET LOCAL enable_seqscan = off; \
             SELECT {} FROM {} WHERE {}; \
             SELECT {}::regclass::oid = {oid}::oid AND NOT EXISTS ( \
               VALUES {} EXCEPT SELECT attnum, attname FROM pg_attribute WHERE attrelid = {oid}::oid)",
            LOCK_TIMEOUT.as_millis(),
            columns.collect::<Option<Vec<_>>>()?.join(", "),
            definition.relation_sql(),
            conditions.join(" AND "),
            quote_literal(&quoted(&definition.surveyed.listed.id)),
            names.collect::<Option<Vec<_>>>()?.join(", "),
        ))
    }

    fn is_key(&self, position: usize) -> bool {
        let id = self.mapping.ids.get(position);
        id.is_some_and(|id| self.definition.table.key.contains(id))
    }

    /// Replaces all cells but the key's with nulls, so that a delete reveals nothing else of an excluded row.
    fn key_only<'c>(&self, row: impl Iterator<Item = Cell<'c>>) -> Vec<Cell<'c>> {
        let cells = row.enumerate();
        cells
            .map(|(position, cell)| if self.is_key(position) { cell } else { Cell::Null })
            .collect()
    }

    fn encode(&self, row: &[Cell<'_>]) -> Bytes {
        let mut encoded = Vec::new();
        self.mapping.encoder.encode(row.iter().copied(), &mut encoded);
        encoded.into()
    }
}
