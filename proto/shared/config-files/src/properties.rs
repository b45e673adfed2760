//! Parses Java properties files as `java.util.Properties` does.

use std::borrow::Cow;

use encoding_rs::Encoding;

use crate::text::{self, DecodeError};

/// The error for a malformed properties file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    /// `\u` without four hexadecimal digits.
    #[error(
        "Malformed \\uxxxx encoding in line {line}: write four hexadecimal digits after \\u, or \\\\ for a backslash"
    )]
    Unicode {
        /// The line number, starting at 1.
        line: usize,
    },
    /// The file is not text.
    #[error(transparent)]
    Encoding(#[from] DecodeError),
}

/// Decodes a properties file. Java assumes Latin-1, but most files today are UTF-8, so Latin-1 applies only to a file
/// that is not valid UTF-8 and has no byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    match text::decode(bytes) {
        Err(DecodeError::Malformed) if Encoding::for_bom(bytes).is_none() => {
            Ok(encoding_rs::mem::decode_latin1(bytes))
        }
        decoded => decoded,
    }
}

/// Applies [`decode`] and [`parse`].
pub fn parse_bytes(bytes: &[u8]) -> Result<Vec<(String, String)>, PropertiesError> {
    parse(&decode(bytes)?)
}

/// Returns the entries in file order, including those of repeated keys.
///
/// # Errors
/// If an escape sequence is malformed.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, PropertiesError> {
    let entries = logical_lines(text).into_iter().map(|(line, logical)| {
        let (key, value) = split(&logical);
        Ok((unescape(key, line)?, unescape(value, line)?))
    });
    entries.collect()
}

/// Returns the logical lines, each with its starting line number. Drops blank lines, comments and leading whitespace,
/// and joins lines that end in a backslash.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let unified = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = unified.split('\n').zip(1..);
    let mut found = Vec::new();
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start_matches(BLANKS);
        // A line with only a backslash starts no entry, so the next line can still be a comment.
        if line.is_empty() || line == "\\" || line.starts_with(['#', '!']) {
            continue;
        }

        let mut logical = line.to_owned();
        let mut continues = ends_in_a_backslash(line);
        while continues {
            logical.pop();
            let next = lines
                .next()
                .map_or("", |(next, _)| next.trim_start_matches(BLANKS));
            logical.push_str(next);
            // Check only the new line. Rescanning the joined line would take quadratic time.
            continues = ends_in_a_backslash(next);
        }
        found.push((number, logical));
    }
    found
}

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Whether the line ends in an unescaped backslash.
fn ends_in_a_backslash(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Splits a line into key and value. The key ends at the first unescaped `=`, `:` or whitespace. Whitespace and one `=`
/// or `:` are skipped before the value.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c| {
        let ends = !escaped && (BLANKS.contains(&c) || matches!(c, '=' | ':'));
        escaped = !escaped && c == '\\';
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, value.trim_start_matches(BLANKS))
}

fn unescape(text: &str, line: usize) -> Result<String, PropertiesError> {
    // Collect UTF-16 code units, because a character above U+FFFF is written as two escapes.
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('u') => {
                    units.push(code_unit(&mut chars).ok_or(PropertiesError::Unicode { line })?);
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

/// Parses the four hexadecimal digits of a Unicode escape.
fn code_unit(chars: &mut std::str::Chars<'_>) -> Option<u16> {
    let mut unit = 0_u16;
    for _ in 0..4 {
        let digit = chars.next()?.to_digit(16)?;
        unit = unit << 4 | u16::try_from(digit).ok()?;
    }
    Some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_properties_file_is_read_as_java_reads_it() {
        let text = "# comment\n! too\n\na=1\n b : two words \nc=x=y\nd=first,\\\n   second\nwith\\ blank=\\u00fc\\t\\\\\n\
            key value\nalone\nsmile=\\uD83D\\uDE00";
        let expected = [
            ("a", "1"),
            ("b", "two words "),
            ("c", "x=y"),
            ("d", "first,second"),
            ("with blank", "ü\t\\"),
            ("key", "value"),
            ("alone", ""),
            ("smile", "😀"),
        ];
        let expected: Vec<_> = expected
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        assert_eq!(parse(text).unwrap(), expected);
    }

    #[test]
    fn a_comment_after_a_lone_backslash_stays_a_comment() {
        assert_eq!(parse("\\\n#a=1\n \\\n\nb=2").unwrap(), [("b".into(), "2".into())]);
    }

    #[test]
    fn a_malformed_escape_is_reported_with_its_line() {
        assert_eq!(parse("a=1\nb=\\u12"), Err(PropertiesError::Unicode { line: 2 }));
    }
}
