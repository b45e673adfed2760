//! Name patterns, in which `*` matches any text. Roles, certificates and tenants use them.

/// Whether the whole name matches a pattern in which `*` matches any text.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = name.strip_prefix(first).and_then(|name| name.strip_suffix(last)) else {
        return false;
    };
    middle
        .split('*')
        .try_fold(inner, |left, part| Some(left.split_once(part)?.1))
        .is_some()
}

/// Whether some name matches both patterns.
pub fn patterns_overlap(one: &str, other: &str) -> bool {
    match (fixed_ends(one), fixed_ends(other)) {
        (None, _) => matches_pattern(other, one),
        (_, None) => matches_pattern(one, other),
        // Between the two ends, a name can contain the middle parts of both patterns.
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
    }
}

/// Returns the text before the first `*` and after the last. `None` for a pattern without a wildcard.
fn fixed_ends(pattern: &str) -> Option<(&str, &str)> {
    Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_backtracking(pattern: &[u8], name: &[u8]) -> bool {
        match pattern {
            [] => name.is_empty(),
            [b'*', rest @ ..] => (0..=name.len()).any(|skip| by_backtracking(rest, &name[skip..])),
            [first, rest @ ..] => name.first() == Some(first) && by_backtracking(rest, &name[1..]),
        }
    }

    fn words(letters: &str) -> Vec<String> {
        (0..5).fold(vec![String::new()], |shorter, _| {
            let longer = shorter
                .iter()
                .flat_map(|word| letters.chars().map(move |letter| format!("{word}{letter}")));
            longer.chain([String::new()]).collect()
        })
    }

    #[test]
    fn pattern_matching_agrees_with_a_backtracking_reference() {
        for pattern in words("aé*") {
            for name in words("aé") {
                let expected = by_backtracking(pattern.as_bytes(), name.as_bytes());
                assert_eq!(matches_pattern(&pattern, &name), expected, "{pattern} {name}");
            }
        }
    }

    #[test]
    fn short_patterns_overlap_exactly_if_a_name_matches_both() {
        let mut patterns = words("ab*");
        patterns.retain(|pattern| pattern.len() <= 3);
        let names = words("ab");
        for one in &patterns {
            for other in &patterns {
                let matches_both = |name: &String| matches_pattern(one, name) && matches_pattern(other, name);
                let expected = names.iter().any(matches_both);
                assert_eq!(patterns_overlap(one, other), expected, "{one} {other}");
            }
        }
    }
}
