//! Writes YAML with every string value in quotes. `kubectl` reads YAML 1.1, in which `no`, `on` and `1_000` are not
//! strings, but `yaml_serde` quotes only what YAML 1.2 requires.

use serde_json::Value;

const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Returns the lines of an object.
pub(crate) fn lines(object: &Value) -> Vec<String> {
    let mut output = Vec::new();
    for (key, value) in object.as_object().into_iter().flatten() {
        let key = if is_plain(key) {
            key.clone()
        } else {
            inline(&key.as_str().into())
        };
        let nested = lines(value);
        if nested.is_empty() {
            output.push(format!("{key}: {}", inline(value)));
        } else {
            output.push(format!("{key}:"));
            output.extend(nested.iter().map(|line| format!("  {line}")));
        }
    }
    output
}

fn is_plain(key: &str) -> bool {
    key.starts_with(|c: char| c.is_ascii_alphabetic())
        && key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c))
        && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(key))
}

/// Formats a value as JSON, which is valid YAML except for a few characters that YAML forbids or reads as line breaks.
fn inline(value: &Value) -> String {
    let escape = |c: char| match c {
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(c))
        }
        _ => c.to_string(),
    };
    value.to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const TEXT: &str = r"(?s)(.|[\x00-\xa0]|[ \u{2028}\u{ffff}]){0,12}";

    proptest! {
        #[test]
        fn quoted_yaml_preserves_any_key_and_value(key in TEXT, value in TEXT) {
            let object = json!({"config": {key: value}});
            let parsed: Value = yaml_serde::from_str(&lines(&object).join("\n")).unwrap();
            prop_assert_eq!(parsed, object);
        }
    }
}
