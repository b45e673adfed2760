//! Reads a number as a time, in the unit that its schema declares.

use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{Schema, Value};

/// What the values of a temporal logical type count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Temporal {
    /// Days since 1970.
    Date,
    /// Time since 1970, in units of which a millisecond has this many.
    Timestamp { per_milli: i64 },
    /// A time of day, a duration or a year, none of which is a point in time.
    Partial,
}

impl Temporal {
    /// Recognizes Connect's logical types, and those of Debezium's that are numbers.
    pub fn from_schema(schema: &Schema) -> Option<Self> {
        Some(match schema.name()? {
            logical::DATE | "io.debezium.time.Date" => Self::Date,
            logical::TIMESTAMP | "io.debezium.time.Timestamp" => Self::Timestamp { per_milli: 1 },
            "io.debezium.time.MicroTimestamp" => Self::Timestamp { per_milli: 1000 },
            "io.debezium.time.NanoTimestamp" => Self::Timestamp { per_milli: 1_000_000 },
            logical::TIME
            | "io.debezium.time.Time"
            | "io.debezium.time.MicroTime"
            | "io.debezium.time.NanoTime"
            | "io.debezium.time.MicroDuration"
            | "io.debezium.time.NanoDuration"
            | "io.debezium.time.Year" => Self::Partial,
            _ => return None,
        })
    }

    /// Returns a value of this type in milliseconds since 1970, rounded down, or `None` if it is not a point in time.
    pub fn epoch_millis(self, value: &Value) -> Option<i64> {
        match (self, value) {
            (Self::Partial, _) => None,
            (_, Value::Instant(millis)) => Some(*millis),
            (Self::Date, _) => value.as_integer()?.checked_mul(MILLIS_PER_DAY),
            (Self::Timestamp { per_milli }, _) => value.as_integer()?.checked_div_euclid(per_milli),
        }
    }
}
