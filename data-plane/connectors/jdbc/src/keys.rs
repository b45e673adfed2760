//! The configuration keys that the source and the sink both have, and what both use to define and read keys.

use towpath_connect::ParsedConfig;
use towpath_connect::config_def::{ConfigKey, ConfigValue, KeyResult, invalid};
use towpath_java_time::moment::Calendar;
use towpath_java_time::zone::Zone;
use towpath_sql_client::keys::{CONNECTION_PREFIX, URL};

pub(crate) const CALENDAR: &str = "date.calendar.system";
pub(crate) const QUOTE: &str = "quote.sql.identifiers";
pub(crate) const AIVEN_QUOTE: &str = "sql.quote.identifiers";
pub(crate) const TABLE_TYPES: &str = "table.types";
pub(crate) const TIMEZONE: &str = "db.timezone";
pub(crate) const COMPLEX_TYPES: &str = "sql.complex.types.enable";

/// Which vendor's keys and defaults apply. Both share one implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    Confluent,
    Aiven,
}

/// An enum that is parsed from a configuration value.
pub(crate) trait Choice: Copy + 'static {
    /// The accepted values and their variants; the first is the default.
    const CHOICES: &'static [(&'static str, Self)];

    /// Parses a value, ignoring case.
    fn from_word(word: &str) -> Option<Self> {
        let found = Self::CHOICES.iter().find(|(w, _)| w.eq_ignore_ascii_case(word));
        found.map(|(_, choice)| *choice)
    }

    /// Reads a key, or returns the default if it is not set.
    fn read(parsed: &ParsedConfig, key: &str) -> Self {
        Self::from_word(parsed.string(key)).unwrap_or(Self::CHOICES[0].1)
    }
}

pub(crate) const CALENDARS: &[&str] = &["LEGACY", "PROLEPTIC_GREGORIAN"];

impl Choice for Calendar {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("LEGACY", Self::Legacy),
        ("PROLEPTIC_GREGORIAN", Self::ProlepticGregorian),
    ];
}

/// Builds the list of recommended values for a key.
pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// Assigns the keys to a UI group, in the given order.
pub(crate) fn in_group(name: &str, mut keys: Vec<ConfigKey>) -> Vec<ConfigKey> {
    for (order, key) in (1..).zip(&mut keys) {
        key.group = Some(name.to_owned());
        key.order_in_group = order;
    }
    keys
}

pub(crate) fn timezone(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(id) if Zone::parse(id).is_none() => Err(invalid(
            key,
            value,
            "Invalid time zone identifier; use a region such as Europe/Berlin or an offset such as +02:00",
        )),
        _ => Ok(()),
    }
}

/// Whether all connection keys are valid.
pub(crate) fn can_connect(results: &[KeyResult]) -> bool {
    let is_wrong = |result: &KeyResult| {
        let concerns_connection = result.name == URL || result.name.starts_with(CONNECTION_PREFIX);
        concerns_connection && !result.errors.is_empty()
    };
    !results.iter().any(is_wrong)
}
