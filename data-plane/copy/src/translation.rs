//! Translates a source's definitions and values into those of a target, by way of the kinds that engines have in common.
//! The sink, the checks and `kcctl verify` all use it, so they agree. It has no I/O.

mod check;
mod json;
mod names;
mod rules;
mod spelling;
mod tables;
mod values;

use std::fmt::Debug;
use std::sync::Arc;

use towpath_connect::{ConfigMap, Result};

pub use self::check::{Checked, encode_definitions};
pub(crate) use self::names::table_collision;
pub use self::rules::{RuleError, Rules};
pub use self::spelling::canonical;
pub use self::values::{Converted, from_hex, to_hex};
use crate::messages::{Name, Problem, Table};
use crate::sink::Settings;

/// The types, names and values that a target can have.
pub trait Dialect: Debug + Send + Sync {
    /// Whether the target keeps this engine's types and value texts.
    fn is_native(&self, engine: &str) -> bool;

    fn limits(&self) -> Limits;

    /// Whether the target holds NaN, infinities, and years outside 1 to 9999.
    fn holds_special_values(&self) -> bool {
        false
    }

    /// Whether an array keeps its type instead of becoming JSON. Its values are JSON in both cases.
    fn holds_arrays(&self) -> bool {
        false
    }

    /// Rules that the user's take precedence over. They do not apply to keys and foreign keys.
    fn default_rules(&self) -> &'static str {
        ""
    }

    /// Returns a table's name in the target. `schema` is `None` for the source's default schema.
    ///
    /// # Errors
    /// What is wrong with the name, such as "is longer than 63 bytes".
    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String>;

    /// Returns the form in which the target compares a column's name.
    ///
    /// # Errors
    /// What is wrong with the name, such as "is reserved".
    fn column_identity(&self, name: &str) -> Result<String, String>;

    /// Whether a table cannot have columns with both of these identities.
    fn columns_collide(&self, one: &str, other: &str) -> bool {
        one == other
    }

    /// Gives each column whose type has no name a type of the target, and adapts everything else that the target lacks.
    /// It may change such a column's kind to text, a boolean to an integer, or an instant to a timestamp in UTC. Returns
    /// notes for the user.
    ///
    /// # Errors
    /// If the target cannot have the table.
    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem>;
}

/// The values that a target can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Whether text and JSON can contain NUL.
    pub holds_nul: bool,
    pub json_depth: usize,
    /// Whether JSON numbers are not limited to 64 bits.
    pub has_exact_json_numbers: bool,
    /// Whether the target can print even a native engine's floats and JSON differently.
    pub respells_native: bool,
}

/// The dialect of a target that takes every definition as it is.
#[derive(Clone, Copy, Debug)]
pub struct Verbatim;

/// A dialect with a sink's settings.
#[derive(Clone, Debug)]
pub struct Translator {
    dialect: Arc<dyn Dialect>,
    rules: Rules,
    default_rules: Rules,
    default_schema: Option<String>,
}

impl Limits {
    /// Only the JSON parser's own limit.
    pub const NONE: Self = Self {
        holds_nul: true,
        json_depth: 127,
        has_exact_json_numbers: true,
        respells_native: false,
    };
}

impl Dialect for Verbatim {
    fn is_native(&self, _: &str) -> bool {
        true
    }

    fn limits(&self) -> Limits {
        Limits::NONE
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        Ok(Name::new(schema.unwrap_or_default(), name))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        Ok(name.to_owned())
    }

    fn adapt(&self, _: &mut Table, _: &str) -> Result<Vec<String>, Problem> {
        Ok(Vec::new())
    }
}

impl Translator {
    pub fn new(dialect: Arc<dyn Dialect>, rules: Rules, default_schema: Option<String>) -> Self {
        Self {
            default_rules: dialect
                .default_rules()
                .parse()
                .expect("a dialect's own rules are valid"),
            dialect,
            rules,
            default_schema,
        }
    }

    /// # Errors
    /// If the sink's configuration is invalid.
    pub fn from_config(dialect: Arc<dyn Dialect>, config: &ConfigMap) -> Result<Self> {
        Ok(Settings::from_config(config)?.translator(dialect))
    }

    pub fn limits(&self) -> Limits {
        self.dialect.limits()
    }
}
