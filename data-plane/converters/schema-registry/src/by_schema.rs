//! Caches what a converter computes from a schema, such as a compiled reader or writer.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::Result;

/// How many cached schemas are compared by value when a schema's address is not in the cache.
const MAX_COMPARED_SCHEMAS: usize = 64;

/// A cache of at most `limit` values, keyed by the address of a schema `S`. It is cleared when it is full.
#[derive(Debug)]
pub struct BySchema<S, V> {
    limit: usize,
    values: Vec<(Arc<S>, V)>,
    /// Indexes into `values`. Each entry keeps its schema alive, so the address cannot be reused.
    by_address: HashMap<usize, (Arc<S>, usize)>,
    /// The address and index of the most recently used schema. Consecutive records almost always share a schema.
    last: Option<(usize, usize)>,
}

impl<S: PartialEq, V> BySchema<S, V> {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            values: Vec::new(),
            by_address: HashMap::new(),
            last: None,
        }
    }

    /// Returns the value for `schema`, calling `make` on a miss.
    ///
    /// # Errors
    /// Any error from `make`, which is not cached.
    pub fn get(&mut self, schema: &Arc<S>, make: impl FnOnce() -> Result<V>) -> Result<&mut V> {
        let address = Arc::as_ptr(schema).addr();
        let index = match self.last {
            Some((last, index)) if last == address => index,
            _ => match self.by_address.get(&address) {
                Some((_, index)) => *index,
                None => self.insert(schema, make)?,
            },
        };
        self.last = Some((address, index));
        Ok(&mut self.values[index].1)
    }

    fn insert(&mut self, schema: &Arc<S>, make: impl FnOnce() -> Result<V>) -> Result<usize> {
        // Some sources rebuild their schema for every record, so also compare by value.
        let mut latest = self.values.iter().enumerate().rev().take(MAX_COMPARED_SCHEMAS);
        let index = match latest.find(|(_, (known, _))| known == schema) {
            Some((index, _)) => index,
            None => {
                let value = make()?;
                if self.values.len() >= self.limit {
                    self.values.clear();
                    self.by_address.clear();
                }
                self.values.push((Arc::clone(schema), value));
                self.values.len() - 1
            }
        };
        if self.by_address.len() >= self.limit {
            self.by_address.clear();
        }
        let entry = (Arc::clone(schema), index);
        self.by_address.insert(Arc::as_ptr(schema).addr(), entry);
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConnectorError;

    use super::*;

    #[test]
    fn equal_schemas_share_a_cache_entry_until_it_is_evicted() {
        let mut cache = BySchema::new(2);
        let mut get = |schema, made| *cache.get(&Arc::new(schema), || Ok(made)).unwrap();
        assert_eq!([1, 2, 3, 4].map(|made| get("a", made)), [1; 4]);
        assert_eq!([get("b", 5), get("a", 6), get("c", 7), get("a", 8)], [5, 1, 7, 8]);
    }

    #[test]
    fn an_error_is_not_cached_and_evicts_nothing() {
        let mut cache = BySchema::new(1);
        let good = Arc::new("good");
        let bad = Arc::new("bad");
        cache.get(&good, || Ok(1)).unwrap();
        cache
            .get(&bad, || Err(ConnectorError::data("invalid")))
            .unwrap_err();
        assert_eq!(*cache.get(&good, || Ok(2)).unwrap(), 1);
        assert_eq!(*cache.get(&bad, || Ok(3)).unwrap(), 3);
        assert_eq!(*cache.get(&good, || Ok(4)).unwrap(), 4);
    }
}
