//! Converts dates and times to Connect values according to `db.timezone`, `timestamp.granularity` and
//! `date.calendar.system`.

use towpath_connect::Value;
use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_java_time::moment::{Calendar, Moment, Wall};
use towpath_java_time::zone::Zone;
use towpath_sql_client::error::FieldError;

use super::keys::choices::Granularity;
use super::types::Target;

const NANOS_PER_DAY: i64 = MILLIS_PER_DAY * 1_000_000;

/// The settings for converting dates and times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Temporal {
    pub(crate) zone: Zone,
    pub(crate) calendar: Calendar,
    pub(crate) granularity: Granularity,
}

impl Temporal {
    /// Converts a date, given as days since 1970-01-01.
    pub(crate) fn date(&self, days: i64) -> Value {
        Value::Instant(self.calendar.millis_of_day(days))
    }

    /// Converts a local time of day, using the zone's offset on 1970-01-01.
    pub(crate) fn time(&self, nanos_of_day: i64) -> Result<Value, FieldError> {
        if !(0..NANOS_PER_DAY).contains(&nanos_of_day) {
            return Err(FieldError::Unfit("a time outside the range of a day"));
        }
        let moment = self.zone.moment(Wall(Moment::new(0, nanos_of_day)));
        Ok(Value::Instant(moment.millis().rem_euclid(MILLIS_PER_DAY)))
    }

    /// Converts a local date-time to a date or timestamp target.
    pub(crate) fn wall(&self, wall: Wall, target: &Target) -> Result<Value, FieldError> {
        match target {
            Target::Date => Ok(self.date(wall.0.seconds().div_euclid(86_400))),
            _ => self.timestamp(self.zone.moment(wall.in_calendar(self.calendar))),
        }
    }

    /// Converts an instant to the configured granularity.
    pub(crate) fn timestamp(&self, moment: Moment) -> Result<Value, FieldError> {
        let text = |text: String| Value::string(text);
        Ok(match self.granularity {
            Granularity::ConnectLogical => Value::Instant(moment.millis()),
            Granularity::MicrosLong => Value::Int64(moment.micros()),
            Granularity::MicrosString => text(moment.micros().to_string()),
            Granularity::MicrosIso => text(self.iso(moment, 6)),
            Granularity::NanosLong => {
                let nanos = i64::try_from(moment.total_nanos());
                Value::Int64(nanos.map_err(|_| FieldError::Unfit("a time beyond the year 2262"))?)
            }
            Granularity::NanosString => text(moment.total_nanos().to_string()),
            Granularity::NanosIso => text(self.iso(moment, 9)),
        })
    }

    /// Formats an instant as local time in the zone, such as `2024-02-29T23:59:58.123456`.
    fn iso(&self, moment: Moment, digits: usize) -> String {
        let civil = self.zone.wall(moment).civil();
        let mut text = format!(
            "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:09}",
            civil.year, civil.month, civil.day, civil.hour, civil.minute, civil.second, civil.nanos
        );
        text.truncate(text.len() - (9 - digits));
        text
    }
}

#[cfg(test)]
mod tests {
    use towpath_java_time::moment::{Civil, days_from_civil};
    use towpath_java_time::zone::UTC;

    use super::*;

    fn temporal(zone: &str, granularity: Granularity) -> Temporal {
        Temporal {
            zone: Zone::parse(zone).unwrap(),
            calendar: Calendar::Legacy,
            granularity,
        }
    }

    fn wall() -> Wall {
        Wall::from_civil(&Civil {
            year: 2024,
            month: 2,
            day: 29,
            hour: 23,
            minute: 59,
            second: 58,
            nanos: 123_456_700,
        })
    }

    #[test]
    fn timestamps_follow_the_configured_granularity() {
        for (granularity, value) in [
            (Granularity::ConnectLogical, Value::Instant(1_709_251_198_123)),
            (Granularity::MicrosLong, Value::Int64(1_709_251_198_123_456)),
            (Granularity::MicrosString, Value::from("1709251198123456")),
            (Granularity::MicrosIso, Value::from("2024-02-29T23:59:58.123456")),
            (Granularity::NanosLong, Value::Int64(1_709_251_198_123_456_700)),
            (Granularity::NanosString, Value::from("1709251198123456700")),
            (
                Granularity::NanosIso,
                Value::from("2024-02-29T23:59:58.123456700"),
            ),
        ] {
            let found = temporal("UTC", granularity).wall(wall(), &Target::Timestamp);
            assert_eq!(found.unwrap(), value, "{granularity:?}");
        }
    }

    #[test]
    fn time_zone_shifts_timestamps_and_times_but_not_dates() {
        let berlin = temporal("Europe/Berlin", Granularity::ConnectLogical);
        let hour = 3_600_000;
        let timestamp = berlin.wall(wall(), &Target::Timestamp).unwrap();
        assert_eq!(timestamp, Value::Instant(1_709_251_198_123 - hour));
        assert_eq!(
            berlin.time(10 * hour * 1_000_000).unwrap(),
            Value::Instant(9 * hour)
        );
        assert_eq!(berlin.time(0).unwrap(), Value::Instant(23 * hour));
        assert_eq!(berlin.date(1), Value::Instant(MILLIS_PER_DAY));
        let iso = temporal("Europe/Berlin", Granularity::MicrosIso);
        let text = iso.wall(wall(), &Target::Timestamp).unwrap();
        assert_eq!(text, Value::from("2024-02-29T23:59:58.123456"));
    }

    #[test]
    fn time_outside_the_24_hour_range_is_rejected() {
        let utc = temporal("UTC", Granularity::ConnectLogical);
        assert!(utc.time(NANOS_PER_DAY).is_err());
        assert!(utc.time(-1).is_err());
    }

    #[test]
    fn pre_gregorian_dates_use_the_configured_calendar() {
        let mut temporal = temporal("UTC", Granularity::ConnectLogical);
        let first = days_from_civil(1, 1, 1);
        assert_eq!(temporal.date(first), Value::Instant((first - 2) * MILLIS_PER_DAY));
        temporal.calendar = Calendar::ProlepticGregorian;
        assert_eq!(temporal.date(first), Value::Instant(first * MILLIS_PER_DAY));
        assert_eq!(temporal.zone, UTC);
    }
}
