//! A bounded cache that evicts unused entries, so a converter that keeps seeing new schemas does not grow without
//! limit.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::mem;

/// An approximate LRU cache with two generations. It keeps at least the `limit` most recently used entries and at most
/// twice that many. When the newer generation fills up, the older one is evicted as a whole, so operations take
/// constant time.
#[derive(Debug)]
pub(crate) struct Cache<K, V> {
    newer: HashMap<K, V>,
    older: HashMap<K, V>,
    limit: usize,
}

impl<K: Eq + Hash, V> Cache<K, V> {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
            limit: limit.max(1),
        }
    }

    pub(crate) fn get<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        if !self.newer.contains_key(key)
            && let Some((key, value)) = self.older.remove_entry(key)
        {
            self.insert(key, value);
        }
        self.newer.get_mut(key)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.newer.len() >= self.limit && !self.newer.contains_key(&key) {
            self.older = mem::take(&mut self.newer);
        }
        self.older.remove(&key);
        self.newer.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_keeps_recently_used_entries() {
        let mut cache = Cache::new(10);
        cache.insert(-1, "used");
        for n in 0..1000 {
            cache.insert(n, "once");
            assert_eq!(cache.get(&-1), Some(&mut "used"));
            assert!(cache.newer.len() + cache.older.len() <= 20);
        }
        assert_eq!(cache.get(&5), None);
        assert_eq!(cache.get(&999), Some(&mut "once"));
    }
}
