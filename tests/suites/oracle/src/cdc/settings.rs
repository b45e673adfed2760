//! Generates the connector configuration of a group of cases from `cases/cdc-settings.jsonl`.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Deserialize;

use super::Dialect;

/// A setting with this prefix is a command-line option of MySQL or MariaDB.
pub(super) const SERVER_PREFIX: &str = "server.";
/// With this setting, both connectors restart from the offset of the side that it names, each with the other's schema
/// history.
pub(super) const RESTART: &str = "oracle.restart.from";

/// The settings that differ from the defaults. The runner adds the connection, the names and the converters.
pub(super) type Settings = BTreeMap<String, String>;

/// A line of the table. Its patterns refer to the names in `names.rs`, and never exclude the marker table.
#[derive(Debug, Deserialize)]
pub(super) struct Entry {
    probability: f64,
    /// Each is `key=value`, or several of those separated by ` && `.
    choices: Vec<String>,
    /// The line is skipped if an earlier choice starts with one of these.
    #[serde(default)]
    not_with: Vec<String>,
    /// The servers that the line applies to; all, if it is empty.
    #[serde(default)]
    only: Vec<Dialect>,
}

pub(super) fn generate(rng: &mut StdRng, entries: &[Entry], dialect: Dialect, is_avro: bool) -> Settings {
    let mut settings = Settings::new();
    for entry in entries.iter().filter(|entry| dialect.is_among(&entry.only)) {
        if rng.random_bool(entry.probability) && !has_any(&settings, &entry.not_with) {
            let choice = entry.choices.choose(rng).map_or("", String::as_str);
            let pairs = choice.split(" && ").filter_map(|pair| pair.split_once('='));
            settings.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
    }
    if is_avro {
        settings.remove("value.converter.replace.null.with.default");
        for key in ["schema.name.adjustment.mode", "field.name.adjustment.mode"] {
            settings
                .entry(key.to_owned())
                .or_insert_with(|| "avro".to_owned());
        }
    }
    settings
}

/// Whether a setting, written as `key=value`, starts with one of the prefixes.
pub(super) fn has_any(settings: &Settings, prefixes: &[String]) -> bool {
    let mut lines = settings.iter().map(|(key, value)| format!("{key}={value}"));
    lines.any(|line| prefixes.iter().any(|prefix| line.starts_with(prefix.as_str())))
}
