//! Embeds the text of a JSON column in a document without reformatting it, so that numbers keep every digit.

use std::borrow::Cow;
use std::collections::HashSet;

use towpath_json::{Cursor, Kind, SyntaxError, Text};

/// The maximum nesting depth. It is half of the search engines' limit, because responses wrap a document in further
/// levels.
const MAX_DEPTH: usize = 500;
/// The maximum depth of directly nested arrays (`[[[`) in a field. OpenSearch allows 20, even in unindexed fields.
const MAX_LEADING_ARRAYS: usize = 10;
/// The longest member name that the search engines' JSON parser accepts.
const MAX_NAME_BYTES: usize = 50_000;
/// The longest number that the search engines' JSON parser accepts.
pub const MAX_NUMBER_BYTES: usize = 1000;

/// Whether the search engines accept the cursor's text as a JSON value. Databases accept more, such as duplicate keys.
pub fn is_acceptable(mut cursor: Cursor<'_>) -> bool {
    let has_byte_order_mark = cursor.position() > 0;
    !has_byte_order_mark && check(&mut cursor, 0, true).is_ok() && cursor.is_blank()
}

/// Appends valid JSON on one line, as bulk requests require. This is lossless, since JSON strings escape line breaks.
pub fn append(out: &mut Text, json: &str) {
    for line in json.split(['\n', '\r']) {
        out.push(line.as_bytes());
    }
}

/// Appends the text as a JSON number if it is a valid one. Other text, such as `NaN`, is appended as a string.
pub fn number(out: &mut Text, text: &str) {
    if text.len() <= MAX_NUMBER_BYTES && text.parse::<serde_json::Number>().is_ok() {
        out.push(text.as_bytes());
    } else {
        out.string(text);
    }
}

/// Checks one JSON value recursively. `is_in_arrays` is true if all enclosing values are arrays.
fn check(cursor: &mut Cursor<'_>, depth: usize, is_in_arrays: bool) -> Result<(), SyntaxError> {
    if depth > MAX_DEPTH || (is_in_arrays && depth > MAX_LEADING_ARRAYS) {
        return Err(cursor.error("nested too deeply"));
    }

    match cursor.kind()? {
        Kind::Object => {
            let mut names = HashSet::new();
            cursor.object(|cursor, name| {
                // Detect a lone surrogate by the replacement character, which the cursor decodes it as.
                let has_surrogate = matches!(&name, Cow::Owned(name) if name.contains('\u{fffd}'));
                if has_surrogate || name.len() > MAX_NAME_BYTES || !names.insert(name) {
                    return Err(cursor.error("an unusable member name"));
                }
                check(cursor, depth + 1, false)
            })
        }
        Kind::Array => cursor.array(|cursor| check(cursor, depth + 1, is_in_arrays)),
        Kind::Number => {
            let start = cursor.position();
            cursor.number()?;
            match cursor.since(start).trim_start_matches('-').as_bytes() {
                [b'0', b'0'..=b'9', ..] => Err(cursor.error("a leading zero")),
                _ => Ok(()),
            }
        }
        Kind::String => cursor.text().map(drop),
        Kind::Boolean => cursor.boolean().map(drop),
        Kind::Null => cursor.null(),
        Kind::Missing => Err(cursor.error("no value")),
    }
}
