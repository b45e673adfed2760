//! How the sink stores dates and times in SQLite, which has no such types. The Java driver's `date_class` property
//! selects the format.

use rusqlite::types::Value as RawValue;
use towpath_database::properties::Properties;
use towpath_java_time::moment::{Moment, Wall};

use crate::engines::sqlite::{EPOCH_JULIAN_DAY, MILLIS_PER_DAY, Precision};
use crate::sink::cell::Cell;
use crate::sink::text;

/// The driver's default `date_string_format`, and the only one that is supported.
pub(super) const TEXT_FORMAT: &str = "yyyy-MM-dd HH:mm:ss.SSS";

/// The stored form of a date or time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DateClass {
    Millis,
    Seconds,
    JulianDay,
    Text,
}

impl DateClass {
    pub(crate) fn from_properties(properties: &Properties) -> Self {
        let class = properties.get("date_class").unwrap_or_default();
        match (
            class.to_ascii_uppercase().as_str(),
            Precision::from_properties(properties),
        ) {
            ("TEXT", _) => Self::Text,
            ("REAL", _) => Self::JulianDay,
            (_, Precision::Millis) => Self::Millis,
            (_, Precision::Seconds) => Self::Seconds,
        }
    }

    /// Converts a date or time cell to its stored value. Returns `None` for other cells.
    pub(super) fn value(self, cell: &Cell) -> Option<RawValue> {
        let millis = text::epoch_millis(cell)?;
        Some(match (self, cell) {
            (Self::Millis, _) => RawValue::Integer(millis),
            (Self::Seconds, _) => RawValue::Integer(millis.div_euclid(1000)),
            (Self::JulianDay, _) => RawValue::Real(millis as f64 / MILLIS_PER_DAY + EPOCH_JULIAN_DAY),
            (Self::Text, Cell::Moment(_, wall)) => RawValue::Text(formatted(*wall)),
            (Self::Text, _) => RawValue::Text(formatted(Wall(Moment::from_millis(millis)))),
        })
    }

    /// Formats the stored value as a SQL literal.
    pub(crate) fn literal(self, cell: &Cell) -> Option<String> {
        match self.value(cell)? {
            RawValue::Integer(number) => Some(number.to_string()),
            RawValue::Real(number) => Some(number.to_string()),
            RawValue::Text(text) => Some(format!("'{text}'")),
            RawValue::Null | RawValue::Blob(_) => None,
        }
    }
}

fn formatted(wall: Wall) -> String {
    let civil = wall.civil();
    format!("{civil}.{:03}", civil.nanos / 1_000_000)
}
