//! Custom validators for single values, beyond those built into `ConfigDef`.

use towpath_connect::config_def::{ConfigValue, invalid};

use super::choices::NumericMapping;
use crate::keys::Choice;

/// Kafka's maximum topic name length.
const MAX_TOPIC_CHARS: usize = 249;

pub(super) const NUMERIC_MAPPINGS: &[&str] = &["none", "precision_only", "best_fit", "best_fit_eager_double"];

pub(super) fn numeric_mapping(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(word) if NumericMapping::from_word(word).is_none() => Err(invalid(
            key,
            value,
            &format!(
                "String must be one of (case insensitive): {}",
                NUMERIC_MAPPINGS.join(", ")
            ),
        )),
        _ => Ok(()),
    }
}

pub(super) fn topic_prefix(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::String(prefix) = value else {
        return Ok(());
    };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if prefix.chars().count() > MAX_TOPIC_CHARS {
        let problem = format!("the name of a topic has at most {MAX_TOPIC_CHARS} characters");
        return Err(invalid(key, value, &problem));
    }
    if !prefix.chars().all(is_allowed) {
        return Err(invalid(
            key,
            value,
            "a topic's name consists of letters, digits, `.`, `_` and `-`",
        ));
    }
    Ok(())
}

/// Checks that each entry has the form `regex:[a|b]` or `regex:a`.
pub(super) fn column_mapping(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(entries) => entries.iter().try_for_each(|entry| {
            crate::source::cursor_columns::parse_entry(entry)
                .map(drop)
                .map_err(|problem| invalid(key, value, &problem))
        }),
        _ => Ok(()),
    }
}

/// Checks that each item is a valid regular expression.
pub(super) fn patterns(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(items) => items.iter().try_for_each(|item| {
            towpath_connect::Pattern::compile(item)
                .map(drop)
                .map_err(|problem| invalid(key, value, &format!("Invalid regex: {problem}")))
        }),
        _ => Ok(()),
    }
}
