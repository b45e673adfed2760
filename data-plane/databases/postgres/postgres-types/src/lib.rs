//! Describes PostgreSQL tables with the schemas that Debezium gives them, and converts values from the server's text
//! format. `docs/reference/postgres-cdc-types.md` lists the mapping.

mod catalog;
mod column;
mod converter;
mod defaults;
mod error;
mod lossless;
mod mapping;
mod parse;
mod placeholder;
mod queries;
mod schemas;
mod size;
mod types;

pub use catalog::{Catalog, Described, OmittedColumn};
pub use converter::Converter;
pub use error::ValueError;
pub use queries::{KeyChoice, KeyFlaw, ListedTable, list_tables, tables_with_two_keys};

use towpath_cdc::modes::ValueModes;

/// The settings that decide the schemas and values of columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeOptions {
    pub modes: ValueModes,
    /// Whether `hstore.handling.mode` is `map`.
    pub hstore_as_map: bool,
    /// Whether `interval.handling.mode` is `string`.
    pub interval_as_string: bool,
    pub unknown_types: UnknownTypes,
    /// The value of `money.fraction.digits`.
    pub money_scale: i32,
}

/// How records show a column whose type has no mapping, by the value of `include.unknown.datatypes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownTypes {
    /// The key is unset: the server's text, in an optional field.
    Text,
    /// `false`.
    Omitted,
    /// `true`: the server's text as binary data.
    Binary,
}

impl TypeOptions {
    /// Whether the imitated Debezium release is `3.minor` or later.
    fn is_since_3(&self, minor: u8) -> bool {
        self.modes.release.is_at_least(3, minor)
    }
}
