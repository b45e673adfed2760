//! One spelling for the values that MySQL's snapshots and its binlog write differently.

use std::ops::Range;
use std::str::Chars;

use serde_json::value::RawValue;
use towpath_connect::Value;

/// The doubles that Java writes without an exponent. Changes have all exact digits of the others.
const PLAIN_DOUBLES: Range<f64> = 1e-3..1e7;

/// Returns the value in its common spelling, or `None` if it has only one.
pub(crate) fn normalize(logical_type: Option<&str>, value: &Value) -> Option<Value> {
    let text = value.as_str()?;
    match logical_type {
        Some("io.debezium.data.Json") => Some(Value::string(compact_json(text))),
        Some("io.debezium.time.ZonedTimestamp") => {
            let trimmed = trim_fraction(text.strip_suffix('Z')?)?;
            Some(Value::string(format!("{trimmed}Z")))
        }
        // MariaDB's `JSON` has its logical type only in changes, and a converter without schemas drops the type.
        None if text.trim_ascii_start().starts_with(['{', '[']) => {
            let is_json = serde_json::from_str::<&RawValue>(text).is_ok();
            is_json.then(|| Value::string(compact_json(text)))
        }
        _ => None,
    }
}

/// Removes the trailing zeros of a time's fraction. Returns `None` if there is no fraction.
fn trim_fraction(time: &str) -> Option<&str> {
    time.contains('.')
        .then(|| time.trim_end_matches('0').trim_end_matches('.'))
}

/// Converts JSON from the server's notation to that of changes, which has no white space outside of strings.
fn compact_json(text: &str) -> String {
    let (mut compact, mut rest) = (String::with_capacity(text.len()), text);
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

/// Appends the string whose opening quote has been read. Changes have upper-case escapes, and shorter times.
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
    let time = compact.get(start..).filter(|content| is_server_time(content));
    if let Some(length) = time.and_then(trim_fraction).map(str::len) {
        compact.truncate(start + length);
    }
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
    // Each binary digit after the point needs one decimal digit.
    let (mut rest, mut digits) = (number, 0_usize);
    while rest.fract() != 0.0 {
        (rest, digits) = (rest * 2.0, digits + 1);
    }
    Some(format!("{number:.digits$}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalization_changes_only_insignificant_characters() {
        let (json, time) = (
            Some("io.debezium.data.Json"),
            Some("io.debezium.time.ZonedTimestamp"),
        );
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
