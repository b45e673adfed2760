//! Finds the key or class that a user probably meant.

/// The length from which a key may be two edits away from a suggestion. Shorter keys may be only one edit away.
const LONG_KEY_CHARS: usize = 10;

/// Returns the closest candidate within one or two edits, ignoring case and treating `_` and `-` as dots.
pub fn closest<'c>(key: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    let key = normalized(key);
    let allowed = if key.len() < LONG_KEY_CHARS { 1 } else { 2 };
    let distances = candidates.into_iter().filter_map(|candidate| {
        let other = normalized(candidate);
        let edits = (0..=allowed).find(|edits| is_within(key.as_bytes(), other.as_bytes(), *edits))?;
        Some((edits, candidate))
    });
    distances
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, candidate)| candidate)
}

/// Returns whether at most `edits` insertions, deletions, substitutions or adjacent swaps turn one text into the other.
fn is_within(one: &[u8], other: &[u8], edits: usize) -> bool {
    let common = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let one = &one[common..];
    let other = &other[common..];
    if one.is_empty() || other.is_empty() {
        return one.len().max(other.len()) <= edits;
    }
    let Some(left) = edits.checked_sub(1) else {
        return false;
    };
    let is_swap = matches!((one, other), ([a, b, ..], [c, d, ..]) if a == d && b == c);
    let skips = [(1, 0), (0, 1), (1, 1)].into_iter();
    let mut skips = skips.chain(is_swap.then_some((2, 2)));
    skips.any(|(a, b)| is_within(&one[a..], &other[b..], left))
}

fn normalized(key: &str) -> String {
    key.trim().to_ascii_lowercase().replace(['_', '-'], ".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_suggested_only_for_a_close_misspelling() {
        let keys = ["file", "topic", "topics", "tasks.max", "errors.tolerance"];
        for (key, expected) in [
            ("flie", Some("file")),
            ("topicss", Some("topics")),
            ("task.max", Some("tasks.max")),
            ("TASKS_MAX ", Some("tasks.max")),
            ("error.tolerence", Some("errors.tolerance")),
            ("mode", None),
            ("tasks.min", None),
            ("err.tolerance", None),
            ("größe", None),
            ("", None),
        ] {
            assert_eq!(closest(key, keys), expected, "{key}");
        }
    }
}
