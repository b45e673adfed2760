//! One spelling for the values that MySQL's snapshots and its binlog write differently.

use towpath_connect::Value;

/// Returns the value in its common spelling, or `None` if its logical type has only one.
pub(crate) fn normalize(logical_type: Option<&str>, value: &Value) -> Option<Value> {
    match logical_type? {
        "io.debezium.data.Json" => Some(Value::string(compact_json(value.as_str()?))),
        "io.debezium.time.ZonedTimestamp" => {
            let (seconds, fraction) = value.as_str()?.strip_suffix('Z')?.split_once('.')?;
            let fraction = fraction.trim_end_matches('0');
            let point = if fraction.is_empty() { "" } else { "." };
            Some(Value::string(format!("{seconds}{point}{fraction}Z")))
        }
        _ => None,
    }
}

/// Removes the white space outside of strings.
fn compact_json(text: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |letter: &char| {
        is_in_string ^= *letter == '"' && !is_escaped;
        is_escaped = *letter == '\\' && !is_escaped;
        is_in_string || !letter.is_ascii_whitespace()
    };
    text.chars().filter(is_kept).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalization_removes_only_insignificant_characters() {
        let (json, time) = ("io.debezium.data.Json", "io.debezium.time.ZonedTimestamp");
        for (logical_type, text, expected) in [
            (json, r#"{"a b": ["\" ", "\\", 1]}"#, r#"{"a b":["\" ","\\",1]}"#),
            (time, "2026-01-10T10:00:10.050000Z", "2026-01-10T10:00:10.05Z"),
            (time, "2026-01-10T10:00:10.000Z", "2026-01-10T10:00:10Z"),
        ] {
            assert_eq!(normalize(Some(logical_type), &text.into()), Some(expected.into()));
        }
    }
}
