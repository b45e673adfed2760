//! The canonical forms of values, and the roundings that the databases share.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytestring::ByteString;
use num_bigint::BigInt;
use num_traits::Signed;
use towpath_connect::{Decimal, Value};
use towpath_connector_kit::spelling;
use towpath_json::{Cursor, Kind, Number, SyntaxError};

use crate::sink::cell::Cell;
use crate::sink::text;

/// No database stores a decimal with more digits after the point.
const MAX_SCALE: u32 = 16_383;
/// The nesting beyond which JSON is compared as text, so that the recursion cannot overflow the stack.
const MAX_JSON_DEPTH: usize = 128;

/// Whether a value that is more precise than its column counts as stored once the database has rounded it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rounding {
    AsColumn,
    /// For the rows of change events that the sink stores exactly or not at all.
    Exact,
}

/// How a JSON column stores numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonNumbers {
    Exact,
    /// As 64-bit integers or else as doubles, like MySQL's `JSON`.
    Binary,
}

impl Rounding {
    /// Rounds half away from zero. Returns `None` if the number has too many digits for any database.
    pub(crate) fn decimal(self, number: Decimal, scale: i32) -> Option<Value> {
        if self == Self::Exact || number.scale() <= scale {
            return Some(Value::Decimal(number));
        }
        let digits = Some(number.scale().abs_diff(scale)).filter(|digits| *digits <= MAX_SCALE)?;
        let power = BigInt::from(10u8).pow(digits);
        let half = &power / 2u8 * number.unscaled().signum();
        Some(Value::Decimal(Decimal::new(
            (number.unscaled() + half) / power,
            scale,
        )))
    }

    /// Converts a double for a single-precision column. That is exact if it keeps the value or its shortest digits.
    #[expect(clippy::cast_possible_truncation, reason = "repeats the server's conversion")]
    pub(crate) fn single(self, number: f64) -> Value {
        let single = number as f32;
        if self == Self::AsColumn || f64::from(single) == number || single.to_string() == number.to_string() {
            return float32(single);
        }
        float64(number)
    }

    /// The microseconds between the times that a column with this many digits after the seconds is expected to store.
    pub(crate) fn step(self, digits: usize) -> i64 {
        match self {
            Self::AsColumn => (digits..6).fold(1, |step, _| step * 10),
            Self::Exact => 1,
        }
    }
}

/// Whether `stored` lacks digits of the cell. `exact` is the cell's conversion with [`Rounding::Exact`].
pub(super) fn is_rounded(cell: &Cell, stored: &Value, exact: &Value) -> bool {
    match (cell, stored) {
        // Look for a fraction directly, because the server's cast to an integer has no exact variant to compare with.
        (Cell::Decimal(number), Value::Int64(_)) => digits(number).contains('.'),
        (Cell::Float32(number), Value::Int64(_)) => number.fract() != 0.0,
        (Cell::Float64(number), Value::Int64(_)) => number.fract() != 0.0,
        _ => stored != exact && key_text(stored) != key_text(exact),
    }
}

/// Rounds half away from zero to a multiple of `step`.
pub(crate) fn round_to(number: i64, step: i64) -> i64 {
    number.saturating_add(step / 2 * number.signum()) / step * step
}

/// Returns the canonical form of a float. Negative zero becomes zero, because not every database keeps the sign.
pub(crate) fn float32(number: f32) -> Value {
    Value::Float32(number + 0.0)
}

pub(crate) fn float64(number: f64) -> Value {
    Value::Float64(number + 0.0)
}

/// Removes the padding of a `CHAR`.
pub(crate) fn unpadded(text: &ByteString) -> Value {
    Value::String(text.slice_ref(text.trim_end_matches(' ')))
}

/// Removes the spaces beyond a `VARCHAR`'s length, which the databases drop without an error.
pub(crate) fn within_length(text: ByteString, length: Option<usize>) -> Value {
    let length = length.filter(|length| text.len() > *length && text.ends_with(' '));
    let end = length.and_then(|length| text.char_indices().nth(length));
    match end.map(|(end, _)| ByteString::split_at(&text, end)) {
        Some((kept, excess)) if excess.bytes().all(|byte| byte == b' ') => Value::String(kept),
        _ => Value::String(text),
    }
}

/// Gives a value the spelling that MySQL's snapshots and its binlog have in common. Not for key columns.
pub(super) fn normalize(value: &mut Value) {
    if let Some(normalized) = spelling::normalize(None, value) {
        *value = normalized;
    }
}

/// Returns a UUID in lower case with the usual hyphens, or `None` if the text is not 32 hex digits and hyphens.
pub(crate) fn uuid(text: &str) -> Option<Value> {
    let mut out = String::with_capacity(36);
    for digit in text.chars().filter(|c| *c != '-') {
        if matches!(out.len(), 8 | 13 | 18 | 23) {
            out.push('-');
        }
        out.push(Some(digit).filter(char::is_ascii_hexdigit)?.to_ascii_lowercase());
    }
    (out.len() == 36).then(|| Value::string(out))
}

/// Returns the text of a key column's canonical value, or `None` for null.
pub(super) fn key_text(value: &Value) -> Option<String> {
    Some(match value {
        Value::Int64(number) => number.to_string(),
        Value::String(text) => String::from(&**text),
        Value::Decimal(number) => digits(number),
        Value::Float32(number) => number.to_string(),
        Value::Float64(number) => number.to_string(),
        Value::Boolean(value) => value.to_string(),
        Value::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)),
        _ => return None,
    })
}

/// Converts the key text of bytes to a literal for MySQL or SQLite.
pub(crate) fn bytes_literal(key: &str) -> Option<String> {
    let hex = key.strip_prefix("\\x")?;
    let is_hex = hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then(|| format!("x'{hex}'"))
}

/// Formats a number without trailing zeros in its fraction.
fn digits(number: &Decimal) -> String {
    let mut digits = text::decimal(number);
    if digits.contains('.') && !digits.contains('E') {
        digits.truncate(digits.trim_end_matches('0').trim_end_matches('.').len());
    }
    digits
}

/// Returns a text that is the same for two JSON documents if they differ only in spaces, escapes, the notation of numbers
/// and the order of members. The last of repeated members counts. Text that is not JSON becomes bytes.
pub(crate) fn json(text: &ByteString, numbers: JsonNumbers) -> Value {
    let mut cursor = Cursor::new(text);
    let mut out = String::with_capacity(text.len());
    if append_json(&mut out, &mut cursor, numbers, 0).is_ok() && cursor.is_blank() {
        return Value::string(out);
    }
    Value::Bytes(text.as_bytes().clone())
}

fn append_json<'a>(
    out: &mut String,
    cursor: &mut Cursor<'a>,
    numbers: JsonNumbers,
    depth: usize,
) -> Result<(), SyntaxError> {
    match cursor.kind()? {
        _ if depth > MAX_JSON_DEPTH => return Err(cursor.error("the nesting is too deep")),
        Kind::Object => {
            let mut members: BTreeMap<Cow<'a, str>, String> = BTreeMap::new();
            cursor.object::<SyntaxError>(|cursor, name| {
                let mut value = String::new();
                append_json(&mut value, cursor, numbers, depth + 1)?;
                members.insert(name, value);
                Ok(())
            })?;

            out.push('{');
            for (name, value) in &members {
                append_string(out, name);
                out.extend([":", value.as_str(), ","]);
            }
            out.push('}');
        }
        Kind::Array => {
            out.push('[');
            cursor.array::<SyntaxError>(|cursor| {
                append_json(out, cursor, numbers, depth + 1)?;
                out.push(',');
                Ok(())
            })?;
            out.push(']');
        }
        Kind::String => append_string(out, spelling::json_string(&cursor.text()?)),
        Kind::Number => out.push_str(&json_number(cursor.number()?, numbers)),
        Kind::Boolean => out.push_str(if cursor.boolean()? { "true" } else { "false" }),
        Kind::Null | Kind::Missing => {
            cursor.null()?;
            out.push_str("null");
        }
    }
    Ok(())
}

fn append_string(out: &mut String, text: &str) {
    if text.contains(['"', '\\']) {
        out.push_str(&format!("{text:?}"));
    } else {
        out.extend(["\"", text, "\""]);
    }
}

fn json_number(number: Number<'_>, numbers: JsonNumbers) -> Cow<'_, str> {
    let text = number.text();
    if text != "-0" && (text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok()) {
        return Cow::Borrowed(text);
    }
    if numbers == JsonNumbers::Binary {
        let double = number.double() + 0.0;
        // The binlog writes a large double as an integer with all of its exact digits.
        return Cow::Owned(if double.fract() == 0.0 {
            format!("{double:.0}")
        } else {
            double.to_string()
        });
    }
    let decimal = spelling::json_double(text).or_else(|| number.decimal());
    decimal.map_or(Cow::Borrowed(text), |decimal| Cow::Owned(digits(&decimal)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_documents_are_equal_if_only_their_formatting_differs() {
        let canonical = |text: &str| json(&text.into(), JsonNumbers::Exact);
        assert_eq!(
            canonical(r#"{"b":[1.50,1e2,-0],"a":0,"a":"\u00e9\""}"#),
            canonical(r#" { "a": "é\"", "b": [1.5, 100, 0.0] } "#)
        );

        for (one, other) in [
            ("-10000000.1", "-10000000.09999999962747097015380859375"),
            ("1e23", "99999999999999991611392"),
            ("1e23", "100000000000000000000000"),
            ("1.5e-7", "0.000000150"),
            (r#""10:00:10.050000""#, r#""10:00:10.05""#),
        ] {
            assert_eq!(canonical(one), canonical(other), "{one}");
        }

        for (one, other) in [
            ("1234567890123456700", "1234567890123456768"),
            ("0.10000000000000000001", "0.1"),
            ("[1,2]", "[2,1]"),
            ("1", "\"1\""),
            (r#"{"a":null}"#, "{}"),
            (r#"["a\",\"b"]"#, r#"["a","b"]"#),
            ("[1] 2", "[1]"),
            ("[1,]", "[1]"),
        ] {
            assert_ne!(canonical(one), canonical(other), "{one}");
        }
    }

    #[test]
    fn rounding_is_half_away_from_zero_and_never_applies_to_change_events() {
        let rounded = |rounding: Rounding, text: &str, scale| {
            key_text(&rounding.decimal(text.parse().unwrap(), scale).unwrap()).unwrap()
        };
        assert_eq!(rounded(Rounding::AsColumn, "-1.005", 2), "-1.01");
        assert_eq!(rounded(Rounding::AsColumn, "1.004", 2), "1");
        assert_eq!(rounded(Rounding::AsColumn, "150", -2), "200");
        assert_eq!(rounded(Rounding::Exact, "1.004", 2), "1.004");
        assert_eq!(round_to(-1500, Rounding::AsColumn.step(3)), -2000);
        assert_eq!(round_to(-1500, Rounding::Exact.step(3)), -1500);
        assert_eq!(Rounding::Exact.single(0.1), Value::Float32(0.1));
        assert_eq!(Rounding::Exact.single(0.1 + 0.2), Value::Float64(0.1 + 0.2));
    }
}
