//! The length and scale that PostgreSQL's JDBC driver reports for a type. Debezium derives schemas from them.

use crate::types::{Class, PgType};

pub(crate) const NO_MODIFIER: i32 = -1;
/// The length of a `numeric` without a precision.
pub(crate) const ANY_NUMERIC: i32 = 131_089;
const UNLIMITED: i32 = i32::MAX;
/// The size of the header that the modifiers of character and numeric types include.
const HEADER: i32 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) length: i32,
    pub(crate) scale: i32,
}

impl Size {
    pub(crate) fn new(pg_type: &PgType, modifier: i32) -> Self {
        match &pg_type.class {
            Class::Domain { base, modifier } => Self::new(base, *modifier),
            Class::Array { element, .. } if pg_type.name.starts_with('_') => {
                Self::of_base(element.base_name(), modifier)
            }
            _ => Self::of_base(pg_type.base_name(), modifier),
        }
    }

    fn of_base(name: &str, modifier: i32) -> Self {
        let given = (modifier >= 0).then_some(modifier);
        let digits = given.map_or(6, |modifier| modifier & 0xffff);
        // The width of the point and the fraction of a second.
        let fraction = match digits {
            0 => 0,
            1 => 3,
            _ => digits + 1,
        };

        let (length, scale) = match name {
            "bool" | "char" => (1, 0),
            "int2" => (5, 0),
            "int4" | "oid" => (10, 0),
            "int8" => (19, 0),
            "float4" => (8, 8),
            "float8" => (17, 17),
            "numeric" => given.map_or((ANY_NUMERIC, 0), |m| ((m - HEADER) >> 16, (m - HEADER) & 0xffff)),
            "bpchar" | "varchar" => (given.map_or(UNLIMITED, |m| m - HEADER), 0),
            "bit" => (modifier, 0),
            "varbit" => (given.unwrap_or(UNLIMITED), 0),
            "date" => (13, 0),
            "time" => (8 + fraction, digits),
            "timetz" => (14 + fraction, digits),
            "timestamp" => (22 + fraction, digits),
            "timestamptz" => (28 + fraction, digits),
            "interval" => (49, digits),
            _ => (UNLIMITED, 0),
        };
        Self { length, scale }
    }
}
