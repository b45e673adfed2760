//! A source database that remembers every state that it has had. A position is an index into its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::{Column, Index, IndexPart, Layout, Name, Table, Type, TypeKind};
use towpath_copy::source::RowChange;

use super::Dice;
use super::scans::Scans;

/// A row's values, indexed by column ID. 0 means null. A column that has not been added yet already holds its
/// default from [`FILLS`], so old rows can be compared under a later definition.
pub type Row = [u8; 6];
pub const FILLS: Row = [0, 0, 0, 7, 0, 8];
/// The number of columns in a new table. Columns 0 and 1 are never dropped.
const FIRST_COLUMNS: u32 = 3;
pub const KEYS: [&[u32]; 4] = [&[0], &[1], &[1, 0], &[]];

#[derive(Clone, Debug)]
pub struct SourceTable {
    pub definition: Arc<Table>,
    pub rows: Vec<Row>,
    pub is_copied: bool,
    next_column: u32,
    /// Changes when all rows move, as in `VACUUM FULL`. A physical cursor is valid only within one file.
    pub file: u8,
    /// The position at which each row was last written. Even an update that changes no value moves its row.
    pub(super) written_at: BTreeMap<Row, u64>,
}

pub type State = BTreeMap<u64, Arc<SourceTable>>;

#[derive(Debug)]
pub enum Event {
    Change(Layout, RowChange),
    /// A schema change. As in PostgreSQL, the log does not say what has changed.
    SchemaChange,
    /// Deletes the rows of a table that have the given value in column 0. Must be the last event of a transaction.
    Prune(u64, u8),
}

#[derive(Debug)]
pub struct Database {
    /// The committed transactions. Each entry has the transaction's events and the resulting tables.
    pub log: Vec<(Vec<Event>, State)>,
    /// The current tables, including uncommitted changes.
    pub tables: State,
    events: Vec<Event>,
    last_id: u64,
    pub(super) last_reference: u32,
    /// Whether the source can read past table definitions, as with MySQL. Otherwise it sees only the current definitions.
    pub logs_definitions: bool,
    /// Whether foreign keys ignore case.
    pub folds: bool,
    /// Whether columns have types and keys are never null, as real targets require.
    pub(crate) is_strict: bool,
    /// `None` if the source cannot scan tables.
    pub scans: Option<Scans>,
    /// Whether `change_row` logs upserts and deletes by key, as for a row condition without old rows.
    pub(crate) lacks_old_rows: bool,
    /// The values that `change_row` writes to a table with a key.
    pub(crate) values: &'static [u8],
}

pub fn name(table: &str) -> Name {
    Name::new("", table)
}

pub fn cell(value: &u8) -> Cell<'_> {
    if *value == 0 {
        Cell::Null
    } else {
        Cell::Value(std::slice::from_ref(value))
    }
}

pub fn encode(row: &Row, definition: &Table) -> Bytes {
    cells::encode(
        definition
            .columns
            .iter()
            .map(|column| cell(&row[column.id as usize])),
    )
}

pub fn agree(one: &Row, other: &Row, columns: &[u32]) -> bool {
    columns.iter().all(|id| one[*id as usize] == other[*id as usize])
}

pub(super) fn project(row: &Row, columns: &[u32]) -> Vec<u8> {
    columns.iter().map(|id| row[*id as usize]).collect()
}

pub fn column(id: u32) -> Column {
    Column {
        id,
        name: id.to_string(),
        r#type: Some(Type::default()),
        fill: cell(&FILLS[id as usize]).value().map(Bytes::copy_from_slice),
        ..Column::default()
    }
}

/// Returns `row` with each null in `columns` replaced by 1.
pub(super) fn without_nulls(mut row: Row, columns: &[u32]) -> Row {
    for id in columns {
        row[*id as usize] = row[*id as usize].max(1);
    }
    row
}

impl Default for Database {
    fn default() -> Self {
        Self::new()
    }
}

impl Database {
    pub fn new() -> Self {
        Self {
            log: vec![Default::default()],
            tables: State::new(),
            events: Vec::new(),
            last_id: 0,
            last_reference: 0,
            logs_definitions: false,
            folds: false,
            is_strict: false,
            scans: None,
            lacks_old_rows: false,
            values: &[0, 1, 2, 3],
        }
    }

    pub fn end(&self) -> u64 {
        self.log.len() as u64 - 1
    }

    pub fn at(&self, position: u64) -> &(Vec<Event>, State) {
        &self.log[usize::try_from(position).unwrap()]
    }

    pub fn commit(&mut self) {
        self.log
            .push((std::mem::take(&mut self.events), self.tables.clone()));
    }

    pub fn id_of(&self, table: &str) -> Option<u64> {
        let mut definitions = self.tables.values().map(|table| &table.definition);
        definitions
            .find(|definition| definition.name.as_ref().unwrap().name == table)
            .map(|definition| definition.id)
    }

    pub fn table(&mut self, id: u64) -> &mut SourceTable {
        Arc::make_mut(self.tables.get_mut(&id).unwrap())
    }

    /// The columns of a table that cannot be null.
    pub(super) fn required_columns(&self, id: u64) -> Vec<u32> {
        if self.is_strict {
            self.tables[&id].definition.key.clone()
        } else {
            Vec::new()
        }
    }

    fn new_column(&self, id: u32) -> Column {
        if !self.is_strict {
            return column(id);
        }
        // Limit the length of column 0 only. Targets index bounded and unbounded text differently, and both need testing.
        let text = Type {
            kind: TypeKind::Text.into(),
            modifiers: Vec::from_iter((id == 0).then(|| "9".to_owned())),
            ..Type::default()
        };
        Column {
            r#type: Some(text),
            is_nullable: true,
            ..column(id)
        }
    }

    pub fn create(&mut self, table: &str, key: &[u32]) -> u64 {
        self.last_id += 1;
        let definition = Arc::new(Table {
            id: self.last_id,
            name: Some(name(table)),
            columns: (0..FIRST_COLUMNS).map(|id| self.new_column(id)).collect(),
            key: key.to_vec(),
            ..Table::default()
        });
        let table = SourceTable {
            definition,
            rows: Vec::new(),
            is_copied: true,
            next_column: FIRST_COLUMNS,
            file: 0,
            written_at: BTreeMap::new(),
        };
        self.tables.insert(self.last_id, Arc::new(table));
        self.events.push(Event::SchemaChange);
        self.last_id
    }

    pub fn drop_table(&mut self, id: u64) {
        self.tables.remove(&id);
        self.events.push(Event::SchemaChange);
    }

    pub fn alter(&mut self, id: u64) -> &mut Table {
        self.events.push(Event::SchemaChange);
        Arc::make_mut(&mut self.table(id).definition)
    }

    /// Renames a table. If another table is already named `to`, the two tables swap names.
    pub fn rename(&mut self, id: u64, to: &str) {
        if let Some(holder) = self.id_of(to) {
            self.alter(holder).name = self.tables[&id].definition.name.clone();
        }
        self.alter(id).name = Some(name(to));
    }

    pub fn add_column(&mut self, id: u64) {
        let next = self.tables[&id].next_column;
        if (next as usize) < FILLS.len() {
            self.table(id).next_column += 1;
            let column = self.new_column(next);
            self.alter(id).columns.push(column);
        }
    }

    /// Creates an index on column 0, or drops it if it exists.
    pub fn toggle_index(&mut self, id: u64) {
        let name = format!("i{id}_{}", self.end());
        let indexes = &mut self.alter(id).indexes;
        if indexes.pop().is_none() {
            indexes.push(Index {
                name,
                method: "btree".to_owned(),
                parts: vec![IndexPart::default()],
                ..Index::default()
            });
        }
    }

    /// Simulates a table rewrite, which changes the rows without logging row events.
    pub fn rewrite(&mut self, id: u64) {
        self.alter(id).generation += 1;
        let required = self.required_columns(id);
        for row in &mut self.table(id).rows {
            row[0] ^= 1;
            *row = without_nulls(*row, &required);
        }
    }

    pub fn toggle_filter(&mut self, id: u64) {
        self.table(id).is_copied ^= true;
        self.events.push(Event::SchemaChange);
    }

    /// Simulates a switch to another database. The table names stay the same, but the IDs and rows differ.
    pub fn replace(&mut self) {
        self.last_id += 1;
        for (id, table) in std::mem::take(&mut self.tables) {
            self.tables.insert(id + 1, table);
            self.alter(id + 1).id += 1;
            self.table(id + 1).rows.pop();
        }
    }

    pub fn prune(&mut self, id: u64, value: u8) {
        self.table(id).rows.retain(|row| row[0] != value);
        self.events.push(Event::Prune(id, value));
    }

    pub fn truncate(&mut self, id: u64) {
        self.table(id).rows.clear();
        self.log_change(id, RowChange::Truncate);
    }

    /// Inserts a row with `key` in columns 0 and 1, the only columns that primary keys use.
    pub fn insert(&mut self, id: u64, key: u8) {
        let mut row = FILLS;
        row[..2].fill(key);
        self.table(id).rows.push(row);
        self.log_change(id, RowChange::Insert(encode(&row, &self.tables[&id].definition)));
    }

    /// Inserts, updates or deletes a random row. Uses few distinct values, so that keys are reused and keyless rows repeat.
    pub fn change_row(&mut self, id: u64, dice: &mut Dice) {
        let required = self.required_columns(id);
        let values = self.values;
        let lacks_old_rows = self.lacks_old_rows;
        let position = self.end() + 1;
        let SourceTable { definition, rows, .. } = self.table(id);
        let key = &definition.key;

        let index = dice.below(rows.len() + 2);
        let old = (index < rows.len()).then(|| rows.swap_remove(index));
        let mut new = old.unwrap_or(FILLS);
        for column in &definition.columns {
            if dice.one_in(2) {
                new[column.id as usize] = dice.pick(if key.is_empty() { &[0, 1] } else { values });
            }
        }
        let new = without_nulls(new, &required);
        let collides = !key.is_empty() && rows.iter().any(|row| agree(row, &new, key));

        let identity = |old: &Row| {
            let is_logged = |id| key.is_empty() || key.contains(id);
            let columns = definition.columns.iter();
            cells::encode(columns.map(|column| {
                if is_logged(&column.id) {
                    cell(&old[column.id as usize])
                } else {
                    Cell::Null
                }
            }))
        };

        let change = match old {
            None if collides => return,
            None => RowChange::Insert(encode(&new, definition)),
            Some(old) if collides || dice.one_in(4) => RowChange::Delete(identity(&old)),
            Some(old) => {
                let has_old = key.is_empty() || !agree(&old, &new, key) || dice.one_in(4);
                let new = cells::encode(definition.columns.iter().map(|column| {
                    let may_omit = agree(&old, &new, &[column.id]) && (has_old || !key.contains(&column.id));
                    if may_omit && dice.one_in(2) {
                        Cell::Unchanged
                    } else {
                        cell(&new[column.id as usize])
                    }
                }));
                RowChange::Update {
                    old: has_old.then(|| identity(&old)),
                    new,
                }
            }
        };

        let is_delete = matches!(change, RowChange::Delete(_));
        let changes = match change {
            _ if !lacks_old_rows || key.is_empty() => vec![change],
            RowChange::Delete(old) => vec![RowChange::DeleteIfExists(old)],
            RowChange::Update { old: None, new } => vec![RowChange::Upsert(new)],
            // An insert stands for a change of an excluded row, followed by one that makes the row match.
            _ => vec![
                RowChange::DeleteIfExists(identity(&old.unwrap_or(new))),
                RowChange::Upsert(encode(&new, definition)),
            ],
        };

        if !is_delete {
            rows.push(new);
            self.table(id).written_at.insert(new, position);
        }
        for change in changes {
            self.log_change(id, change);
        }
    }

    /// Moves a random row of a table with a key, by an update that logs only the key.
    pub fn touch_row(&mut self, id: u64, dice: &mut Dice) {
        let position = self.end() + 1;
        let table = self.table(id);
        let key = &table.definition.key;
        if key.is_empty() || table.rows.is_empty() {
            return;
        }
        let row = dice.pick(&table.rows);
        let new = cells::encode(table.definition.columns.iter().map(|column| {
            if key.contains(&column.id) {
                cell(&row[column.id as usize])
            } else {
                Cell::Unchanged
            }
        }));
        table.written_at.insert(row, position);
        self.log_change(id, RowChange::Update { old: None, new });
    }

    pub(super) fn log_change(&mut self, id: u64, change: RowChange) {
        self.events
            .push(Event::Change(self.tables[&id].definition.layout(), change));
    }
}
