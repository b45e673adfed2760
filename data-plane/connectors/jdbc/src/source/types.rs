//! Maps database column types, expressed as JDBC types, to Connect field types.

use super::keys::choices::{Granularity, NumericMapping};

/// A column's type as its JDBC driver reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SqlType {
    Boolean,
    Bit,
    TinyInt { unsigned: bool },
    SmallInt { unsigned: bool },
    Integer { unsigned: bool },
    BigInt,
    Real,
    Double,
    Numeric(Digits),
    Decimal(Digits),
    Text,
    Binary,
    Date,
    Time,
    Timestamp,
}

/// The precision and scale of a decimal column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Digits {
    Fixed {
        precision: u32,
        scale: i32,
    },
    /// Any number of digits on either side of the point.
    Any,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    /// The column's name, or its alias if it has one.
    pub(crate) name: String,
    /// The column's type, or the element type for an array.
    pub(crate) sql_type: SqlType,
    /// The number of array dimensions; 0 for a scalar.
    pub(crate) dimensions: u8,
    /// Whether the column is nullable, or its nullability is unknown.
    pub(crate) optional: bool,
    /// Whether an `INT32` field widens to `INT64` once a value does not fit. SQLite's integers have no fixed size.
    pub(crate) grows: bool,
}

/// The Connect type that a column maps to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Decimal {
        scale: i32,
        precision: u32,
    },
    Text,
    Bytes,
    Date,
    Time,
    Timestamp,
    /// An array with nullable elements of this type.
    Array(Box<Target>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TypeMapping {
    pub(crate) numeric: NumericMapping,
    /// Whether `numeric` also applies to `DECIMAL` columns.
    pub(crate) decimal_like_numeric: bool,
    pub(crate) granularity: Granularity,
    /// Whether decimal schemas include the precision parameter.
    pub(crate) precision_parameter: bool,
}

/// The scale used for columns without a fixed scale, as in the Java connector.
const SCALE_OF_ANY: i32 = 127;
/// The most digits that fit a 64-bit integer.
const MAX_INTEGER_DIGITS: u32 = 18;
/// `best_fit` does not map numbers with a smaller scale than this.
const MIN_SCALE: i32 = -84;

impl TypeMapping {
    /// Returns the Connect type for a column. Every column type has one.
    pub(crate) fn target_of(&self, column: &Column) -> Target {
        let element = self.target(column.sql_type);
        (0..column.dimensions).fold(element, |inner, _| Target::Array(Box::new(inner)))
    }

    fn target(&self, sql_type: SqlType) -> Target {
        match sql_type {
            SqlType::Boolean => Target::Boolean,
            SqlType::Bit | SqlType::TinyInt { unsigned: false } => Target::Int8,
            SqlType::TinyInt { unsigned: true } | SqlType::SmallInt { unsigned: false } => Target::Int16,
            SqlType::SmallInt { unsigned: true } | SqlType::Integer { unsigned: false } => Target::Int32,
            SqlType::Integer { unsigned: true } | SqlType::BigInt => Target::Int64,
            SqlType::Real => Target::Float32,
            SqlType::Double => Target::Float64,
            SqlType::Numeric(digits) => self.numeric_target(digits),
            SqlType::Decimal(digits) if self.decimal_like_numeric => self.numeric_target(digits),
            SqlType::Decimal(digits) => decimal(digits),
            SqlType::Text => Target::Text,
            SqlType::Binary => Target::Bytes,
            SqlType::Date => Target::Date,
            SqlType::Time => Target::Time,
            SqlType::Timestamp => Target::Timestamp,
        }
    }

    fn numeric_target(&self, digits: Digits) -> Target {
        let Digits::Fixed { precision, scale } = digits else {
            // Do not copy the Java connector's `best_fit`, which maps unconstrained numerics to INT8 and so overflows.
            return match self.numeric {
                NumericMapping::BestFitEagerDouble => Target::Float64,
                NumericMapping::None | NumericMapping::PrecisionOnly | NumericMapping::BestFit => {
                    decimal(digits)
                }
            };
        };
        let is_whole = (MIN_SCALE..1).contains(&scale);
        let fits = precision <= MAX_INTEGER_DIGITS;
        match self.numeric {
            NumericMapping::PrecisionOnly if scale == 0 && fits => integer(precision),
            NumericMapping::BestFit | NumericMapping::BestFitEagerDouble if is_whole && fits => {
                integer(precision)
            }
            NumericMapping::BestFit if scale > 0 && fits => Target::Float64,
            NumericMapping::BestFitEagerDouble if scale > 0 => Target::Float64,
            _ => decimal(digits),
        }
    }
}

fn decimal(digits: Digits) -> Target {
    match digits {
        Digits::Fixed { precision, scale } => Target::Decimal { scale, precision },
        Digits::Any => Target::Decimal {
            scale: SCALE_OF_ANY,
            precision: 0,
        },
    }
}

fn integer(precision: u32) -> Target {
    match precision {
        0..=2 => Target::Int8,
        3..=4 => Target::Int16,
        5..=9 => Target::Int32,
        _ => Target::Int64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapping(numeric: NumericMapping) -> TypeMapping {
        TypeMapping {
            numeric,
            decimal_like_numeric: false,
            granularity: Granularity::ConnectLogical,
            precision_parameter: true,
        }
    }

    fn digits(precision: u32, scale: i32) -> Digits {
        Digits::Fixed { precision, scale }
    }

    #[test]
    fn numeric_mapping_selects_the_type_by_precision_and_scale() {
        use NumericMapping::{BestFit, BestFitEagerDouble, None, PrecisionOnly};
        let decimal = |precision, scale| Target::Decimal { scale, precision };
        for (rule, size, target) in [
            (None, digits(5, 0), decimal(5, 0)),
            (PrecisionOnly, digits(2, 0), Target::Int8),
            (PrecisionOnly, digits(4, 0), Target::Int16),
            (PrecisionOnly, digits(9, 0), Target::Int32),
            (PrecisionOnly, digits(18, 0), Target::Int64),
            (PrecisionOnly, digits(19, 0), decimal(19, 0)),
            (PrecisionOnly, digits(5, 2), decimal(5, 2)),
            (PrecisionOnly, digits(5, -2), decimal(5, -2)),
            (BestFit, digits(5, 2), Target::Float64),
            (BestFit, digits(5, -2), Target::Int32),
            (BestFit, digits(19, 2), decimal(19, 2)),
            (BestFit, digits(5, -85), decimal(5, -85)),
            (BestFitEagerDouble, digits(19, 2), Target::Float64),
            (BestFitEagerDouble, digits(19, 0), decimal(19, 0)),
            (BestFitEagerDouble, digits(10, 0), Target::Int64),
            (BestFit, Digits::Any, decimal(0, 127)),
            (BestFitEagerDouble, Digits::Any, Target::Float64),
        ] {
            let found = mapping(rule).target(SqlType::Numeric(size));
            assert_eq!(found, target, "{rule:?} {size:?}");
        }
    }

    #[test]
    fn numeric_mapping_applies_to_decimal_columns_only_if_enabled() {
        let mut mapping = mapping(NumericMapping::BestFit);
        let column = SqlType::Decimal(digits(5, 2));
        assert_eq!(
            mapping.target(column),
            Target::Decimal {
                scale: 2,
                precision: 5
            }
        );
        mapping.decimal_like_numeric = true;
        assert_eq!(mapping.target(column), Target::Float64);
    }
}
