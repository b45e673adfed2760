//! The column types of generated tables, from `cases/cdc-mysql-types.jsonl`, and their values as SQL expressions.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Deserialize;

use crate::cdc::Dialect;
use crate::cdc::settings::{Settings, has_any};
use crate::generate::pick;

/// A line of the table.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// Types that accept the same values.
    names: Vec<String>,
    /// Expressions that serve as values and as defaults.
    samples: Vec<String>,
    /// Expressions that serve only as values.
    special: Vec<String>,
    /// What else may follow `DEFAULT`.
    defaults: Vec<String>,
    /// The kind of random values to add: `integer`, `natural`, `decimal`, `date`, `time`, `datetime` or `timestamp`.
    random: String,
    no_key: bool,
    /// Whether the samples cannot be defaults.
    no_literal_default: bool,
    /// Whether columns are always nullable.
    no_constraint: bool,
    /// Whether column masks apply to the type.
    is_string: bool,
    is_spatial: bool,
    /// The line is skipped if a setting starts with one of these.
    not_with: Vec<String>,
    /// The servers that the line applies to; both, if it is empty.
    only: Vec<Dialect>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Type<'t> {
    entry: &'t Entry,
    pub(super) name: &'t str,
}

/// The types that can be compared under these settings, grouped by their line.
pub(super) fn available<'t>(entries: &'t [Entry], dialect: Dialect, settings: &Settings) -> Vec<&'t Entry> {
    let applies = |entry: &&Entry| dialect.is_among(&entry.only) && !has_any(settings, &entry.not_with);
    entries.iter().filter(applies).collect()
}

impl<'t> Type<'t> {
    /// Picks a type that satisfies `is_wanted`.
    pub(super) fn random(rng: &mut StdRng, entries: &[&'t Entry], is_wanted: fn(Self) -> bool) -> Self {
        loop {
            let entry = pick(rng, entries);
            let kind = entry.names.choose(rng).map(|name| Self { entry, name });
            if let Some(kind) = kind.filter(|kind| is_wanted(*kind)) {
                return kind;
            }
        }
    }

    pub(super) fn is_string(self) -> bool {
        self.entry.is_string
    }

    pub(super) fn is_spatial(self) -> bool {
        self.entry.is_spatial
    }

    pub(super) fn can_be_key(self) -> bool {
        !self.entry.no_key
    }

    pub(super) fn can_be_required(self) -> bool {
        !self.entry.no_constraint
    }

    /// A literal for the column's default, if the type allows one.
    pub(super) fn literal_default(self, rng: &mut StdRng) -> Option<&'t str> {
        let sample = self.entry.samples.choose(rng).map(String::as_str);
        sample.filter(|_| !self.entry.no_literal_default)
    }

    /// A literal or an expression for the column's default.
    pub(super) fn default(self, rng: &mut StdRng) -> Option<&'t str> {
        let other = self.entry.defaults.choose(rng).map(String::as_str);
        other
            .filter(|_| rng.random_bool(0.4))
            .or_else(|| self.literal_default(rng))
    }

    pub(super) fn value(self, rng: &mut StdRng) -> String {
        let special = self.entry.special.choose(rng).filter(|_| rng.random_bool(0.3));
        let listed = special.or_else(|| self.entry.samples.choose(rng));
        let random = rng.random_bool(0.4).then(|| self.random_value(rng)).flatten();
        random.or_else(|| listed.cloned()).unwrap_or_default()
    }

    /// Returns a random value, which may be out of the type's range because the server clamps it.
    fn random_value(self, rng: &mut StdRng) -> Option<String> {
        let magnitude = rng.random::<i64>() >> rng.random_range(0..64);
        let mut up_to = |limit: i32| rng.random_range(0..limit);
        let day = format!("{}-{}", 1 + up_to(12), 1 + up_to(28));
        let time = format!("{}:{}:{}.{}", up_to(23), up_to(60), up_to(60), up_to(1_000_000));
        Some(match self.entry.random.as_str() {
            "integer" => magnitude.to_string(),
            "natural" => magnitude.unsigned_abs().to_string(),
            "decimal" => format!("{}.{}", up_to(2_000_000) - 1_000_000, up_to(100_000)),
            "date" => format!("'{}-{day}'", 1700 + up_to(500)),
            "time" => format!("'{time}'"),
            "datetime" => format!("'{}-{day} {time}'", 1700 + up_to(500)),
            "timestamp" => format!("'{}-{day} {time}'", 1971 + up_to(66)),
            _ => return None,
        })
    }
}
