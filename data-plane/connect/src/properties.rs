//! A parser for Java properties files, the format of existing worker configurations, connector configurations and
//! secrets files.

use std::borrow::Cow;

use crate::config::ConfigMap;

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
}

/// Decodes a configuration file saved as UTF-8 or UTF-16, and strips any byte order mark (BOM). Returns `None` if the
/// bytes are in neither encoding.
pub fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let encoding = match bytes {
        // Detect UTF-16 without a BOM: a configuration starts with an ASCII character and never contains NUL.
        [0, 1..=255, ..] => encoding_rs::UTF_16BE,
        [1..=255, 0, ..] => encoding_rs::UTF_16LE,
        _ => encoding_rs::UTF_8,
    };
    // A BOM overrides the detected encoding.
    let (text, _, is_damaged) = encoding.decode(bytes);
    (!is_damaged).then_some(text)
}

/// Parses the contents of a properties file. Java assumes Latin-1, but most files today are UTF-8, so Latin-1 is used
/// only if [`decode`] fails.
///
/// # Errors
/// See [`parse`].
pub fn parse_bytes(bytes: &[u8]) -> Result<ConfigMap, PropertiesError> {
    match decode(bytes) {
        Some(text) => parse(&text),
        None => parse(&bytes.iter().map(|byte| char::from(*byte)).collect::<String>()),
    }
}

/// Parses properties text. If a key is repeated, the last value wins.
///
/// # Errors
/// If an escape sequence is malformed.
pub fn parse(text: &str) -> Result<ConfigMap, PropertiesError> {
    let mut config = ConfigMap::new();
    for (line, logical) in logical_lines(text) {
        let (key, value) = split(&logical);
        config.insert(unescape(key, line)?, unescape(value, line)?);
    }
    Ok(config)
}

/// Returns the logical lines, each with its starting line number. Drops blank lines, comments and leading whitespace,
/// and joins lines that end in a backslash.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let unified = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = unified.split('\n').zip(1..);
    let mut found = Vec::new();
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with(['#', '!']) {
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
