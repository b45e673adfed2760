//! Translates the Java generator's regular expressions (those of dk.brics.automaton) to the syntax of `regex_syntax`.
//! The operators `&`, `~`, `#` and `@` of that dialect are not translated: they stay ordinary characters.

use regex_syntax::escape;

pub(crate) fn translate(pattern: &str) -> String {
    // The Java dialect treats `^` and `$` as literals. Drop a pair around the whole pattern, which is meant as anchors.
    let anchored = pattern.strip_prefix('^').and_then(|rest| rest.strip_suffix('$'));
    let mut rest = anchored.filter(|inner| !inner.ends_with('\\')).unwrap_or(pattern);

    let mut out = String::new();
    while !rest.is_empty() {
        rest = if let Some((text, after)) =
            split_enclosed(rest, "\"", "\"").or_else(|| split_enclosed(rest, r"\Q", r"\E"))
        {
            out.push_str(&format!("(?:{})", escape(text)));
            after
        } else if let Some((numbers, after)) = split_enclosed(rest, "<", ">")
            && let Some(alternatives) = interval(numbers)
        {
            out.push_str(&alternatives);
            after
        } else if let Some(after) = rest.strip_prefix('[') {
            class(after, &mut out)
        } else {
            character(rest, "^$", &mut out)
        };
    }
    out
}

/// Splits off the text between `open` and `close` at the start of `text`. Returns that text and the remainder.
fn split_enclosed<'a>(text: &'a str, open: &str, close: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(open)?.split_once(close)
}

/// Copies one character or escape sequence and returns the rest of the text. Escapes the characters in `plain`, which
/// are literals in Java.
fn character<'a>(text: &'a str, plain: &str, out: &mut String) -> &'a str {
    let mut chars = text.chars();
    match chars.next() {
        Some('\\') => match chars.next() {
            Some(c) if !c.is_ascii_alphanumeric() => out.push_str(&escape(&c.to_string())),
            letter => out.extend(std::iter::once('\\').chain(letter)),
        },
        Some(c) if plain.contains(c) => out.extend(['\\', c]),
        other => out.extend(other),
    }
    chars.as_str()
}

/// Copies a character class, starting after its `[`. Java's classes do not nest and have no set operators.
fn class<'a>(mut rest: &'a str, out: &mut String) -> &'a str {
    out.push('[');
    if let Some(after) = rest.strip_prefix('^') {
        out.push('^');
        rest = after;
    }
    rest = character(rest, "[]&~", out);
    while !rest.is_empty() && !rest.starts_with(']') {
        rest = character(rest, "[&~", out);
    }
    character(rest, "", out)
}

/// Builds a pattern for an interval such as `1-20`. If both limits have the same width, all numbers are padded to it.
fn interval(text: &str) -> Option<String> {
    let (first, last) = text.split_once('-')?;
    let [one, other] = [first.parse::<u32>().ok()?, last.parse().ok()?].map(u64::from);
    let low = one.min(other);
    let high = one.max(other);
    let width = if first.len() == last.len() { first.len() } else { 0 };

    // Covers the interval with blocks such as 7, 1[0-9] and 3[0-9]{2}.
    let mut blocks = Vec::new();
    let mut next = low;
    while next <= high {
        let mut size = 1;
        let mut digits = 0;
        while next > 0 && next % (size * 10) == 0 && next + size * 10 - 1 <= high {
            size *= 10;
            digits += 1;
        }
        let prefix_width = width.saturating_sub(digits);
        blocks.push(format!("{:0prefix_width$}[0-9]{{{digits}}}", next / size));
        next += size;
    }
    Some(format!("(?:{})", blocks.join("|")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::translate;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn numeric_interval_pattern_matches_only_numbers_in_range(low in 0..120_u32, high in 120..1200_u32, is_padded: bool) {
            let width = if is_padded { 4 } else { 0 };
            let pattern = translate(&format!("<{low:0width$}-{high:0width$}>"));
            let whole = regex::Regex::new(&format!("^{pattern}$")).unwrap();
            let matching = (0..1300).filter(|number| whole.is_match(&format!("{number:0width$}")));
            prop_assert!(matching.eq(low..=high), "{}", pattern);
        }

        #[test]
        fn any_pattern_is_translated_or_refused(pattern in r#"[\[\]^$"<>\\\-1aQEé&]{0,10}"#) {
            if let Ok(text) = crate::text::Text::matching(&pattern) {
                let generated = text.generate(&mut rand::SeedableRng::seed_from_u64(21));
                prop_assert!(generated.len() <= text.max_bytes());
            }
        }
    }
}
