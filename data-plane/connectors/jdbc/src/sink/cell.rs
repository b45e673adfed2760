//! Database-independent column values, which each database's client encodes.

use bytes::Bytes;
use bytestring::ByteString;
use smallvec::SmallVec;
use towpath_connect::Decimal;
use towpath_java_time::moment::{Moment, Wall};

/// The values of a key as bytes. One number or UUID needs no allocation.
pub(crate) type EncodedKey = SmallVec<u8, 48>;

/// A value for a column. Times are already converted to the configured zone and calendar.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Cell {
    #[default]
    Null,
    Boolean(bool),
    Integer(i64),
    Float32(f32),
    Float64(f64),
    Decimal(Decimal),
    Text(ByteString),
    Bytes(Bytes),
    /// Days since 1970-01-01.
    Date(i64),
    /// Nanoseconds since midnight.
    Time(i64),
    /// An instant, and the corresponding local time in the database's zone.
    Moment(Moment, Wall),
    Array(Vec<Cell>),
}

impl Cell {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Appends an encoding that is identical for two values of a column if and only if they are equal.
    pub(crate) fn identify(&self, out: &mut EncodedKey) {
        let mut sized = |tag: u8, bytes: &[u8]| {
            out.push(tag);
            out.extend_from_slice_copy(&(bytes.len() as u64).to_be_bytes());
            out.extend_from_slice_copy(bytes);
        };

        match self {
            Self::Null => out.push(0),
            Self::Boolean(value) => sized(1, &[u8::from(*value)]),
            // Flip the sign bit so that the bytes sort in numeric order.
            Self::Integer(number) | Self::Date(number) | Self::Time(number) => {
                sized(2, &(number.cast_unsigned() ^ (1 << 63)).to_be_bytes());
            }
            Self::Float32(number) => sized(3, &number.to_be_bytes()),
            Self::Float64(number) => sized(4, &number.to_be_bytes()),
            Self::Decimal(number) => sized(5, number.to_string().as_bytes()),
            Self::Text(text) => sized(6, text.as_bytes()),
            Self::Bytes(bytes) => sized(7, bytes),
            Self::Moment(moment, _) => sized(8, &moment.total_nanos().to_be_bytes()),
            Self::Array(cells) => {
                out.push(9);
                cells.iter().for_each(|cell| cell.identify(out));
            }
        }
    }
}

/// The type of a field, which determines the SQL type of a new column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// A decimal with the given scale; `None` means a variable scale.
    Decimal(Option<i32>),
    Text,
    /// Text that is JSON.
    Json,
    /// Text that is a UUID.
    Uuid,
    Bytes,
    Date,
    Time,
    /// A date and time. `is_fine` means sub-millisecond precision.
    Timestamp {
        is_fine: bool,
    },
    /// A point in time, to the microsecond.
    Instant,
    Array(Box<Kind>),
}
