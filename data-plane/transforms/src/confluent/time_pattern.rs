//! Translates `java.time` date patterns to `SimpleDateFormat` patterns. A pattern with optional sections expands to one
//! format per combination of sections.

use std::str::Chars;

use towpath_java_time::date_format::DateFormat;

/// ISO 8601: a date with an optional time and offset. Each fraction digit has its own optional section, because an `S`
/// that is followed by an offset reads exactly one digit.
const ISO_8601: &str = "uuuu-MM-dd['T'HH:mm[:ss[.S[S[S[S[S[S[S[S[S]]]]]]]]]][XXX]]";
/// The maximum number of optional sections, because each one can double the number of formats.
const MAX_SECTIONS: usize = 8;

#[derive(Debug)]
pub(super) struct TimePattern {
    formats: Vec<DateFormat>,
}

impl TimePattern {
    /// Compiles a pattern. An empty pattern means ISO 8601.
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let variants = match pattern {
            "" => section(&mut ISO_8601.chars()),
            _ => variants(pattern)?,
        };
        let formats: Result<_, _> = variants.iter().map(|variant| DateFormat::new(variant)).collect();
        Ok(Self {
            formats: formats.map_err(|error| error.to_string())?,
        })
    }

    /// Parses `text` into milliseconds since the epoch.
    pub(super) fn parse(&self, text: &str) -> Option<i64> {
        if let [only] = &self.formats[..] {
            return only.parse(text);
        }
        self.formats.iter().find_map(|format| format.parse_whole(text))
    }
}

/// Returns the pattern to use for formatting, which includes all optional sections.
pub(super) fn for_writing(pattern: &str) -> Result<String, String> {
    Ok(variants(pattern)?.swap_remove(0))
}

/// Expands the optional sections into all variants. The first variant includes every section.
fn variants(pattern: &str) -> Result<Vec<String>, String> {
    if pattern.matches('[').count() > MAX_SECTIONS {
        return Err(format!(
            "a pattern may have at most {MAX_SECTIONS} optional sections"
        ));
    }
    Ok(section(&mut pattern.chars()))
}

/// Reads up to the `]` that ends the current section, and returns the section's variants.
fn section(chars: &mut Chars<'_>) -> Vec<String> {
    let mut variants = vec![String::new()];
    let mut is_quoted = false;
    while let Some(next) = chars.next() {
        is_quoted ^= next == '\'';
        let endings = match next {
            _ if is_quoted => vec![next.to_string()],
            ']' => break,
            '[' => [section(chars), vec![String::new()]].concat(),
            'u' => vec!["y".to_owned()],
            'x' => vec!["X".to_owned()],
            'Z' if chars.as_str().starts_with("ZZZZ") => {
                chars.nth(3);
                vec!["XXX".to_owned()]
            }
            _ => vec![next.to_string()],
        };

        let extended = variants
            .iter()
            .flat_map(|start| endings.iter().map(move |end| format!("{start}{end}")));
        variants = extended.collect();
    }
    variants
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::TimePattern;

    proptest! {
        #[test]
        fn optional_pattern_suffix_does_not_change_the_parsed_date(suffix in r"[\[\]'xZHm:é]{0,12}") {
            if let Ok(pattern) = TimePattern::new(&format!("uuuu-MM-dd[{suffix}")) {
                let parsed = pattern.parse("1970-01-02");
                prop_assert!(parsed == Some(86_400_000) || parsed.is_none() && suffix.contains(']'));
            }
        }
    }
}
