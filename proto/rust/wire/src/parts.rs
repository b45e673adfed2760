//! Splits large payloads into messages of limited size, so that they do not delay heartbeats.

/// The approximate size limit of a session message or a Raft log entry. A single larger item is sent on its own.
pub const PART_BYTES: usize = 192 * 1024;

/// Splits a list into parts of at most [`PART_BYTES`], preserving order. A larger item gets a part of its own.
pub fn parts<T>(items: impl IntoIterator<Item = T>, bytes_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut part_bytes = 0;
    for item in items {
        let bytes = bytes_of(&item);
        if part_bytes + bytes > PART_BYTES && !part.is_empty() {
            parts.push(std::mem::take(&mut part));
            part_bytes = 0;
        }
        part_bytes += bytes;
        part.push(item);
    }

    if !part.is_empty() {
        parts.push(part);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_split_into_size_limited_parts_in_order() {
        let half = PART_BYTES / 2;
        let whole = PART_BYTES;
        let split = parts([half, half, 1, 3 * whole, 2, half], |bytes| *bytes);
        assert_eq!(split, [vec![half, half], vec![1], vec![3 * whole], vec![2, half]]);
        assert!(parts([], |bytes: &usize| *bytes).is_empty());
    }
}
