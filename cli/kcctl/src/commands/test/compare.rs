//! Compares the outcome of a test case with its expectation.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Number, Value, json};

use super::file::Case;
use super::worker::{Kind, Outcome};

/// Returns one line per difference. A case without an expectation fails.
pub(super) fn problems(case: &Case, outcome: &Outcome, kind: Kind) -> Vec<String> {
    let expected = match (&case.out, &case.error) {
        (Some(Value::Object(parts)), None) if !parts.is_empty() => match outcome {
            Outcome::Record(record) => return in_record(parts, record, kind),
            Outcome::Dropped | Outcome::Failed(_) => "expected a record".to_owned(),
        },
        (Some(out), None) if out == "dropped" => match outcome {
            Outcome::Dropped => return Vec::new(),
            Outcome::Record(_) | Outcome::Failed(_) => "expected it to be dropped".to_owned(),
        },
        (None, Some(text)) if !text.trim().is_empty() => match outcome {
            Outcome::Failed(error) if error.contains(text) => return Vec::new(),
            Outcome::Record(_) | Outcome::Dropped | Outcome::Failed(_) => {
                format!("expected an error with `{text}`")
            }
        },
        _ => "a case needs exactly one of `out: {…}`, `out: dropped` and `error: TEXT`".to_owned(),
    };

    let actual = match outcome {
        Outcome::Record(record) => format!("got {record}"),
        Outcome::Dropped => "it was dropped".to_owned(),
        Outcome::Failed(error) => format!("it failed: {error}"),
    };
    vec![expected, actual]
}

fn in_record(parts: &Map<String, Value>, record: &Value, kind: Kind) -> Vec<String> {
    let in_part = |(part, expected): (&String, &Value)| {
        let Some(actual) = record.get(part) else {
            return vec![format!("`{part}` is not a part of the record {record}")];
        };
        match (kind, part.as_str()) {
            (Kind::Source, "key" | "value") => {
                differences(part, Some(expected), Some(&bytes_like(expected, actual)))
            }
            (Kind::Source, "headers") => {
                differences(part, Some(expected), Some(&headers_like(expected, actual)))
            }
            _ => differences(part, Some(expected), Some(actual)),
        }
    };
    parts.iter().flat_map(in_part).collect()
}

/// Converts the bytes that a source produced to the notation of the expected value: text, JSON or Base64.
fn bytes_like(expected: &Value, actual: &Value) -> Value {
    match actual.as_str() {
        Some(text) if expected.get("$base64").is_some() => json!({"$base64": BASE64_STANDARD.encode(text)}),
        // Keep the text `null` as a string, so that it is not mistaken for a tombstone.
        Some(text) if !expected.is_string() && !expected.is_null() => {
            serde_json::from_str(text).unwrap_or_else(|_| actual.clone())
        }
        _ => actual.clone(),
    }
}

fn headers_like(expected: &Value, actual: &Value) -> Value {
    match actual {
        Value::Object(headers) => headers
            .iter()
            .map(|(name, bytes)| (name, bytes_like(&expected[name], bytes)))
            .collect(),
        Value::Array(list) => list
            .iter()
            .enumerate()
            .map(|(index, one)| headers_like(&expected[index], one))
            .collect(),
        other => other.clone(),
    }
}

fn differences(path: &str, expected: Option<&Value>, actual: Option<&Value>) -> Vec<String> {
    match (expected, actual) {
        (Some(Value::Object(expected)), Some(Value::Object(actual))) => {
            let extra = actual.keys().filter(|key| !expected.contains_key(*key));
            let keys = expected.keys().chain(extra);
            keys.flat_map(|key| differences(&format!("{path}.{key}"), expected.get(key), actual.get(key)))
                .collect()
        }
        (Some(Value::Array(expected)), Some(Value::Array(actual))) => (0..expected.len().max(actual.len()))
            .flat_map(|index| {
                differences(
                    &format!("{path}[{index}]"),
                    expected.get(index),
                    actual.get(index),
                )
            })
            .collect(),
        (Some(Value::Number(expected)), Some(Value::Number(actual))) if is_same(expected, actual) => {
            Vec::new()
        }
        _ if expected == actual => Vec::new(),
        _ => {
            let shown = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
            vec![format!(
                "{path}: expected {}, got {}",
                shown(expected),
                shown(actual)
            )]
        }
    }
}

/// Compares numbers by value, so `1.50` equals `1.5`. Uses the decimal digits where possible, because a double cannot
/// distinguish large ids.
fn is_same(one: &Number, other: &Number) -> bool {
    let texts = [one.as_str(), other.as_str()];
    if texts.iter().any(|text| text.contains(['e', 'E'])) {
        return one == other || one.as_f64().is_some_and(|one| Some(one) == other.as_f64());
    }
    let [one, other] = texts.map(|text| {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        (whole, fraction.trim_end_matches('0'))
    });
    one == other
}
