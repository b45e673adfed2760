//! Parses enum-like settings. As in Debezium, case and surrounding whitespace are ignored.

use towpath_connect::config_def::{ConfigValue, invalid};

/// Returns the choice that matches `word`, if any.
pub(super) fn parse<T: Copy>(choices: &[(&str, T)], word: &str) -> Option<T> {
    let word = word.trim();
    let known = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
    known.map(|(_, meaning)| *meaning)
}

/// Validates a setting against `choices`. Null is accepted and means that the key is not set.
pub(super) fn check<T: Copy>(choices: &[(&str, T)], key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(word) if parse(choices, word).is_none() => {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            let problem = format!("Value must be one of {}", names.join(", "));
            Err(invalid(key, value, &problem))
        }
        _ => Ok(()),
    }
}
