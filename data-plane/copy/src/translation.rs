//! Translates a source's definitions and values for a target, by way of the engine-neutral `TypeKind`. It does no I/O.
//! The sink, validation and `kcctl verify` share this code, so that their results agree.

mod check;
mod embedding;
mod json;
mod names;
mod numbers;
mod revisions;
mod rules;
mod spelling;
mod tables;
mod values;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use towpath_connect::{ConfigMap, Result};

pub(crate) use self::check::decode_definitions;
pub use self::check::{Checked, encode_definitions};
pub use self::embedding::{EmbedRules, EmbedSyntaxError, Embeddings, TableList};
pub(crate) use self::names::table_collision;
pub use self::rules::{RuleError, Rules};
pub use self::spelling::canonical;
pub use self::values::{Converted, from_hex, to_hex};
use crate::messages::{Conversion, Name, Problem, Table, Translation, TypeKind};
use crate::sink::Settings;

/// The types, names and values that a target can have.
pub trait Dialect: Debug + Send + Sync {
    /// Whether the target can use the types and values of the source `engine` without conversion.
    fn is_native(&self, engine: &str) -> bool;

    fn limits(&self) -> Limits;

    /// Whether the target holds NaN, infinities, and years outside 1 to 9999.
    fn holds_special_values(&self) -> bool {
        false
    }

    /// Whether an array column keeps its element type instead of becoming a JSON column. Values arrive as JSON either way.
    fn holds_arrays(&self) -> bool {
        false
    }

    /// Whether values of PostgreSQL's `char(n)` lose their padding, so that the target's queries compare them as the
    /// source does.
    fn trims_padding(&self) -> bool {
        false
    }

    /// The default cast rules, which the user's `copy.casts` overrides. They do not apply to key and foreign key columns.
    fn default_rules(&self) -> &'static str {
        ""
    }

    /// The sink's `copy.embed` rules. `None` unless the target implements `Table.embeddings`.
    fn embed_rules(&self) -> Option<&EmbedRules> {
        None
    }

    /// The sink's `copy.searchable.tables`. `None` unless it has `copy.embed.only`, for which the target must implement
    /// `Table.is_hidden`.
    fn searchable_tables(&self) -> Option<&TableList> {
        None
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

    /// Whether two column names, as returned by [`Self::column_identity`], conflict within one table.
    fn columns_collide(&self, one: &str, other: &str) -> bool {
        one == other
    }

    /// Adapts `table` to the target, and returns notes for the user. Must choose a target type for each column whose
    /// type has no name. Such a column may change its kind: anything to text, a boolean to an integer, or an instant to
    /// a timestamp in UTC.
    ///
    /// # Errors
    /// If the target cannot store the table.
    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem>;

    /// Completes an adapted `table` with the choices that depend on the source's own names and types, or on
    /// `translation.revision`.
    ///
    /// # Errors
    /// If the target's settings do not fit the table.
    fn refine(
        &self,
        _engine: &str,
        _source: &Table,
        _table: &mut Table,
        _translation: &mut Translation,
    ) -> Result<(), Problem> {
        Ok(())
    }

    /// The current version of the type mapping. Raise it to choose other types for new and resynced copies.
    fn revision(&self) -> u32 {
        0
    }

    /// Describes each of the target's own rules that applies to none of these source tables.
    fn unmatched_rules(&self, _sources: &[&Table]) -> Vec<String> {
        Vec::new()
    }
}

/// The values that a target can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Whether text and JSON can contain NUL.
    pub holds_nul: bool,
    pub json_depth: usize,
    /// Whether JSON numbers keep arbitrary precision, rather than 64 bits.
    pub has_exact_json_numbers: bool,
    /// Whether the target may reformat floats and JSON, even from a source for which [`Dialect::is_native`] is true.
    pub respells_native: bool,
    /// Whether floats can be NaN or infinite, even without [`Dialect::holds_special_values`].
    pub holds_special_floats: bool,
    /// The first and last year of a date, if the range is narrower than 1 to 9999.
    pub date_years: Option<(u32, u32)>,
    /// Like `date_years`, for timestamps and instants.
    pub timestamp_years: Option<(u32, u32)>,
}

/// The dialect of a target that takes every definition as it is.
#[derive(Clone, Copy, Debug)]
pub struct Verbatim;

/// Translates table definitions with a target's [`Dialect`] and the sink's cast rules.
#[derive(Clone, Debug)]
pub struct Translator {
    dialect: Arc<dyn Dialect>,
    rules: Rules,
    default_rules: Rules,
    default_schema: Option<String>,
    /// The revision of each stored table, by ID. See [`Self::with_stored_revisions`].
    revisions: BTreeMap<u64, u32>,
    /// The revision of all other tables.
    default_revision: u32,
}

impl Limits {
    /// No limits, apart from the nesting depth that the JSON parser allows.
    pub const NONE: Self = Self {
        holds_nul: true,
        json_depth: 127,
        has_exact_json_numbers: true,
        respells_native: false,
        holds_special_floats: false,
        date_years: None,
        timestamp_years: None,
    };

    /// Returns a conversion that has only the limits for values of `kind`.
    fn to_conversion(self, kind: TypeKind) -> Conversion {
        let years = match kind {
            TypeKind::Date => self.date_years,
            TypeKind::Timestamp | TypeKind::Instant => self.timestamp_years,
            _ => None,
        };
        let (first_year, last_year) = years.unwrap_or_default();
        let is_float = matches!(kind, TypeKind::Float32 | TypeKind::Float64);
        Conversion {
            holds_nul: self.holds_nul,
            holds_special_values: is_float && self.holds_special_floats,
            has_exact_json_numbers: self.has_exact_json_numbers,
            json_depth: self.json_depth as u64,
            first_year,
            last_year,
            ..Conversion::default()
        }
    }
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
            default_revision: dialect.revision(),
            dialect,
            rules,
            default_schema,
            revisions: BTreeMap::new(),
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
