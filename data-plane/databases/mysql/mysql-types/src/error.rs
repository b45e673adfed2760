//! The error of a value conversion.

use std::fmt;

/// Why a value cannot be converted. The messages never contain the value, which may be sensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueError {
    Malformed,
    OutOfRange,
    NotBoolean,
    UnsignedOverflow,
    TimestampOverflow,
    NotTimeOfDay,
    InvalidDate,
    ZeroDate,
    InvalidText,
    NoPlaceholder,
    UnknownLabel,
    Charset,
    JsonDiff,
}

impl ValueError {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Malformed => "the value is not in the format of the column's type",
            Self::OutOfRange => "the value is out of range for the field's schema",
            Self::NotBoolean => "the value is neither 0 nor 1",
            Self::UnsignedOverflow => "the value is at least 2^63, which an INT64 cannot hold",
            Self::TimestampOverflow => "nanoseconds cover only the years 1678 to 2261",
            Self::NotTimeOfDay => "the time is not between 00:00 and 24:00",
            Self::InvalidDate => "the date does not exist in the calendar",
            Self::ZeroDate => "the field's schema cannot hold a zero year, month or day",
            Self::InvalidText => "the text is not valid UTF-8",
            Self::NoPlaceholder => "the binlog omits the value, and the type has no placeholder",
            Self::UnknownLabel => {
                "the value has an ENUM or SET label that the column's definition does not list"
            }
            Self::Charset => "the text cannot be decoded from the column's character set",
            Self::JsonDiff => "the partial JSON update does not apply to the old row",
        }
    }

    pub fn fix(self) -> Option<&'static str> {
        Some(match self {
            Self::Malformed | Self::OutOfRange | Self::UnknownLabel => return None,
            Self::NotBoolean => {
                "set `boolean.handling.mode=tinyint` to keep such values, or select the column in a \
                 `TinyIntOneToBooleanConverter` to send them as true"
            }
            Self::UnsignedOverflow => "set `bigint.unsigned.handling.mode` to `precise`",
            Self::TimestampOverflow => "set `time.precision.mode` to `microseconds`",
            Self::NotTimeOfDay => "set `time.precision.mode` to `adaptive_time_microseconds`",
            Self::InvalidDate => "correct the row, and remove ALLOW_INVALID_DATES from `sql_mode`",
            Self::ZeroDate => "set `lossy.type.handling.mode=string` to keep such values",
            Self::InvalidText => "correct the row, or convert the column to a binary type",
            Self::NoPlaceholder => "set the server's `binlog_row_image` to FULL",
            Self::Charset => "convert the column to `utf8mb4`",
            Self::JsonDiff => {
                "set the server's `binlog_row_image` to FULL, or clear `binlog_row_value_options`"
            }
        })
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fix() {
            Some(fix) => write!(f, "{}; {fix}", self.reason()),
            None => f.write_str(self.reason()),
        }
    }
}

impl std::error::Error for ValueError {}
