//! Chooses the types of the storages' columns. [`crate::numbers`] explains the limits of decimals.

use towpath_copy::messages::{Column, Type, TypeKind};

use crate::values::{ColumnType, Scalar};

pub(crate) const MAX_PRECISION: u8 = 76;
/// The most digits of a 64-bit decimal, whose arithmetic is checked, and of a 128-bit one.
pub(crate) const CHECKED_PRECISION: u8 = 18;
pub(crate) const MEDIUM_PRECISION: u8 = 38;
/// The scale of an unconstrained decimal: the least at which ClickHouse refuses a product of three, which would
/// overflow at small values.
pub(crate) const DEFAULT_SCALE: u8 = 26;
/// The digits that an unconstrained decimal may have before the point. With more, a product of two could overflow.
const DEFAULT_WHOLE: u8 = MAX_PRECISION / 2 - DEFAULT_SCALE;
/// The digits that a product should have before the point. An `Int64` has as many, and overflows silently too.
pub(crate) const PRODUCT_DIGITS: u8 = 18;

/// Returns the type of a column that the dialect has adapted.
pub(crate) fn column_type(column: &Column) -> ColumnType {
    let scalar = |own: &Type| match own.name.as_ref().map(|name| name.name.as_str()) {
        Some("UInt8") => Scalar::UInt8,
        Some("UInt16") => Scalar::UInt16,
        Some("UInt32") => Scalar::UInt32,
        // The modifiers are the digits that the column accepts, which can be fewer than its type has.
        Some(name) if name.starts_with("Decimal(76,") => widened(scalar(own.kind(), &own.modifiers)),
        _ => scalar(own.kind(), &own.modifiers),
    };
    ColumnType {
        scalar: column.r#type.as_ref().map_or(Scalar::Text, scalar),
        is_nullable: column.is_nullable,
    }
}

pub(crate) fn scalar(kind: TypeKind, modifiers: &[String]) -> Scalar {
    match kind {
        TypeKind::Boolean => Scalar::Bool,
        TypeKind::Int16 => Scalar::Int16,
        TypeKind::Int32 => Scalar::Int32,
        TypeKind::Int64 => Scalar::Int64,
        TypeKind::Float32 => Scalar::Float32,
        TypeKind::Float64 => Scalar::Float64,
        TypeKind::Decimal => decimal(modifiers).unwrap_or(Scalar::UInt64),
        TypeKind::Binary => Scalar::Binary,
        TypeKind::Date => Scalar::Date,
        TypeKind::Timestamp => Scalar::Timestamp,
        TypeKind::Instant => Scalar::Instant,
        TypeKind::Uuid => Scalar::Uuid,
        // Store JSON as text, because ClickHouse's JSON type drops nulls and rejects top-level arrays.
        TypeKind::Json | TypeKind::Unspecified | TypeKind::Text | TypeKind::Time | TypeKind::Duration => {
            Scalar::Text
        }
    }
}

pub(crate) fn decimal(modifiers: &[String]) -> Option<Scalar> {
    let precision = modifiers.first()?.parse().ok()?;
    let scale = modifiers.get(1)?.parse().ok()?;
    (1..=MAX_PRECISION)
        .contains(&precision)
        .then_some(Scalar::Decimal { precision, scale })
}

/// Returns the precision and scale of the values that a column accepts. The source has `declared` these, or none.
pub(crate) fn accepted_digits(declared: Option<(u32, u32)>, is_key: bool) -> [u8; 2] {
    let declared = declared
        .map(|(precision, scale)| [precision, scale].map(|count| u8::try_from(count).unwrap_or(u8::MAX)));
    match declared {
        Some([precision, scale]) if precision <= MAX_PRECISION => [precision, scale],
        Some([_, scale]) => [MAX_PRECISION, scale.min(DEFAULT_SCALE)],
        // A key identifies its row, so its range matters more than its arithmetic.
        None if is_key => [MAX_PRECISION, DEFAULT_SCALE],
        None => [DEFAULT_WHOLE + DEFAULT_SCALE, DEFAULT_SCALE],
    }
}

/// Gives a decimal 76 digits if a product of two would overflow at small values, as 14 times 14 does in
/// `Decimal(38, 18)`.
pub(crate) fn widened(scalar: Scalar) -> Scalar {
    match scalar {
        Scalar::Decimal { precision, scale }
            if precision > CHECKED_PRECISION
                && precision <= MEDIUM_PRECISION
                && 2 * scale + PRODUCT_DIGITS > MEDIUM_PRECISION =>
        {
            Scalar::Decimal {
                precision: MAX_PRECISION,
                scale,
            }
        }
        _ => scalar,
    }
}
