//! The error of a value conversion.

/// Why a value cannot be converted. The messages never contain the value, which may be sensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("the value is not in the text format of the column's type")]
    Malformed,
    #[error("the value is out of range for the field's schema")]
    OutOfRange,
    #[error("nanoseconds cover only the years 1678 to 2261; set `time.precision.mode` to `microseconds`")]
    TimestampOverflow,
    #[error("a Decimal cannot hold NaN or infinity; set `decimal.handling.mode` to `string` or `double`")]
    NotFinite,
    #[error("microseconds cover only the years before 294247; set `time.precision.mode` to `isostring`")]
    MicrosOverflow,
    #[error(
        "the amount has more digits after the point than the field's schema; raise `money.fraction.digits`"
    )]
    MoneyScale,
    #[error(
        "the array has several dimensions, or a lower bound other than 1; declare the column with two dimensions, as in \
         `ALTER TABLE t ALTER c TYPE integer[][]`, to send its values as text"
    )]
    Dimensions,
    /// Like `Dimensions`, for a connector that does not have `lossy.type.handling.mode=string` yet.
    #[error(
        "the array has several dimensions, or a lower bound other than 1; to send its values as text, set \
         `lossy.type.handling.mode=string` and declare the column with two dimensions, as in \
         `ALTER TABLE t ALTER c TYPE integer[][]`"
    )]
    LossyDimensions,
    #[error("the array contains NULL, but the schema of its elements is not optional")]
    NullElement,
    #[error("the field's schema cannot hold an array of `bit`")]
    BitArray,
    #[error(
        "the server omitted an unchanged TOAST value that has no placeholder, and it could not be read from the table; \
         grant SELECT on the table, or set `event.converting.failure.handling.mode=warn` and backfill it"
    )]
    NoPlaceholder,
}
