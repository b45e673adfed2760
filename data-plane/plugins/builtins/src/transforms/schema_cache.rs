//! Caches the result that a transform derives from each input schema, such as the output schema.

use std::sync::Arc;

use indexmap::IndexMap;
use towpath_connect::{Result, SchemaRef};

/// The cache is cleared when this many schemas are in use. The limit is high because the records of a whole database
/// interleave the schemas of all its tables.
const LIMIT: usize = 2048;
/// If a schema's address is not in the cache, the schema is compared by value with this many of the newest entries.
const COMPARED: usize = 16;

/// A cache of results by schema.
#[derive(Debug)]
pub struct SchemaCache<T> {
    /// The entries by schema address. Each keeps its schema alive, so the address cannot be reused.
    entries: IndexMap<usize, (SchemaRef, T), foldhash::fast::RandomState>,
    /// The index of the most recently used entry.
    last: usize,
    /// The number of entries at which unused ones are next removed.
    next_sweep: usize,
}

impl<T: Clone> SchemaCache<T> {
    /// An empty cache.
    pub fn new() -> Self {
        Self {
            entries: IndexMap::default(),
            last: 0,
            next_sweep: 2 * COMPARED,
        }
    }

    /// Returns the result for `schema`, calling `make` if it is not cached. Equal schemas at different addresses usually
    /// share one result, so later transforms and the converter also get one shared output schema.
    ///
    /// # Errors
    /// Any error from `make`.
    #[inline]
    pub fn get_or_make(
        &mut self,
        schema: &SchemaRef,
        make: impl FnOnce(&SchemaRef) -> Result<T>,
    ) -> Result<&T> {
        let address = Arc::as_ptr(schema).addr();
        // Check the most recently used entry first, because consecutive records usually share a schema.
        if self
            .entries
            .get_index(self.last)
            .is_none_or(|(last, _)| *last != address)
        {
            self.last = match self.entries.get_index_of(&address) {
                Some(index) => index,
                None => self.add(schema, make)?,
            };
        }
        Ok(&self.entries[self.last].1)
    }

    #[cold]
    fn add(&mut self, schema: &SchemaRef, make: impl FnOnce(&SchemaRef) -> Result<T>) -> Result<usize> {
        let mut newest = (0..self.entries.len()).rev().take(COMPARED);
        let equal = newest.find(|index| self.entries[*index].0 == *schema);
        let result = match equal {
            Some(index) => self.entries[index].1.clone(),
            None => make(schema)?,
        };
        // Evict schemas that no record uses any more. Some sources build a new schema for every record, and would
        // otherwise fill the cache.
        if self.entries.len() >= self.next_sweep {
            let mut older = self.entries.len() - COMPARED;
            self.entries.retain(|_, (schema, _)| {
                older = older.saturating_sub(1);
                older == 0 || Arc::strong_count(schema) > 1
            });
            if self.entries.len() >= LIMIT {
                self.entries.clear();
            }
            self.next_sweep = 2 * self.entries.len().max(COMPARED);
        }
        let entry = (Arc::clone(schema), result);
        Ok(self.entries.insert_full(Arc::as_ptr(schema).addr(), entry).0)
    }
}

impl<T: Clone> Default for SchemaCache<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::SchemaBuilder;

    use super::*;

    fn table(number: usize) -> SchemaRef {
        let schema = SchemaBuilder::new_struct().name(format!("table{number}"));
        schema.build().unwrap()
    }

    #[test]
    fn interleaved_and_rebuilt_schemas_are_derived_once() {
        let mut cache = SchemaCache::new();
        let mut made = 0;
        let tables: Vec<_> = (0..200).map(table).collect();
        let interleaved = tables.iter().cloned().cycle().take(600);
        for schema in interleaved.chain((0..5000).map(|number| table(200 + number % 3))) {
            let make = |schema: &SchemaRef| {
                made += 1;
                Ok(schema.name().unwrap().to_owned())
            };
            assert_eq!(cache.get_or_make(&schema, make).unwrap(), schema.name().unwrap());
        }
        assert_eq!(made, 203);
        assert!(cache.entries.len() < 500, "{}", cache.entries.len());
    }
}
