//! The column types of generated tables, from `cases/cdc-postgres-types.jsonl`, and their values in PostgreSQL's text format.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Deserialize;

use crate::cdc::settings::{Settings, has_any};
use crate::generate::pick;

/// The extensions and types that every database has.
pub(super) const DEFINITIONS: &str = "\
    CREATE EXTENSION hstore; CREATE EXTENSION citext; CREATE EXTENSION ltree;
    CREATE SCHEMA sales; CREATE SCHEMA \"Odd Schema\";
    CREATE TYPE mood AS ENUM ('sad', 'ok', 'very happy', 'a,b'); CREATE TYPE sales.size AS ENUM ('S', 'M', 'L');
    CREATE TYPE pair AS (a int, b text);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE DOMAIN small_positive AS positive CHECK (VALUE < 100);
    CREATE DOMAIN price AS numeric(8,2); CREATE DOMAIN code AS varchar(12); CREATE DOMAIN moment AS timestamp(3);
    CREATE DOMAIN feeling AS mood; CREATE DOMAIN document AS jsonb";

/// A line of the table.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// Types that accept the same values.
    names: Vec<String>,
    samples: Vec<String>,
    /// Values that appear in neither arrays nor defaults.
    special: Vec<String>,
    /// Expressions for defaults that are not literals.
    computed: Vec<String>,
    /// An expression for a value that is large enough for TOAST.
    large: Option<String>,
    no_key: bool,
    no_array: bool,
    /// Whether columns are always nullable and have no default.
    no_constraint: bool,
    /// The line is skipped if a setting starts with one of these.
    not_with: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Type<'t> {
    entry: &'t Entry,
    element: &'t str,
    is_array: bool,
}

/// The types that can be compared under these settings.
pub(super) fn available<'t>(entries: &'t [Entry], settings: &Settings) -> Vec<Type<'t>> {
    let mut types = Vec::new();
    for entry in entries.iter().filter(|entry| !has_any(settings, &entry.not_with)) {
        types.extend(entry.names.iter().map(|element| Type {
            entry,
            element,
            is_array: false,
        }));
    }
    types
}

impl<'t> Type<'t> {
    /// Picks a type, or an array of one, that satisfies `is_wanted`.
    pub(super) fn random(rng: &mut StdRng, types: &[Self], is_wanted: fn(Self) -> bool) -> Self {
        loop {
            let mut kind = pick(rng, types);
            kind.is_array = !kind.entry.no_array && rng.random_bool(0.2);
            if is_wanted(kind) {
                return kind;
            }
        }
    }

    pub(super) fn name(self) -> String {
        format!("{}{}", self.element, if self.is_array { "[]" } else { "" })
    }

    pub(super) fn is_serial(self) -> bool {
        self.element.ends_with("serial")
    }

    pub(super) fn is_string(self) -> bool {
        !self.is_array && ["text", "varchar(40)", "char(20)"].contains(&self.element)
    }

    pub(super) fn can_be_key(self) -> bool {
        !self.is_array && !self.entry.no_key
    }

    pub(super) fn can_have_constraint(self) -> bool {
        !self.entry.no_constraint
    }

    /// An expression for a value that is stored out of line.
    pub(super) fn large(self) -> Option<&'t str> {
        self.entry.large.as_deref()
    }

    /// An expression for the column's default.
    pub(super) fn default(self, rng: &mut StdRng) -> String {
        match self.entry.computed.choose(rng) {
            Some(computed) if !self.is_array && rng.random_bool(0.4) => computed.clone(),
            _ => literal(&self.ordinary_value(rng)),
        }
    }

    pub(super) fn value(self, rng: &mut StdRng) -> String {
        match self.entry.special.choose(rng) {
            Some(special) if !self.is_array && rng.random_bool(0.1) => special.clone(),
            _ => self.ordinary_value(rng),
        }
    }

    fn ordinary_value(self, rng: &mut StdRng) -> String {
        if !self.is_array {
            return self.scalar(rng);
        }
        let elements: Vec<String> = (0..rng.random_range(0..4))
            .map(|_| match rng.random_bool(0.15) {
                true => "NULL".to_owned(),
                false => format!(
                    "\"{}\"",
                    self.scalar(rng).replace('\\', "\\\\").replace('"', "\\\"")
                ),
            })
            .collect();
        format!("{{{}}}", elements.join(","))
    }

    fn scalar(self, rng: &mut StdRng) -> String {
        let random = rng.random_bool(0.4).then(|| self.random_scalar(rng)).flatten();
        random
            .or_else(|| self.entry.samples.choose(rng).cloned())
            .unwrap_or_default()
    }

    fn random_scalar(self, rng: &mut StdRng) -> Option<String> {
        let mut up_to = |limit: i32| rng.random_range(0..limit);
        let date = format!("{}-{}-{}", 1700 + up_to(500), 1 + up_to(12), 1 + up_to(28));
        let time = format!("{}:{}:{}.{}", up_to(23), up_to(60), up_to(60), up_to(1_000_000));
        let zone = format!("{:+}", up_to(24) - 12);
        Some(match self.element.split('(').next()? {
            "integer" | "bigint" => (up_to(i32::MAX) - i32::MAX / 2).to_string(),
            "numeric" | "decimal" | "money" | "double precision" => {
                format!("{}.{}", up_to(2_000_000) - 1_000_000, up_to(100_000))
            }
            "date" => date,
            "time" => time,
            "timetz" => format!("{time}{zone}"),
            "timestamp" => format!("{date} {time}"),
            "timestamptz" => format!("{date} {time}{zone}"),
            "interval" => format!("{} months {} days {time}", up_to(60) - 30, up_to(80) - 40),
            _ => return None,
        })
    }
}

pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
