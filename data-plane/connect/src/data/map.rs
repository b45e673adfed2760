//! Insertion-ordered maps with keys of any type.

mod key;

use std::collections::HashMap;

use crate::data::Value;
use key::Key;

/// An insertion-ordered map with unique keys. Lookup is a linear scan, because maps in records are usually small.
#[derive(Clone, Debug, Default)]
pub struct Map {
    entries: Vec<(Value, Value)>,
}

impl Map {
    /// An empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a map from entries. A duplicate key keeps its first position and takes its last value.
    pub fn from_entries(entries: Vec<(Value, Value)>) -> Self {
        if all_keys_differ(&entries) {
            return Self { entries };
        }
        let places = first_indexes(&entries);
        let mut kept: Vec<Option<(Value, Value)>> = Vec::with_capacity(entries.len());
        for (index, entry) in entries.into_iter().enumerate() {
            let place = places[index];
            if place == index {
                kept.push(Some(entry));
                continue;
            }
            kept.push(None);
            if let Some((_, value)) = &mut kept[place] {
                *value = entry.1;
            }
        }
        Self {
            entries: kept.into_iter().flatten().collect(),
        }
    }

    /// Like [`Map::from_entries`], but faster because it skips the duplicate check. The caller must ensure that all
    /// keys are distinct.
    #[inline]
    pub fn of_distinct(entries: Vec<(Value, Value)>) -> Self {
        debug_assert!(first_indexes(&entries).iter().copied().eq(0..entries.len()));
        Self { entries }
    }

    /// Returns the value for a string key.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.entries
            .iter()
            .find(|(k, _)| k.as_str() == Some(key))
            .map(|(_, value)| value)
    }

    /// Sets the value for a key and returns the previous value. An existing key keeps its position.
    pub fn insert(&mut self, key: Value, value: Value) -> Option<Value> {
        match self.entries.iter_mut().find(|(k, _)| *k == key) {
            Some((_, old)) => Some(std::mem::replace(old, value)),
            None => {
                self.entries.push((key, value));
                None
            }
        }
    }

    /// Removes a string key and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let index = self.entries.iter().position(|(k, _)| k.as_str() == Some(key))?;
        Some(self.entries.remove(index).1)
    }

    /// Iterates over the entries in insertion order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Value, &Value)> {
        self.entries.iter().map(|(key, value)| (key, value))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl FromIterator<(Value, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (Value, Value)>>(entries: I) -> Self {
        Self::from_entries(entries.into_iter().collect())
    }
}

impl IntoIterator for Map {
    type Item = (Value, Value);
    type IntoIter = std::vec::IntoIter<(Value, Value)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

/// Maps are equal if they hold the same entries in any order. The common case of identical order is checked first.
impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
            || (self.entries.len() == other.entries.len()
                && self
                    .entries
                    .iter()
                    .all(|(key, value)| other.entries.iter().any(|(k, v)| k == key && v == value)))
    }
}

/// The largest map for which duplicate keys are detected without a hash table.
const MAX_LINEAR_SCAN: usize = 32;

/// A fast check that all keys are distinct. May return false even if they are.
fn all_keys_differ(entries: &[(Value, Value)]) -> bool {
    if entries.len() > MAX_LINEAR_SCAN {
        return false;
    }
    let mut marks = 0_u64;
    entries.iter().enumerate().all(|(index, (key, _))| {
        let Value::String(text) = key else {
            return false;
        };
        // `marks` is a small Bloom filter: if no earlier key has set this key's bit, the key cannot be a duplicate.
        let mark = mark(text);
        let is_new = marks & mark == 0 || entries[..index].iter().all(|(other, _)| other != key);
        marks |= mark;
        is_new
    })
}

/// Hashes a string to one of 64 bits, using its length and last two bytes.
fn mark(text: &str) -> u64 {
    let last = text
        .bytes()
        .rev()
        .take(2)
        .fold(0_u32, |sum, byte| sum * 7 + u32::from(byte));
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    1 << (last.wrapping_add(length.wrapping_mul(11)) % 64)
}

/// Returns, for each entry, the index of the first entry with the same key.
fn first_indexes(entries: &[(Value, Value)]) -> Vec<usize> {
    #[expect(
        clippy::mutable_key_type,
        reason = "a schema caches names, which do not affect its hash or equality"
    )]
    let mut by_key: HashMap<Key<'_>, usize> = HashMap::with_capacity(entries.len());
    let places = entries.iter().enumerate();
    places
        .map(|(index, (key, _))| *by_key.entry(Key(key)).or_insert(index))
        .collect()
}

#[cfg(test)]
mod tests;
