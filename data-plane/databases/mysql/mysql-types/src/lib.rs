//! Describes MySQL and MariaDB tables with the schemas that Debezium gives them, and converts values from the binlog
//! and from the text protocol. `docs/reference/mysql-cdc-types.md` lists the mapping.

mod binary;
mod column;
mod converter;
mod declared;
mod defaults;
mod error;
mod json;
mod mapping;
mod number;
mod storage;
mod string;
mod temporal;
mod text;

pub use column::{Described, describe, describe_mariadb};
pub use converter::Converter;
pub use error::ValueError;
pub use text::TextCodec;

use towpath_cdc::filter::Patterns;
use towpath_cdc::modes::ValueModes;
use towpath_connect::Value;

type Parsed<T = Value> = Result<T, ValueError>;

/// The settings that decide the schemas and values of columns.
#[derive(Clone, Debug)]
pub struct TypeOptions {
    pub modes: ValueModes,
    /// Whether `bigint.unsigned.handling.mode` is `precise`.
    pub bigint_unsigned_is_precise: bool,
    /// Whether it is set to `long`, and not merely unset.
    pub bigint_unsigned_wraps: bool,
    /// Whether `boolean.handling.mode` is `tinyint`.
    pub boolean_is_tiny_int: bool,
    /// The value of `enable.time.adjuster`.
    pub adjusts_years: bool,
    /// The value of `include.unknown.datatypes`.
    pub includes_unknown: bool,
    /// The `selector` of Debezium's `TinyIntOneToBooleanConverter`, if that is configured. An empty one selects every
    /// `TINYINT(1)` column.
    pub tiny_int_one_is_boolean: Option<Patterns>,
}

impl TypeOptions {
    /// Whether the imitated Debezium release is `3.minor` or later.
    fn is_since_3(&self, minor: u8) -> bool {
        self.modes.release.is_at_least(3, minor)
    }
}
