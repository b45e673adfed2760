//! Caches results computed from a schema, keyed by the schema's address.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::Result;

/// A cache keyed by `Arc` address. Each entry keeps its key alive, so the address cannot be reused.
#[derive(Debug)]
pub(crate) struct ByAddress<K, V> {
    limit: usize,
    /// The most recently used entry. Consecutive records almost always share a schema.
    last: Option<(Arc<K>, Arc<V>)>,
    all: HashMap<usize, (Arc<K>, Arc<V>)>,
}

impl<K: PartialEq, V> ByAddress<K, V> {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            last: None,
            all: HashMap::new(),
        }
    }

    /// Returns the cached result for `key`, calling `make` on a miss.
    pub(crate) fn get(&mut self, key: &Arc<K>, make: impl FnOnce(&K) -> Result<V>) -> Result<Arc<V>> {
        if let Some((last, made)) = &self.last
            && Arc::ptr_eq(last, key)
        {
            return Ok(Arc::clone(made));
        }
        let address = Arc::as_ptr(key).addr();
        let made = match (self.all.get(&address), &self.last) {
            (Some((_, made)), _) => Arc::clone(made),
            // Some sources rebuild their schema for every record, so also compare by value.
            (None, Some((last, made))) if last == key => return Ok(Arc::clone(made)),
            (None, _) => Arc::new(make(key)?),
        };
        if self.all.len() >= self.limit {
            self.all.clear();
        }
        self.all.insert(address, (Arc::clone(key), Arc::clone(&made)));
        self.last = Some((Arc::clone(key), Arc::clone(&made)));
        Ok(made)
    }
}
