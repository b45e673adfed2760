//! Finds config provider references, `${provider:key}` or `${provider:path:key}`, as workers do.

use std::ops::Range;

/// Returns the byte ranges of the references in `text`.
pub fn ranges(text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = Vec::new();
    for (start, _) in text.match_indices("${") {
        let inner = text.get(start..).and_then(|rest| rest.split_once('}'));
        if let Some((inner, _)) = inner.filter(|(inner, _)| inner.contains(':'))
            && found.last().is_none_or(|last| last.end <= start)
        {
            found.push(start..start + inner.len() + 1);
        }
    }
    found
}

/// Whether `text` is one reference and nothing else.
pub fn is_reference(text: &str) -> bool {
    ranges(text).first() == Some(&(0..text.len()))
}

/// Returns the positions of `separator` outside references.
fn positions(text: &str, separator: char) -> Vec<usize> {
    let references = ranges(text);
    let all = text.match_indices(separator).map(|(index, _)| index);
    all.filter(|index| !references.iter().any(|range| range.contains(index)))
        .collect()
}

fn split_at(text: &str, index: usize) -> Option<(&str, &str)> {
    Some((text.get(..index)?, text.get(index + 1..)?))
}

/// Splits at the first ASCII `separator` outside references.
pub fn split_once(text: &str, separator: char) -> Option<(&str, &str)> {
    split_at(text, *positions(text, separator).first()?)
}

/// Splits at the last ASCII `separator` outside references.
pub fn rsplit_once(text: &str, separator: char) -> Option<(&str, &str)> {
    split_at(text, *positions(text, separator).last()?)
}
