//! Turns loads and changes into inserts. All changes of a table in one `Write` become one insert, so that readers see
//! them together.

use std::collections::BTreeMap;

use bytes::Bytes;
use foldhash::HashMap;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Mark, Place, RowSet, TableFault};

use crate::errors::{ForTable, MISSING_ROW, Result, diverged};
use crate::inserts::{Change, Insert, Origin, encode_row};
use crate::lookup::find_row_numbers;
use crate::session::Session;
use crate::storage::Storage;

/// The size at which a load starts another insert. It bounds the memory of the inserts in flight.
const MAX_LOAD_BYTES: usize = 8 << 20;

impl Session {
    pub(crate) async fn load(&mut self, place: &Place, loads: &[LoadRows]) -> Result<()> {
        let storage = self.storage(place)?;
        if storage.key.is_empty() {
            self.mark([place]).await?;
        }
        let mut insert = Insert::new(self, place, &storage);
        for load in loads {
            let mut cells = Cells::new(&load.rows);
            for _ in 0..load.count {
                insert.push_row(&mut cells, &mut self.state)?;
            }
            if insert.row_bytes() >= MAX_LOAD_BYTES {
                insert.start(self).await?;
                insert = Insert::new(self, place, &storage);
            }
        }
        insert.start(self).await
    }

    pub(crate) async fn write(&mut self, sets: &[RowSet]) -> Result<()> {
        let mut tables = BTreeMap::<Mark, Vec<&RowSet>>::new();
        for set in sets {
            let earlier = tables.entry(set.place.mark()).or_default();
            if set.truncates {
                earlier.clear();
                self.create(&set.place).await?;
            }
            earlier.push(set);
        }

        // Write the tables that need a mark last, so that a fault in another table does not force them to reload.
        let (repeatable, others): (Vec<_>, Vec<_>) = tables.into_values().partition(|sets| {
            sets.iter()
                .all(|set| !set.place.definition.key.is_empty() && set.moves.is_empty())
        });
        for sets in repeatable {
            self.write_keyed(&sets).await?;
        }

        let places: Vec<_> = others.iter().map(|sets| &sets[0].place).collect();
        self.mark(places).await?;
        for sets in others {
            if sets[0].place.definition.key.is_empty() {
                self.write_keyless(&sets).await?;
            } else {
                self.write_keyed(&sets).await?;
            }
        }
        Ok(())
    }

    async fn write_keyed(&mut self, sets: &[&RowSet]) -> Result<()> {
        let place = &sets[0].place;
        let storage = self.storage(place)?;
        let mut net = NetChanges::new(&storage);
        for set in sets {
            net.add(set)?;
        }
        Insert::from_changes(self, place, &storage, &net.by_key)?
            .start(self)
            .await
    }

    /// Reports a missing row as a fault. If another table is marked, defers the report to the next inspection, because
    /// a fault now would also reload that table.
    fn report_missing_row(&mut self, place: &Place) -> Result<()> {
        if self.state.marks().all(|mark| mark == place.mark()) {
            return Err(diverged(place, MISSING_ROW).into());
        }
        self.state
            .update(place.mark(), |storage| storage.lacks_rows = true);
        Ok(())
    }

    async fn write_keyless(&mut self, sets: &[&RowSet]) -> Result<()> {
        let place = &sets[0].place;
        let storage = self.storage(place)?;

        let mut deleted = HashMap::<&Bytes, u64>::default();
        for deletion in sets.iter().flat_map(|set| &set.deletes) {
            *deleted.entry(&deletion.key).or_default() += deletion.count;
        }

        let mut insert = Insert::new(self, place, &storage);
        for row in sets.iter().flat_map(|set| &set.inserts) {
            match deleted.get_mut(row) {
                Some(count @ 1..) => *count -= 1,
                _ => insert.push_row(&mut Cells::new(row), &mut self.state)?,
            }
        }

        let mut wanted = HashMap::default();
        for (row, count) in deleted {
            let mut encoded = Vec::new();
            encode_row(place, &storage.fields, &mut Cells::new(row), &mut encoded)?;
            *wanted.entry(encoded).or_default() += count;
        }
        let numbers = find_row_numbers(&self.client, &storage, wanted)
            .await
            .for_table(place)?;
        let Some(numbers) = numbers else {
            return self.report_missing_row(place);
        };

        for number in numbers {
            insert.push_keyless_tombstone(number);
        }
        insert.start(self).await
    }
}

/// Combines a table's row sets into one change for each key, because the rows of an insert share a version.
struct NetChanges {
    /// The positions of the key's cells in a row.
    key: Vec<usize>,
    by_key: HashMap<Bytes, Change>,
}

impl NetChanges {
    fn new(storage: &Storage) -> Self {
        let position = |id: &u32| storage.fields.iter().position(|field| field.id == *id);
        Self {
            key: storage.key.iter().filter_map(position).collect(),
            by_key: HashMap::default(),
        }
    }

    fn add(&mut self, set: &RowSet) -> Result<(), TableFault> {
        self.by_key
            .reserve(set.deletes.len() + set.updates.len() + set.inserts.len());
        for key in set
            .deletes
            .iter()
            .map(|deletion| &deletion.key)
            .chain(&set.transients)
        {
            self.by_key.insert(key.clone(), Change::Delete);
        }

        for row in set.updates.iter().chain(&set.inserts) {
            let key = self.key_of(row);
            let change = self.resolve(row, &key);
            self.by_key.insert(key, change);
        }

        for moved in &set.moves {
            let mut change = self.resolve(&moved.row, &moved.key);
            match &mut change {
                Change::Delete if !set.is_tolerant => return Err(diverged(&set.place, MISSING_ROW)),
                Change::Partial(_, origin) => origin.is_required = !set.is_tolerant,
                Change::Delete | Change::Complete(_) => {}
            }
            self.by_key.insert(moved.key.clone(), Change::Delete);
            self.by_key.insert(self.key_of(&moved.row), change);
        }
        Ok(())
    }

    /// Fills the unchanged cells of `row` from an earlier change of `old_key`. If there is none, the server fills them
    /// from the stored row.
    fn resolve(&self, row: &Bytes, old_key: &Bytes) -> Change {
        if Cells::new(row).all(|cell| cell != Cell::Unchanged) {
            return Change::Complete(row.clone());
        }
        let filled = |earlier: &Bytes| {
            let pairs = Cells::new(row).zip(Cells::new(earlier));
            cells::encode(pairs.map(|(new, old)| if new == Cell::Unchanged { old } else { new }))
        };
        match self.by_key.get(old_key) {
            Some(Change::Delete) => Change::Delete,
            Some(Change::Complete(earlier)) => Change::Complete(filled(earlier)),
            Some(Change::Partial(earlier, origin)) => Change::Partial(filled(earlier), origin.clone()),
            None => {
                let origin = Origin {
                    key: old_key.clone(),
                    is_required: false,
                };
                Change::Partial(row.clone(), Box::new(origin))
            }
        }
    }

    fn key_of(&self, row: &[u8]) -> Bytes {
        cells::encode(self.key.iter().filter_map(|at| Cells::new(row).nth(*at)))
    }
}
