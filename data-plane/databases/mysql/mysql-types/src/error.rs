//! The error of a value conversion.

/// Why a value cannot be converted. The messages never contain the value, which may be sensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("the value is not in the format of the column's type")]
    Malformed,
    #[error("the value is out of range for the field's schema")]
    OutOfRange,
    #[error(
        "the value is neither 0 nor 1; set `boolean.handling.mode=tinyint` to keep such values, or select the column in a \
         `TinyIntOneToBooleanConverter` to send them as true"
    )]
    NotBoolean,
    #[error(
        "the value is at least 2^63, which an INT64 cannot hold; set `bigint.unsigned.handling.mode` to `precise`"
    )]
    UnsignedOverflow,
    #[error("nanoseconds cover only the years 1678 to 2261; set `time.precision.mode` to `microseconds`")]
    TimestampOverflow,
    #[error(
        "the time is not between 00:00 and 24:00; set `time.precision.mode` to `adaptive_time_microseconds`"
    )]
    NotTimeOfDay,
    #[error(
        "the date does not exist in the calendar; correct the row, and remove ALLOW_INVALID_DATES from `sql_mode`"
    )]
    InvalidDate,
    #[error(
        "the field's schema cannot hold a zero year, month or day; set `lossy.type.handling.mode=string` to keep such \
         values"
    )]
    ZeroDate,
    #[error("the text is not valid UTF-8; correct the row, or convert the column to a binary type")]
    InvalidText,
    #[error(
        "the binlog omits the value, and the type has no placeholder; set the server's `binlog_row_image` to FULL"
    )]
    NoPlaceholder,
    #[error("the value has an ENUM or SET label that the column's definition does not list")]
    UnknownLabel,
    #[error("the text cannot be decoded from the column's character set; convert the column to `utf8mb4`")]
    Charset,
    #[error(
        "the partial JSON update does not apply to the old row; set the server's `binlog_row_image` to FULL, or clear `binlog_row_value_options`"
    )]
    JsonDiff,
}
