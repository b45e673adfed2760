//! A source database that remembers every state that it has had. A position is an index into its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::{Column, Layout, Name, Table, Type};
use towpath_copy::source::RowChange;

use super::Dice;

/// A value for each column ID, with 0 for null. Columns that do not exist yet have their fill, so a row can be compared
/// under a later definition.
pub(crate) type Row = [u8; 6];
pub(crate) const FILLS: Row = [0, 0, 0, 7, 0, 8];
/// Every table starts with these columns. The first two are never dropped.
const FIRST_COLUMNS: u32 = 3;
pub(crate) const KEYS: [&[u32]; 4] = [&[0], &[1], &[1, 0], &[]];

#[derive(Clone, Debug)]
pub(crate) struct SourceTable {
    pub(crate) definition: Arc<Table>,
    pub(crate) rows: Vec<Row>,
    pub(crate) is_copied: bool,
    next_column: u32,
}

pub(crate) type State = BTreeMap<u64, Arc<SourceTable>>;

#[derive(Debug)]
pub(crate) enum Event {
    Change(Layout, RowChange),
    /// As in PostgreSQL, the log does not say what has changed.
    SchemaChange,
    /// Deletes a table's rows that have this value in column 0. It is the last event of its transaction.
    Prune(u64, u8),
}

#[derive(Debug)]
pub(crate) struct Database {
    /// Each transaction's events, and the state after it.
    pub(crate) log: Vec<(Vec<Event>, State)>,
    /// The state in the open transaction.
    pub(crate) tables: State,
    events: Vec<Event>,
    last_id: u64,
    pub(super) last_reference: u32,
    /// Whether a source knows the definitions at each position, as with MySQL, and not only the present ones.
    pub(crate) logs_definitions: bool,
    /// Whether foreign keys ignore case.
    pub(crate) folds: bool,
}

pub(crate) fn name(table: &str) -> Name {
    Name::new("", table)
}

pub(crate) fn cell(value: &u8) -> Cell<'_> {
    if *value == 0 {
        Cell::Null
    } else {
        Cell::Value(std::slice::from_ref(value))
    }
}

pub(crate) fn encode(row: &Row, definition: &Table) -> Bytes {
    cells::encode(
        definition
            .columns
            .iter()
            .map(|column| cell(&row[column.id as usize])),
    )
}

pub(crate) fn agree(one: &Row, other: &Row, columns: &[u32]) -> bool {
    columns.iter().all(|id| one[*id as usize] == other[*id as usize])
}

pub(crate) fn column(id: u32) -> Column {
    Column {
        id,
        name: id.to_string(),
        r#type: Some(Type::default()),
        fill: cell(&FILLS[id as usize]).value().map(Bytes::copy_from_slice),
        ..Column::default()
    }
}

impl Database {
    pub(crate) fn new() -> Self {
        Self {
            log: vec![Default::default()],
            tables: State::new(),
            events: Vec::new(),
            last_id: 0,
            last_reference: 0,
            logs_definitions: false,
            folds: false,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.log.len() as u64 - 1
    }

    pub(crate) fn at(&self, position: u64) -> &(Vec<Event>, State) {
        &self.log[usize::try_from(position).unwrap()]
    }

    pub(crate) fn commit(&mut self) {
        self.log
            .push((std::mem::take(&mut self.events), self.tables.clone()));
    }

    pub(crate) fn id_of(&self, table: &str) -> Option<u64> {
        let mut definitions = self.tables.values().map(|table| &table.definition);
        definitions
            .find(|definition| definition.name.as_ref().unwrap().name == table)
            .map(|definition| definition.id)
    }

    pub(crate) fn table(&mut self, id: u64) -> &mut SourceTable {
        Arc::make_mut(self.tables.get_mut(&id).unwrap())
    }

    pub(crate) fn create(&mut self, table: &str, key: &[u32]) -> u64 {
        self.last_id += 1;
        let definition = Arc::new(Table {
            id: self.last_id,
            name: Some(name(table)),
            columns: (0..FIRST_COLUMNS).map(column).collect(),
            key: key.to_vec(),
            ..Table::default()
        });
        let table = SourceTable {
            definition,
            rows: Vec::new(),
            is_copied: true,
            next_column: FIRST_COLUMNS,
        };
        self.tables.insert(self.last_id, Arc::new(table));
        self.events.push(Event::SchemaChange);
        self.last_id
    }

    pub(crate) fn drop_table(&mut self, id: u64) {
        self.tables.remove(&id);
        self.events.push(Event::SchemaChange);
    }

    pub(crate) fn alter(&mut self, id: u64) -> &mut Table {
        self.events.push(Event::SchemaChange);
        Arc::make_mut(&mut self.table(id).definition)
    }

    /// Renames a table. One that has the new name gets the old one.
    pub(crate) fn rename(&mut self, id: u64, to: &str) {
        if let Some(holder) = self.id_of(to) {
            self.alter(holder).name = self.tables[&id].definition.name.clone();
        }
        self.alter(id).name = Some(name(to));
    }

    pub(crate) fn add_column(&mut self, id: u64) {
        let next = self.tables[&id].next_column;
        if (next as usize) < FILLS.len() {
            self.table(id).next_column += 1;
            self.alter(id).columns.push(column(next));
        }
    }

    /// Changes the rows without logging them.
    pub(crate) fn rewrite(&mut self, id: u64) {
        self.alter(id).generation += 1;
        self.table(id).rows.iter_mut().for_each(|row| row[0] ^= 1);
    }

    pub(crate) fn toggle_filter(&mut self, id: u64) {
        self.table(id).is_copied ^= true;
        self.events.push(Event::SchemaChange);
    }

    /// Becomes another database with the same names, in which the IDs mean other tables.
    pub(crate) fn replace(&mut self) {
        self.last_id += 1;
        for (id, table) in std::mem::take(&mut self.tables) {
            self.tables.insert(id + 1, table);
            self.alter(id + 1).id += 1;
            self.table(id + 1).rows.pop();
        }
    }

    pub(crate) fn prune(&mut self, id: u64, value: u8) {
        self.table(id).rows.retain(|row| row[0] != value);
        self.events.push(Event::Prune(id, value));
    }

    pub(crate) fn truncate(&mut self, id: u64) {
        self.table(id).rows.clear();
        self.log_change(id, RowChange::Truncate);
    }

    /// Inserts a row that has this value in the columns that can be keys.
    pub(crate) fn insert(&mut self, id: u64, key: u8) {
        let mut row = FILLS;
        row[..2].fill(key);
        self.table(id).rows.push(row);
        self.log_change(id, RowChange::Insert(encode(&row, &self.tables[&id].definition)));
    }

    /// Inserts, updates or deletes a row. Values are few, so that keys are reused and keyless rows repeat.
    pub(crate) fn change_row(&mut self, id: u64, dice: &mut Dice) {
        let SourceTable { definition, rows, .. } = self.table(id);
        let key = &definition.key;
        let index = dice.below(rows.len() + 2);
        let old = (index < rows.len()).then(|| rows.swap_remove(index));
        let mut new = old.unwrap_or(FILLS);
        for column in &definition.columns {
            if dice.one_in(2) {
                new[column.id as usize] = dice.pick(if key.is_empty() { &[0, 1] } else { &[0, 1, 2, 3] });
            }
        }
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
        if !matches!(change, RowChange::Delete(_)) {
            rows.push(new);
        }
        self.log_change(id, change);
    }

    pub(super) fn log_change(&mut self, id: u64, change: RowChange) {
        self.events
            .push(Event::Change(self.tables[&id].definition.layout(), change));
    }
}
