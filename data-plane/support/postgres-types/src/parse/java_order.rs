//! The iteration order of Java's `HashMap`, in which Debezium writes the entries of maps.

/// Returns the mask that selects a bucket, for a map of `buckets` buckets after `count` insertions.
pub(super) fn bucket_mask(mut buckets: usize, count: usize) -> u32 {
    while count > buckets * 3 / 4 {
        buckets *= 2;
    }
    u32::try_from(buckets - 1).unwrap_or(u32::MAX)
}

pub(super) fn hash(text: &str) -> u32 {
    let add = |hash: u32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
    let hash = text.encode_utf16().fold(0, add);
    hash ^ (hash >> 16)
}
