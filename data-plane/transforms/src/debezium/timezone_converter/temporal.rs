//! Converts one temporal value to a time zone.

use towpath_connect::{Field, Value};
use towpath_java_time::moment::{Moment, NANOS_PER_SECOND, SECONDS_PER_DAY, Wall};
use towpath_java_time::zone::Zone;

use super::iso;

const MILLIS: i64 = 1000;
const MICROS: i64 = 1_000_000;
/// The numbers that stand for PostgreSQL's `infinity` and `-infinity`. Newer releases also use the limits of int64.
const INFINITY: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY: i64 = -9_223_372_036_832_400_000;

/// A temporal type that can be converted. A variant's number is its units per second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Temporal {
    ZonedTimestamp,
    ZonedTime,
    /// A local timestamp, which is converted to UTC.
    Local(i64),
    /// A UTC timestamp in `source`, which is converted to local time.
    Epoch(i64),
}

impl Temporal {
    pub(super) fn from_field(field: &Field, has_epochs: bool) -> Option<Self> {
        let Some(name) = field.schema.name() else {
            return match &*field.name {
                "ts_ms" if has_epochs => Some(Self::Epoch(MILLIS)),
                "ts_us" if has_epochs => Some(Self::Epoch(MICROS)),
                "ts_ns" if has_epochs => Some(Self::Epoch(NANOS_PER_SECOND)),
                _ => None,
            };
        };
        Some(match name {
            "io.debezium.time.ZonedTimestamp" => Self::ZonedTimestamp,
            "io.debezium.time.ZonedTime" => Self::ZonedTime,
            "io.debezium.time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" => Self::Local(MILLIS),
            "io.debezium.time.MicroTimestamp" => Self::Local(MICROS),
            "io.debezium.time.NanoTimestamp" => Self::Local(NANOS_PER_SECOND),
            _ => return None,
        })
    }

    /// Returns `None` if the value is malformed, or the result is out of range. Infinity stays unchanged.
    pub(super) fn convert(self, value: &Value, zone: Zone) -> Option<Value> {
        match (self, value) {
            (Self::ZonedTimestamp, Value::String(text)) if matches!(&**text, "infinity" | "-infinity") => {
                Some(value.clone())
            }
            (Self::ZonedTimestamp, Value::String(text)) => {
                let (time, old) = iso::parse_timestamp(text)?;
                // Look up the offset at the original local time, not at the instant, as Debezium does. Near a DST
                // change this can give the offset from the other side of the change, but the instant is preserved.
                let new = local_offset(zone, time.0.seconds());
                Some(Value::string(iso::format_timestamp(shift(time, new - old), new)))
            }
            (Self::ZonedTime, Value::String(text)) => {
                let (time, old) = iso::parse_time(text)?;
                // A time has no date, so the current offset applies.
                let new = offset(zone, towpath_clock::now_ms() / MILLIS);
                Some(Value::string(iso::format_time(shift(time, new - old), new)))
            }
            (Self::Local(units), Value::Int64(local)) => to_utc(*local, units, zone).map(Value::Int64),
            // Keep infinity unchanged. Before Debezium 3.7, Kafka's Timestamp type holds it divided by 1000.
            (Self::Local(_), Value::Instant(local))
                if [INFINITY / MILLIS, NEGATIVE_INFINITY / MILLIS].contains(local) =>
            {
                Some(value.clone())
            }
            (Self::Local(units), Value::Instant(local)) => to_utc(*local, units, zone).map(Value::Instant),
            (Self::Epoch(units), Value::Int64(utc)) => {
                let offset = offset(zone, utc.div_euclid(units));
                utc.checked_add(offset * units).map(Value::Int64)
            }
            _ => None,
        }
    }
}

fn to_utc(local: i64, units: i64, zone: Zone) -> Option<i64> {
    if local >= INFINITY || local <= NEGATIVE_INFINITY {
        return Some(local);
    }
    local.checked_sub(local_offset(zone, local.div_euclid(units)) * units)
}

fn shift(time: Wall, seconds: i64) -> Wall {
    Wall(Moment::new(time.0.seconds() + seconds, time.0.nanos().into()))
}

/// Returns the zone's offset in seconds at an instant.
fn offset(zone: Zone, utc: i64) -> i64 {
    zone.wall(Moment::new(utc, 0)).0.seconds() - utc
}

/// Returns the zone's offset in seconds at a local time. In a DST gap or overlap, this is the offset before the change,
/// as in Java's `ZoneRules.getOffset`.
fn local_offset(zone: Zone, local: i64) -> i64 {
    let later = local - zone.moment(Wall(Moment::new(local, 0))).seconds();
    let earlier = offset(zone, local - later - SECONDS_PER_DAY);
    if earlier != later && offset(zone, local - earlier) == earlier {
        earlier
    } else {
        later
    }
}
