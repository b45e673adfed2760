//! Normalizes the values that MySQL's snapshots and its binlog write differently. A verification normalizes both sides
//! of a comparison, but never keys.

use std::ops::Range;
use std::str::Chars;

use serde_json::value::RawValue;
use towpath_connect::{Decimal, Value};

/// The range of doubles that Java writes without an exponent. Change events write all other doubles with all of their
/// exact digits.
const PLAIN_DOUBLES: Range<f64> = 1e-3..1e7;
/// 2^64. JSON has exact integers below it.
const INTEGER_LIMIT: f64 = 18_446_744_073_709_551_616.0;

/// Returns the value in its common spelling, or `None` if it has only one.
pub fn normalize(logical_type: Option<&str>, value: &Value) -> Option<Value> {
    let text = value.as_str()?;
    match logical_type {
        Some("io.debezium.data.Json") => Some(Value::string(compact_json(text))),
        Some("io.debezium.time.ZonedTimestamp") => trim_timestamp(text),
        Some(_) => None,
        // Without a logical type, recognize JSON and timestamps by their text. MariaDB's `JSON` has its logical type
        // only in change events, and targets and schemaless records have none.
        None => match text.trim_ascii_start().as_bytes() {
            [b'{' | b'[', ..] => {
                let is_json = serde_json::from_str::<&RawValue>(text).is_ok();
                is_json.then(|| Value::string(compact_json(text)))
            }
            [b'0'..=b'9', .., b'0', b'Z'] if is_timestamp(text) => trim_timestamp(text),
            _ => None,
        },
    }
}

/// Returns a string of a parsed JSON document in its common spelling. Only times change.
pub fn json_string(text: &str) -> &str {
    let time = Some(text).filter(|text| is_server_time(text));
    time.and_then(trim_fraction).unwrap_or(text)
}

/// Returns the exact value of a very large or small double in a parsed JSON document, or `None` for any other number.
/// The result does not depend on the notation, which a target may change, so 64-bit integers are never taken for doubles.
pub fn json_double(text: &str) -> Option<Decimal> {
    let number: f64 = text.parse().ok()?;
    let is_integer = number.fract() == 0.0 && number.abs() < INTEGER_LIMIT;
    if is_integer || !number.is_finite() || PLAIN_DOUBLES.contains(&number.abs()) {
        return None;
    }
    if significant_digits(text) != significant_digits(&format!("{number:e}")) {
        return None;
    }
    expand(number).parse().ok()
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}

/// Whether the text has the separators of `yyyy-MM-ddTHH:mm:ss.`.
fn is_timestamp(text: &str) -> bool {
    let mut separators = (4_usize..).step_by(3).zip(b"--T::.");
    separators.all(|(index, separator)| text.as_bytes().get(index) == Some(separator))
}

fn trim_timestamp(text: &str) -> Option<Value> {
    let trimmed = trim_fraction(text.strip_suffix('Z')?)?;
    Some(Value::string(format!("{trimmed}Z")))
}

/// Removes the trailing zeros of a time's fraction. Returns `None` if there is no fraction.
fn trim_fraction(time: &str) -> Option<&str> {
    time.contains('.')
        .then(|| time.trim_end_matches('0').trim_end_matches('.'))
}

/// Converts JSON from the server's notation to the notation of change events, which has no white space outside of
/// strings.
fn compact_json(text: &str) -> String {
    let mut compact = String::with_capacity(text.len());
    let mut rest = text;
    let ends_number = |letter: char| !matches!(letter, '0'..='9' | '.' | 'e' | 'E' | '+' | '-');
    loop {
        let mut letters = rest.chars();
        match letters.next() {
            None => return compact,
            Some('"') => append_string(&mut compact, &mut letters),
            Some('0'..='9') => {
                let (number, later) = rest.split_at(rest.find(ends_number).unwrap_or(rest.len()));
                compact.push_str(exact_digits(number).as_deref().unwrap_or(number));
                letters = later.chars();
            }
            Some(letter) if letter.is_ascii_whitespace() => {}
            Some(letter) => compact.push(letter),
        }
        rest = letters.as_str();
    }
}

/// Appends the string whose opening quote has been read, in the notation of change events: with upper-case escapes and
/// shorter times.
fn append_string(compact: &mut String, letters: &mut Chars<'_>) {
    compact.push('"');
    let start = compact.len();
    while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
        compact.push(letter);
        if letter == '\\' {
            let escape = letters.next();
            compact.extend(escape);
            if escape == Some('u') {
                compact.extend(letters.by_ref().take(4).map(|digit| digit.to_ascii_uppercase()));
            }
        }
    }
    let length = compact
        .get(start..)
        .map_or(0, |content| json_string(content).len());
    compact.truncate(start + length);
    compact.push('"');
}

/// Whether the text can be a `TIME` or `DATETIME` in the server's JSON, which ends with `:ss.ffffff`.
fn is_server_time(text: &str) -> bool {
    matches!(text.as_bytes(), [.., b':', _, _, b'.', _, _, _, _, _, _])
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b' ' | b':' | b'.'))
}

/// Expands the shortest text of a very large or small double. Any other number may be a decimal with more precision than
/// a double has, so it is not rounded.
fn exact_digits(text: &str) -> Option<String> {
    if !text.contains(['.', 'e']) {
        return None;
    }
    let number: f64 = text.parse().ok()?;
    let is_shortest =
        || text.strip_suffix(".0").unwrap_or(text) == number.to_string() || text == format!("{number:e}");
    if number == 0.0 || PLAIN_DOUBLES.contains(&number) || !is_shortest() {
        return None;
    }
    Some(expand(number))
}

/// Formats a finite double with all of its exact digits.
fn expand(number: f64) -> String {
    // Each binary digit after the point needs one decimal digit.
    let mut rest = number;
    let mut digits = 0_usize;
    while rest.fract() != 0.0 {
        rest *= 2.0;
        digits += 1;
    }
    format!("{number:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalization_changes_only_insignificant_characters() {
        let json = Some("io.debezium.data.Json");
        let time = Some("io.debezium.time.ZonedTimestamp");
        for (logical_type, text, expected) in [
            (json, r#"{"a b": ["\" ", "\\", 1]}"#, r#"{"a b":["\" ","\\",1]}"#),
            (
                json,
                "[-10000000.1, 1e20, 10000000.0, 0.0, 0.1, 10000000.10000000001]",
                "[-10000000.09999999962747097015380859375,100000000000000000000,10000000,0.0,0.1,10000000.10000000001]",
            ),
            (
                json,
                r#"["2026-01-10 10:00:10.000000", "10:00:10.050000", "1.500000", "\u001f\\u001f"]"#,
                r#"["2026-01-10 10:00:10","10:00:10.05","1.500000","\u001F\\u001f"]"#,
            ),
            (None, r#" {"a": 1}"#, r#"{"a":1}"#),
            (None, "[a b]", "[a b]"),
            (None, "1.50Z", "1.50Z"),
            (None, "2026-01-10T10:00:10.050Z", "2026-01-10T10:00:10.05Z"),
            (time, "2026-01-10T10:00:10.050000Z", "2026-01-10T10:00:10.05Z"),
            (time, "2026-01-10T10:00:10.000Z", "2026-01-10T10:00:10Z"),
        ] {
            for value in [text, expected].map(Value::from) {
                let normalized = normalize(logical_type, &value).unwrap_or(value);
                assert_eq!(normalized, Value::from(expected));
            }
        }
    }
}
