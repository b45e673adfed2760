//! Translates Java Kafka client settings for librdkafka. `Rule` says how one setting is translated, and `apply` looks
//! up each configured setting in `ROWS` and applies its rule.

use std::time::Duration;

use towpath_kafka_api::Client;

use super::draft::Draft;
use super::table::{ROWS, Row};

/// How a key is translated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// Passed unchanged to librdkafka under this name.
    Text(&'static str),
    /// Passed in lower case to librdkafka under this name.
    Lower(&'static str),
    /// `true` or `false`.
    Flag(&'static str),
    /// A number with librdkafka's minimum and maximum. A value out of range is clamped, with a warning.
    Number(&'static str, i64, i64),
    /// A number that Towpath implements itself.
    Local(fn(&mut super::LocalSettings, u64)),
    /// A boolean that Towpath implements itself.
    LocalFlag(fn(&mut super::LocalSettings, bool)),
    /// Translated in the named module, because the result depends on other keys.
    Elsewhere(#[expect(dead_code, reason = "for the reader of the table")] &'static str),
    /// Has no librdkafka equivalent. Holds the warning text.
    Without(&'static str),
    /// Like `Without`, but the first string is a value that matches what librdkafka does, and so needs no warning.
    WithoutUnless(&'static str, &'static str),
}

pub(super) fn apply(draft: &mut Draft<'_>) {
    for key in draft.keys() {
        match ROWS
            .iter()
            .find(|row| row.key == key && row.clients.contains(&draft.client))
        {
            Some(row) => apply_row(draft, row),
            None => unknown(draft, key),
        }
    }
}

fn unknown(draft: &mut Draft<'_>, key: &str) {
    let elsewhere = ROWS
        .iter()
        .find(|row| row.key == key)
        .and_then(|row| row.clients.first());
    let what_happens = match elsewhere {
        Some(Client::Producer) => "is a setting of producers and does nothing here",
        Some(Client::Consumer) => "is a setting of consumers and does nothing here",
        Some(Client::Admin) => "is a setting of admin clients and does nothing here",
        None => "is not known and does nothing; is it misspelled?",
    };
    draft.warn(key, what_happens);
}

fn apply_row(draft: &mut Draft<'_>, row: &Row) {
    let key = row.key;
    let value = draft.get(row.key).unwrap_or_default();
    match row.rule {
        // In Java, an empty value means unset.
        Rule::Text(_) | Rule::Lower(_) if value.is_empty() => {}
        Rule::Text(name) => draft.set(name, value),
        Rule::Lower(name) => draft.set(name, value.to_ascii_lowercase()),
        Rule::Flag(name) => {
            if let Some(flag) = flag(draft, key) {
                draft.set(name, flag.to_string());
            }
        }
        Rule::Number(name, least, most) => {
            if let Some(number) = clamped(draft, key, least, most) {
                draft.set(name, number.to_string());
            }
        }
        Rule::Local(take) => {
            if let Some(number) = number(draft, key) {
                take(&mut draft.local, u64::try_from(number).unwrap_or(0));
            }
        }
        Rule::LocalFlag(take) => {
            if let Some(flag) = flag(draft, key) {
                take(&mut draft.local, flag);
            }
        }
        Rule::Elsewhere(_) => {}
        Rule::WithoutUnless(equivalent, _) if value.eq_ignore_ascii_case(equivalent) => {}
        Rule::Without(what_happens) | Rule::WithoutUnless(_, what_happens) => draft.warn(key, what_happens),
    }
}

/// Parses the key's value as a number. A value out of range is clamped, with a warning.
pub(super) fn clamped(draft: &mut Draft<'_>, key: &str, least: i64, most: i64) -> Option<i64> {
    let number = number(draft, key)?;
    let within = number.clamp(least, most);
    if within != number {
        draft.warn(
            key,
            format!("is outside librdkafka's range of {least} to {most}, so {within} is used"),
        );
    }
    Some(within)
}

/// Parses the key's value as a number, and records an error if it is not one.
pub(super) fn number(draft: &mut Draft<'_>, key: &str) -> Option<i64> {
    let number = draft.get(key)?.parse().ok();
    if number.is_none() {
        draft.problem(key, "must be a whole number");
    }
    number
}

/// Parses the key's value as a boolean, and records an error if it is not one.
pub(super) fn flag(draft: &mut Draft<'_>, key: &str) -> Option<bool> {
    let flag = draft.get(key)?.to_ascii_lowercase().parse().ok();
    if flag.is_none() {
        draft.problem(key, "must be `true` or `false`");
    }
    flag
}

pub(super) fn millis(number: u64) -> Duration {
    Duration::from_millis(number)
}
