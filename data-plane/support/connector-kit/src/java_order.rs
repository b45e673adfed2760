//! Reproduces the iteration order of Java's `HashMap`, for output that must equal a Java plugin's. For example, a schema
//! registry compares schemas by text, so a lookup finds a JSON schema that Confluent's converter registered only if its
//! properties are in the same order.

/// Returns the capacity of a default `HashMap` after `count` insertions.
pub fn grown(count: usize) -> usize {
    grow(16, count)
}

/// Returns the capacity of a `HashMap` that was presized for `count` entries and then filled.
pub fn made_for(count: usize) -> usize {
    grow(count.max(1).next_power_of_two(), count)
}

fn grow(mut capacity: usize, count: usize) -> usize {
    while count > capacity * 3 / 4 {
        capacity *= 2;
    }
    capacity
}

/// Sorts entries into the iteration order of a `HashMap` with this capacity.
pub fn sort<T>(entries: &mut [T], capacity: usize, key: impl Fn(&T) -> &str) {
    let mask = u32::try_from(capacity - 1).unwrap_or(u32::MAX);
    // The sort is stable, so entries in one bucket keep their insertion order.
    entries.sort_by_key(|entry| hash(key(entry)) & mask);
}

fn hash(text: &str) -> u32 {
    let hash = text.encode_utf16().fold(0_u32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(u32::from(unit))
    });
    hash ^ (hash >> 16)
}
