//! Embeds the text of a JSON column in a document without reformatting it, so that numbers keep every digit.

use std::borrow::Cow;
use std::collections::HashSet;

use towpath_json::{Cursor, Kind, SyntaxError, Text};

/// Half of the search engines' limit, which also counts the levels of a response.
const MAX_DEPTH: usize = 500;
/// OpenSearch limits the arrays that a field's value starts with to 20, even if the field is not indexed.
const MAX_LEADING_ARRAYS: usize = 10;
/// The limit of the search engines' parser.
const MAX_NAME_BYTES: usize = 50_000;

/// Whether the search engines accept the cursor's text as a JSON value. Databases accept more, such as duplicate keys.
pub(crate) fn is_acceptable(mut cursor: Cursor<'_>) -> bool {
    let has_byte_order_mark = cursor.position() > 0;
    !has_byte_order_mark && check(&mut cursor, 0, true).is_ok() && cursor.is_blank()
}

/// Appends valid JSON on one line, as a bulk request needs it. Line breaks cannot occur inside its strings.
pub(crate) fn append(out: &mut Text, json: &str) {
    for line in json.split(['\n', '\r']) {
        out.push(line.as_bytes());
    }
}

/// `is_in_arrays` says that all enclosing values are arrays.
fn check(cursor: &mut Cursor<'_>, depth: usize, is_in_arrays: bool) -> Result<(), SyntaxError> {
    if depth > MAX_DEPTH || (is_in_arrays && depth > MAX_LEADING_ARRAYS) {
        return Err(cursor.error("nested too deeply"));
    }
    match cursor.kind()? {
        Kind::Object => {
            let mut names = HashSet::new();
            cursor.object(|cursor, name| {
                // The cursor decodes a lone surrogate as the replacement character.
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
