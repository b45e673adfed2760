//! The representations of `lossy.type.handling.mode=string`, and the values that even those cannot hold.

use towpath_cdc::modes::DecimalMode;
use towpath_cdc::temporal::Unit;

use crate::mapping::Kind;
use crate::size::Size;
use crate::types::{Class, PgType};
use crate::{TypeOptions, ValueError, parse};

/// The schema parameter with a column's type as DDL spells it.
pub(crate) const DECLARED_TYPE: &str = "__towpath.source.column.type";
/// The first year that 64 bits of microseconds since 1970 do not cover completely.
const FIRST_YEAR_BEYOND_MICROS: &[u8] = b"294247";

/// Chooses the representation of a column. `dimensions` is what the column itself declares.
pub(crate) fn kind(pg_type: &PgType, size: Size, dimensions: u16, options: &TypeOptions) -> Kind {
    let root = pg_type.root();
    match Kind::new(root, size, options) {
        Some(Kind::Array {
            element, delimiter, ..
        }) if dimensions.max(pg_type.dimensions) <= 1 && root.element().is_some_and(fits_in_array) => {
            Kind::Array {
                element,
                delimiter,
                allows_null: true,
            }
        }
        // Keep the server's text, because a Decimal has no NaN, and Debezium's names for the infinities are not valid
        // input.
        Some(Kind::Numeric(DecimalMode::Precise | DecimalMode::String, _)) => Kind::Literal,
        Some(
            kind @ (Kind::Boolean
            | Kind::Int16
            | Kind::Int32
            | Kind::Int64
            | Kind::Float32
            | Kind::Float64
            | Kind::Numeric(..)
            | Kind::Money(..)
            | Kind::Text(_)
            | Kind::Enum(_)
            | Kind::Bytea(_)
            | Kind::Hstore { .. }
            | Kind::Date(..)
            | Kind::Time(_)
            | Kind::Timestamp(..)
            | Kind::ZonedTimestamp { .. }),
        ) => kind,
        _ => Kind::Literal,
    }
}

/// Whether an array of this type has a TOAST placeholder, and elements that a sink can write without converting them.
fn fits_in_array(element: &PgType) -> bool {
    matches!(element.class, Class::Enum(_))
        || matches!(
            element.base_name(),
            "int2" | "int4" | "int8" | "text" | "varchar" | "bpchar" | "uuid" | "bytea"
        )
}

/// Whether NULL in a required column would become an empty string that is not a value of the type.
pub(crate) fn lacks_zero(kind: &Kind, pg_type: &PgType) -> bool {
    matches!(kind, Kind::Literal | Kind::Text(_) | Kind::Enum(_))
        && !matches!(
            pg_type.root().base_name(),
            "text" | "varchar" | "bpchar" | "char" | "name" | "citext"
        )
}

/// Rejects a value that parsing would change.
pub(crate) fn check(kind: &Kind, text: &[u8]) -> Result<(), ValueError> {
    match kind {
        Kind::Array { .. } if loses_dimensions(text) => Err(ValueError::Dimensions),
        Kind::Money(DecimalMode::Precise, scale) if parse::money_scale(text) > Some(i32::from(*scale)) => {
            Err(ValueError::MoneyScale)
        }
        Kind::Timestamp(Unit::Micros, _) if is_beyond_micros(text) => Err(ValueError::MicrosOverflow),
        _ => Ok(()),
    }
}

/// Whether an array has a lower bound other than 1 or several dimensions, which a Connect array cannot hold.
pub(crate) fn loses_dimensions(array: &[u8]) -> bool {
    array.starts_with(b"[") || array.starts_with(b"{{")
}

fn is_beyond_micros(timestamp: &[u8]) -> bool {
    let year = timestamp.get(..FIRST_YEAR_BEYOND_MICROS.len());
    year.is_some_and(|year| year.iter().all(u8::is_ascii_digit) && year >= FIRST_YEAR_BEYOND_MICROS)
}
