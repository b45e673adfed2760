//! Turns the updates and deletes of a filtered table into upserts and deletes by key, if the log lacks the old rows.
//!
//! Without the old row, the source cannot know whether the copy has a row. An upsert must therefore be complete, but
//! the log omits unchanged TOAST values, so they are read from the table. If a later transaction has changed the row,
//! the result is too new. The log then corrects it by the position of the read, so the commit is deferred until there.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_copy::conditions::Filter;
use towpath_copy::source::RowChange;
use towpath_postgres_wire::{Cell, Lsn, Message, Tuple, quote_literal};

use crate::ordered::checks::Checks;
use crate::ordered::definitions::{Definition, field};
use crate::ordered::layouts::Mapping;
use crate::ordered::loads::KEY_COLUMNS;
use crate::server::database::{is_true, parsed, quoted};

/// How long the stream waits for a locked table's large values, to spare the copy a reload.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The memory for one table's [`MatchingKeys`].
const MAX_KEY_BYTES: usize = 4 << 20;
/// The memory that a key needs in a set, apart from its cells.
const KEY_OVERHEAD_BYTES: usize = 64;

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
    /// The tables whose `xmin` the role may read. Privileges on single columns do not cover it.
    with_xmin: HashSet<u32>,
    /// The version of the tables for which the operators were read.
    version: u64,
}

/// The keys of rows with large values whose last change has met the condition. The copy has those rows, so their updates
/// need no read. Otherwise a row that is updated constantly would defer the commit forever.
#[derive(Default)]
pub(super) struct MatchingKeys {
    keys: HashSet<Bytes>,
    bytes: usize,
}

/// The result of an update or a delete.
#[derive(Default)]
pub(super) struct KeyedChanges {
    pub(super) changes: Vec<RowChange>,
    /// The position of a read that may reflect a later transaction.
    pub(super) read_at: Option<Lsn>,
}

pub(super) struct Upserts<'a> {
    pub(super) mapping: &'a Mapping,
    pub(super) definition: &'a Definition,
    pub(super) checks: &'a mut Checks,
    pub(super) operators: &'a mut KeyOperators,
    pub(super) matching: &'a mut MatchingKeys,
    /// The open transaction.
    pub(super) xid: u32,
}

/// What the table now has for a key.
enum Current {
    /// A row that meets the condition, with the requested columns.
    Row(Tuple),
    None,
}

impl MatchingKeys {
    fn insert(&mut self, key: Bytes) {
        if self.bytes >= MAX_KEY_BYTES {
            *self = Self::default();
        }
        self.bytes += KEY_OVERHEAD_BYTES + key.len();
        self.keys.insert(key);
    }

    /// Returns whether the key was present.
    fn remove(&mut self, key: &Bytes) -> bool {
        let was_present = self.keys.remove(key);
        if was_present {
            self.bytes -= KEY_OVERHEAD_BYTES + key.len();
        }
        was_present
    }
}

impl KeyOperators {
    pub(super) fn forget_unless(&mut self, version: u64) {
        if std::mem::replace(&mut self.version, version) != version {
            self.by_table.clear();
            self.with_xmin.clear();
        }
    }
}

impl Upserts<'_> {
    /// Returns the changes for an update or a delete.
    pub(super) async fn changes(mut self, message: &Message) -> Result<Result<KeyedChanges, Unsent>> {
        let (old, new) = match message {
            Message::Update { old, new, .. } => (old.as_ref().unwrap_or(new), Some(new)),
            Message::Delete { old, .. } => (old, None),
            _ => return Ok(Ok(KeyedChanges::default())),
        };

        let old_key = self.key_only(old.cells());
        if old_key.contains(&Cell::Unchanged) {
            return Ok(Err(Unsent::UnknownKey));
        }
        let encoded_key = self.encode(&old_key);
        let was_matching = self.matching.remove(&encoded_key);
        let known = |position| self.is_key(position).then(|| old_key[position]);
        let was_copied = if was_matching {
            Some(true)
        } else {
            self.mapping.admits_cells(known)
        };

        let mut result = KeyedChanges::default();
        let mut keeps_key = false;
        if let Some(new) = new {
            let cells = new.cells().zip(old.cells()).map(|cells| match cells {
                (Cell::Unchanged, kept @ Cell::Text(_)) => kept,
                (cell, _) => cell,
            });
            let row: Vec<_> = cells.collect();
            keeps_key = self.key_only(row.iter().copied()) == old_key;

            result = match self.upsert(&row, keeps_key && was_copied == Some(true)).await? {
                Ok(result) => result,
                Err(unsent) => return Ok(Err(unsent)),
            };
        }

        if was_copied != Some(false) && (!keeps_key || result.changes.is_empty()) {
            result.changes.insert(0, RowChange::DeleteIfExists(encoded_key));
        }
        Ok(Ok(result))
    }

    /// Returns the upsert of a new row, unless the condition excludes it. Reads its omitted values, unless the copy has
    /// the row.
    async fn upsert(&mut self, row: &[Cell<'_>], is_in_copy: bool) -> Result<Result<KeyedChanges, Unsent>> {
        let matches = self.mapping.admits_cells(|position| row.get(position).copied());
        let is_omitted = |position: &usize| {
            row[*position] == Cell::Unchanged
                && self.mapping.layout.columns.contains(&self.mapping.ids[*position])
        };
        let omitted: Vec<_> = (0..row.len()).filter(is_omitted).collect();

        let mut encoded = (matches == Some(true)).then(|| self.encode(row));
        let mut read_at = None;
        if matches.is_none_or(|matches| matches && !is_in_copy && !omitted.is_empty()) {
            let Some((current, position)) = self.read_current(row, &omitted).await? else {
                return Ok(Err(Unsent::Unreadable));
            };
            read_at = position;
            // Without a current row, a later change removes it. Until then, a copy that has it can take this update.
            if let Current::Row(values) = current {
                let mut complete = row.to_vec();
                for (position, value) in omitted.iter().zip(values.cells()) {
                    complete[*position] = value;
                }
                encoded = Some(self.encode(&complete));
            }
        }

        if matches == Some(true) && !omitted.is_empty() {
            let key = self.encode(&self.key_only(row.iter().copied()));
            self.matching.insert(key);
        }
        let changes = Vec::from_iter(encoded.map(RowChange::Upsert));
        Ok(Ok(KeyedChanges { changes, read_at }))
    }

    /// Reads the columns at these positions from the table's current row with the key of `row`. Also returns the log's
    /// position, unless the open transaction has written that row. `None` if the table is unreadable.
    async fn read_current(
        &mut self,
        row: &[Cell<'_>],
        positions: &[usize],
    ) -> Result<Option<(Current, Option<Lsn>)>> {
        self.checks.await_visible(self.xid).await?;
        self.read_operators().await?;
        let Some(sql) = self.query(row, positions) else {
            return Ok(None);
        };

        let mut rows = match self.checks.database.connection.query(&sql).await {
            Ok(rows) => rows,
            Err(error) if error.code().is_some() => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let Some(last) = rows.pop().filter(|has_same_names| is_true(has_same_names, 0)) else {
            return Ok(None);
        };

        let current = rows.pop();
        let xmin = current.as_ref().and_then(|row| parsed(row, positions.len()));
        let read_at = (xmin != Some(self.xid)).then(|| field(&last, 1));
        Ok(Some((current.map_or(Current::None, Current::Row), read_at)))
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

        let sql = format!("SELECT has_table_privilege({oid}::oid, 'SELECT')");
        let rows = self.checks.database.connection.query(&sql).await?;
        if rows.first().is_some_and(|row| is_true(row, 0)) {
            self.operators.with_xmin.insert(oid);
        }
        Ok(())
    }

    /// Returns the statements that select a row and its `xmin`. The last one runs while the table is still locked. It
    /// tells whether the names meant the definition's table and columns, and the log's position.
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
        let xmin = if self.operators.with_xmin.contains(&oid) {
            "xmin"
        } else {
            "NULL"
        };
        let columns = selected.iter().map(|id| Some(quote_identifier(name(id)?)));
        let columns = columns.chain([Some(xmin.to_owned())]);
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
               VALUES {} EXCEPT SELECT attnum, attname FROM pg_attribute WHERE attrelid = {oid}::oid), \
               pg_catalog.pg_current_wal_insert_lsn()",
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
