//! Applies the SQLite Java driver's properties to the sink's connection as pragmas, and lists the unsupported ones.

use towpath_database::properties::Properties;

use super::sqlite_dates::{DateClass, TEXT_FORMAT};

/// Pragmas and their supported values. `journal_mode=OFF` is omitted, because with it a failed batch could not be
/// rolled back.
const PRAGMAS: [(&str, &[&str]); 2] = [
    (
        "journal_mode",
        &["DELETE", "TRUNCATE", "PERSIST", "MEMORY", "WAL"],
    ),
    (
        "synchronous",
        &["OFF", "NORMAL", "FULL", "EXTRA", "0", "1", "2", "3"],
    ),
];

/// Properties that the sink cannot change, each with the values that match its fixed behaviour.
const FIXED: [(&str, &[&str]); 3] = [
    ("transaction_mode", &["IMMEDIATE"]),
    ("locking_mode", &["NORMAL"]),
    ("encoding", &["UTF-8", "UTF8", "'UTF-8'"]),
];

fn find(values: &[&'static str], value: &str) -> Option<&'static str> {
    values
        .iter()
        .copied()
        .find(|known| known.eq_ignore_ascii_case(value))
}

pub(super) fn statements(properties: &Properties) -> Vec<String> {
    // Set `foreign_keys` explicitly, because the bundled library enforces foreign keys by default, unlike SQLite itself
    // and the Java driver.
    let enforces = properties.flag("foreign_keys") == Some(true);
    let chosen = PRAGMAS.iter().filter_map(|(name, values)| {
        let value = find(values, properties.get(name)?)?;
        Some(format!("PRAGMA {name} = {value}"))
    });
    chosen
        .chain([format!("PRAGMA foreign_keys = {enforces}")])
        .collect()
}

/// The properties whose values the sink ignores, each with the values that it supports.
pub(crate) fn ignored(properties: &Properties) -> Vec<(&'static str, String)> {
    let is_ignored = |name: &str, values| {
        properties
            .get(name)
            .is_some_and(|value| find(values, value).is_none())
    };
    let ignored = PRAGMAS
        .iter()
        .chain(&FIXED)
        .filter(|(name, values)| is_ignored(name, values));
    ignored.map(|(name, values)| (*name, values.join(", "))).collect()
}

/// Returns the supported `date_string_format` if times are written as text and the properties request a different
/// format.
pub(crate) fn substituted_date_format(properties: &Properties) -> Option<&'static str> {
    let is_other = properties
        .get("date_string_format")
        .is_some_and(|format| format != TEXT_FORMAT);
    (is_other && DateClass::from_properties(properties) == DateClass::Text).then_some(TEXT_FORMAT)
}
