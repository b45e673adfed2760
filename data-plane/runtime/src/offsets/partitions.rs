//! Source partitions as keys of hash maps. A source can have a partition for each file or object, so a list of
//! partitions must not be searched in a loop.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use indexmap::{Equivalent, IndexMap};
use towpath_connect::{OffsetMap, OffsetValue};

/// A source partition, which may be null, compared by value.
#[derive(Clone, Debug)]
pub(crate) struct PartitionKey(pub(crate) Option<Arc<OffsetMap>>);

/// The borrowed form of a [`PartitionKey`].
struct PartitionRef<'a>(Option<&'a OffsetMap>);

/// A value for each source partition, in order of first insertion.
#[derive(Clone, Debug)]
pub struct PartitionMap<V>(IndexMap<PartitionKey, V>);

impl<V> PartitionMap<V> {
    pub fn get(&self, partition: &OffsetMap) -> Option<&V> {
        self.0.get(&PartitionRef(Some(partition)))
    }

    pub fn insert(&mut self, partition: OffsetMap, value: V) {
        self.0.insert(PartitionKey(Some(Arc::new(partition))), value);
    }

    /// Removes a partition. The last partition takes its place in the order.
    pub fn remove(&mut self, partition: &OffsetMap) {
        self.0.swap_remove(&PartitionRef(Some(partition)));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&OffsetMap, &V)> {
        self.0
            .iter()
            .filter_map(|(key, value)| Some((key.0.as_deref()?, value)))
    }

    pub fn into_vec(self) -> Vec<(OffsetMap, V)> {
        let entry = |(key, value): (PartitionKey, V)| Some((Arc::unwrap_or_clone(key.0?), value));
        self.0.into_iter().filter_map(entry).collect()
    }
}

impl<V> Default for PartitionMap<V> {
    fn default() -> Self {
        Self(IndexMap::new())
    }
}

impl<V> FromIterator<(OffsetMap, V)> for PartitionMap<V> {
    fn from_iter<I: IntoIterator<Item = (OffsetMap, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (partition, value) in entries {
            map.insert(partition, value);
        }
        map
    }
}

/// Returns a filter that accepts only the first occurrence of each partition.
pub(crate) fn first_occurrences<'a>() -> impl FnMut(Option<&'a OffsetMap>) -> bool {
    let mut seen = HashSet::new();
    move |partition| seen.insert(PartitionRef(partition))
}

impl PartialEq for PartitionKey {
    fn eq(&self, other: &Self) -> bool {
        PartitionRef(self.0.as_deref()).equivalent(other)
    }
}

impl Eq for PartitionKey {}

impl Hash for PartitionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        PartitionRef(self.0.as_deref()).hash(state);
    }
}

impl Equivalent<PartitionKey> for PartitionRef<'_> {
    fn equivalent(&self, key: &PartitionKey) -> bool {
        *self == PartitionRef(key.0.as_deref())
    }
}

impl PartialEq for PartitionRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        // Compare addresses first, so that a partition that contains NaN equals itself.
        self.0.map(std::ptr::from_ref) == other.0.map(std::ptr::from_ref) || self.0 == other.0
    }
}

impl Eq for PartitionRef<'_> {}

impl Hash for PartitionRef<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let entry_hash = |(name, value): (&str, &OffsetValue)| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            match value {
                OffsetValue::Null => {}
                OffsetValue::Boolean(flag) => flag.hash(&mut hasher),
                OffsetValue::Long(number) => number.hash(&mut hasher),
                // Adding zero turns -0.0 into 0.0, so that these equal values get the same hash.
                OffsetValue::Double(number) => (number + 0.0).to_bits().hash(&mut hasher),
                OffsetValue::String(text) => text.hash(&mut hasher),
            }
            hasher.finish()
        };
        // Sum the entries' hashes, so that the result does not depend on their order.
        let entries = self.0.into_iter().flat_map(OffsetMap::iter);
        state.write_u64(entries.map(entry_hash).fold(0, u64::wrapping_add));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(a: i64, b: i64) -> OffsetMap {
        OffsetMap::new().with("a", a).with("b", b)
    }

    #[test]
    fn partition_is_found_regardless_of_the_order_of_its_fields() {
        let entries = [(partition(1, 2), "old"), (partition(2, 1), "other")];
        let mut map = PartitionMap::from_iter(entries);
        let reordered = OffsetMap::new().with("b", 2).with("a", 1);

        map.insert(reordered.clone(), "new");
        assert_eq!(map.get(&partition(1, 2)), Some(&"new"));

        map.remove(&reordered);
        assert_eq!(map.into_vec(), [(partition(2, 1), "other")]);
    }

    /// A lookup compares the partitions that share a hash, so this count bounds its cost.
    #[test]
    fn distinct_partitions_have_distinct_hashes() {
        let hash = |partition: OffsetMap| {
            let mut hasher = DefaultHasher::new();
            PartitionRef(Some(&partition)).hash(&mut hasher);
            hasher.finish()
        };
        for side in [10, 100] {
            let partitions = (0..side).flat_map(|a| (0..side).map(move |b| partition(a, b)));
            let hashes: HashSet<u64> = partitions.map(hash).collect();
            assert_eq!(i64::try_from(hashes.len()), Ok(side * side));
        }
    }
}
