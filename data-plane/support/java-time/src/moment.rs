//! Instants and local date-times with nanosecond precision.

use std::time::Duration;

use towpath_connect::data::java_text::civil_from_days;
use towpath_connect::data::logical::MILLIS_PER_DAY;

use crate::calendar::{self, CUTOVER, julian_from_days};

pub const NANOS_PER_SECOND: i64 = 1_000_000_000;
pub const SECONDS_PER_DAY: i64 = 86_400;

/// A point in time: seconds since 1970-01-01T00:00:00Z, and nanoseconds of that second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    seconds: i64,
    nanos: u32,
}

impl Moment {
    /// Creates an instant. Whole seconds in `nanos` are carried into `seconds`.
    pub fn new(seconds: i64, nanos: i64) -> Self {
        let carried = seconds.saturating_add(nanos.div_euclid(NANOS_PER_SECOND));
        let nanos = u32::try_from(nanos.rem_euclid(NANOS_PER_SECOND)).unwrap_or_default();
        Self {
            seconds: carried,
            nanos,
        }
    }

    pub fn from_millis(millis: i64) -> Self {
        Self::new(millis.div_euclid(1000), millis.rem_euclid(1000) * 1_000_000)
    }

    pub fn from_micros(micros: i64) -> Self {
        Self::new(micros.div_euclid(1_000_000), micros.rem_euclid(1_000_000) * 1000)
    }

    pub fn seconds(self) -> i64 {
        self.seconds
    }

    /// Nanoseconds of the second, 0 to 999,999,999.
    pub fn nanos(self) -> u32 {
        self.nanos
    }

    pub fn millis(self) -> i64 {
        self.seconds
            .saturating_mul(1000)
            .saturating_add(i64::from(self.nanos / 1_000_000))
    }

    pub fn micros(self) -> i64 {
        self.seconds
            .saturating_mul(1_000_000)
            .saturating_add(i64::from(self.nanos / 1000))
    }

    /// Nanoseconds since the epoch. This needs 128 bits, because an `i64` overflows in the year 2262.
    pub fn total_nanos(self) -> i128 {
        i128::from(self.seconds) * i128::from(NANOS_PER_SECOND) + i128::from(self.nanos)
    }

    /// Drops any precision below a millisecond.
    pub fn truncated_to_millis(self) -> Self {
        Self::from_millis(self.millis())
    }

    pub fn minus(self, duration: Duration) -> Self {
        let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
        Self::new(
            self.seconds.saturating_sub(seconds),
            i64::from(self.nanos) - i64::from(duration.subsec_nanos()),
        )
    }
}

/// A local date and time without a time zone (wall-clock time), stored as if it were in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wall(pub Moment);

/// A date and a time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Civil {
    pub year: i64,
    pub month: u32,
    pub day: u32,
    pub hour: u32,
    pub minute: u32,
    pub second: u32,
    pub nanos: u32,
}

/// Formats as `2024-02-29 23:59:58`, without the fraction of the second.
impl std::fmt::Display for Civil {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:04}-{:02}-{:02} ", self.year, self.month, self.day)?;
        write!(f, "{:02}:{:02}:{:02}", self.hour, self.minute, self.second)
    }
}

impl Wall {
    pub fn from_civil(civil: &Civil) -> Self {
        let days = days_from_civil(civil.year, civil.month, civil.day);
        let of_day = i64::from(civil.hour) * 3600 + i64::from(civil.minute) * 60 + i64::from(civil.second);
        Self(Moment::new(
            days * SECONDS_PER_DAY + of_day,
            i64::from(civil.nanos),
        ))
    }

    pub fn civil(self) -> Civil {
        let (year, month, day) = civil_from_days(self.0.seconds.div_euclid(SECONDS_PER_DAY));
        let of_day = small(self.0.seconds.rem_euclid(SECONDS_PER_DAY));
        Civil {
            year,
            month: small(month),
            day: small(day),
            hour: of_day / 3600,
            minute: of_day / 60 % 60,
            second: of_day % 60,
            nanos: self.0.nanos,
        }
    }

    /// Converts to the same year, month and day in the given calendar. See [`Calendar::days`].
    pub fn in_calendar(self, calendar: Calendar) -> Self {
        let days = self.0.seconds.div_euclid(SECONDS_PER_DAY);
        let of_day = self.0.seconds.rem_euclid(SECONDS_PER_DAY);
        Self(Moment {
            seconds: calendar.days(days) * SECONDS_PER_DAY + of_day,
            nanos: self.0.nanos,
        })
    }
}

/// The calendar used for dates before 1582-10-15.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calendar {
    /// Julian before 1582-10-15 and Gregorian from then on, like `java.util.GregorianCalendar`.
    Legacy,
    /// Gregorian for all dates, as in SQL databases.
    ProlepticGregorian,
}

impl Calendar {
    /// Takes a date as proleptic Gregorian days since the epoch, and returns the days since the epoch of the same year,
    /// month and day in this calendar.
    pub fn days(self, gregorian: i64) -> i64 {
        if self == Self::ProlepticGregorian || gregorian >= CUTOVER {
            return gregorian;
        }
        let (year, month, day) = civil_from_days(gregorian);
        calendar::Calendar::Julian.month_start(year, month) + day - 1
    }

    /// The inverse of [`Calendar::days`].
    pub fn gregorian_days(self, days: i64) -> i64 {
        if self == Self::ProlepticGregorian || days >= CUTOVER {
            return days;
        }
        let (year, month, day) = julian_from_days(days);
        days_from_civil(year, small(month), small(day))
    }

    /// Returns midnight UTC of the given day, in milliseconds since the epoch.
    pub fn millis_of_day(self, gregorian: i64) -> i64 {
        self.days(gregorian).saturating_mul(MILLIS_PER_DAY)
    }
}

/// Narrows a date or time component, which is always small and non-negative.
fn small(part: i64) -> u32 {
    u32::try_from(part).unwrap_or_default()
}

/// Converts a proleptic Gregorian date to days since 1970-01-01. Out-of-range days and months roll over, as in Java's
/// lenient calendars.
pub fn days_from_civil(year: i64, month: u32, day: u32) -> i64 {
    calendar::Calendar::Gregorian.month_start(year, month.into()) + i64::from(day) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: i64, month: u32, day: u32) -> i64 {
        days_from_civil(year, month, day)
    }

    #[test]
    fn epoch_days_round_trip_through_civil_dates() {
        assert_eq!(at(1970, 1, 1), 0);
        assert_eq!(at(2000, 2, 29), 11_016);
        assert_eq!(at(1, 1, 1), -719_162);
        assert_eq!(at(1582, 10, 15), CUTOVER);
        for days in (-800_000..3_000_000).step_by(997) {
            let (year, month, day) = civil_from_days(days);
            assert_eq!(at(year, small(month), small(day)), days);
        }
    }

    #[test]
    fn the_legacy_calendar_is_julian_before_october_1582() {
        let legacy = |year, month, day| Calendar::Legacy.days(at(year, month, day));
        // The expected values are those of `new GregorianCalendar(year, month, day)`.
        assert_eq!(legacy(1, 1, 1), -719_164);
        assert_eq!(legacy(1582, 10, 4), -141_428);
        assert_eq!(legacy(1582, 10, 15), -141_427);
        assert_eq!(legacy(1000, 1, 1), -354_280);
        assert_eq!(Calendar::ProlepticGregorian.days(at(1000, 1, 1)), -354_285);
        assert_eq!(legacy(2024, 2, 29), at(2024, 2, 29));
        for days in (-800_000..0).step_by(97) {
            assert_eq!(Calendar::Legacy.gregorian_days(Calendar::Legacy.days(days)), days);
        }
    }

    #[test]
    fn wall_clock_time_round_trips_through_civil_fields() {
        let civil = Civil {
            year: 2024,
            month: 2,
            day: 29,
            hour: 23,
            minute: 59,
            second: 58,
            nanos: 123_456_789,
        };
        let wall = Wall::from_civil(&civil);
        assert_eq!(wall.0.millis(), 1_709_251_198_123);
        assert_eq!(wall.civil(), civil);
        let before_epoch = Wall(Moment::from_millis(-1));
        assert_eq!(before_epoch.civil().nanos, 999_000_000);
        assert_eq!(before_epoch.civil().year, 1969);
    }

    #[test]
    fn moment_keeps_subsecond_precision_before_the_epoch() {
        let moment = Moment::from_micros(-1_500_001);
        assert_eq!((moment.seconds(), moment.nanos()), (-2, 499_999_000));
        assert_eq!(moment.millis(), -1501);
        assert_eq!(moment.micros(), -1_500_001);
        assert_eq!(moment.total_nanos(), -1_500_001_000);
        assert_eq!(moment.truncated_to_millis(), Moment::from_millis(-1501));
        assert_eq!(
            Moment::from_millis(1).minus(Duration::from_millis(2)),
            Moment::from_millis(-1)
        );
    }
}
