//! Tracks a table's key and unique indexes through one alteration. Columns are identified by their slots in the
//! alteration.

use crate::{TableDef, UniqueIndex};

struct Index {
    name: String,
    slots: Vec<usize>,
}

pub(crate) struct Keys {
    key: Vec<usize>,
    /// Whether `key` is a primary key rather than a unique index.
    is_primary: bool,
    /// Whether a clause has set the key.
    is_new: bool,
    unique: Vec<Index>,
}

impl Keys {
    pub(crate) fn new(table: &TableDef, slot_of: impl Fn(&str) -> Option<usize>) -> Self {
        let slots = |names: &[String]| names.iter().filter_map(|name| slot_of(name)).collect();
        let index = |index: &UniqueIndex| Index {
            name: index.name.clone(),
            slots: slots(&index.columns),
        };
        Self {
            key: slots(&table.primary_key),
            is_primary: table.unique_indexes.is_empty(),
            is_new: false,
            unique: table.unique_indexes.iter().map(index).collect(),
        }
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    pub(crate) fn set_primary(&mut self, slots: Vec<usize>) {
        self.key = slots;
        self.is_primary = true;
        self.is_new = true;
    }

    /// Drops the old primary key, even if the clause follows the one that adds a new key.
    pub(crate) fn drop_primary(&mut self) {
        if !self.is_new {
            self.key.clear();
        }
    }

    /// Makes the indexes of a column refer to another one.
    pub(crate) fn move_column(&mut self, from: usize, to: usize) {
        let unique = self.unique.iter_mut().flat_map(|index| &mut index.slots);
        for slot in self.key.iter_mut().chain(unique).filter(|slot| **slot == from) {
            *slot = to;
        }
    }

    pub(crate) fn is_in_primary_key(&self, slot: usize) -> bool {
        self.is_primary && self.key.contains(&slot)
    }

    pub(crate) fn drop_column(&mut self, slot: usize) {
        self.key.retain(|other| *other != slot);
        self.unique.retain_mut(|index| {
            index.slots.retain(|other| *other != slot);
            !index.slots.is_empty()
        });
    }

    fn position(&self, name: &str) -> Option<usize> {
        let name = name.to_lowercase();
        self.unique
            .iter()
            .position(|index| index.name.to_lowercase() == name)
    }

    /// The name that the server gives an index without one, unless a non-unique index has taken it.
    pub(crate) fn default_name(&self, first_column: &str) -> String {
        let mut name = first_column.to_owned();
        let mut number = 1;
        while self.position(&name).is_some() {
            number += 1;
            name = format!("{first_column}_{number}");
        }
        name
    }

    /// Adds a unique index. An index whose name is taken is skipped, as with `IF NOT EXISTS`.
    pub(crate) fn add_unique(&mut self, name: String, slots: Vec<usize>, can_be_key: bool) {
        if self.position(&name).is_some() {
            return;
        }
        if can_be_key && !self.has_key() {
            self.key = slots.clone();
            self.is_primary = false;
            self.is_new = true;
        }
        self.unique.push(Index { name, slots });
    }

    /// Renames an index, or drops it if `new` is `None`. Returns `None` if it is unclear which index is meant: only
    /// unique indexes are tracked, so the index known here as `a` may be `a_2` on the server.
    pub(crate) fn rename(&mut self, name: &str, new: Option<&str>) -> Option<()> {
        match (self.position(name), new) {
            (Some(position), Some(new)) => new.clone_into(&mut self.unique.get_mut(position)?.name),
            (Some(position), None) => drop(self.unique.remove(position)),
            (None, _) => {
                let numbered = name
                    .rsplit_once('_')
                    .filter(|(_, number)| number.parse::<u8>().is_ok());
                if numbered.is_some_and(|(stem, _)| self.position(stem).is_some()) {
                    return None;
                }
            }
        }
        Some(())
    }

    /// Replaces a key that no longer identifies a row, because its index is gone or allows NULL.
    pub(crate) fn settle(&mut self, is_required: impl Fn(usize) -> bool) {
        if !self.has_key() {
            return;
        }
        if self.is_primary {
            self.unique.clear();
            return;
        }
        let all = self.unique.iter().map(|index| &index.slots);
        let suitable: Vec<_> = all
            .filter(|slots| slots.iter().all(|slot| is_required(*slot)))
            .collect();
        if !suitable.contains(&&self.key) {
            self.key = suitable.first().map_or_else(Vec::new, |slots| (*slots).clone());
        }
    }

    /// Returns the key's columns and the unique indexes.
    pub(crate) fn into_names(
        self,
        name_of: impl Fn(usize) -> Option<String>,
    ) -> (Vec<String>, Vec<UniqueIndex>) {
        let names = |slots: &[usize]| slots.iter().filter_map(|slot| name_of(*slot)).collect();
        let index = |Index { name, slots }| UniqueIndex {
            name,
            columns: names(&slots),
        };
        (names(&self.key), self.unique.into_iter().map(index).collect())
    }
}
