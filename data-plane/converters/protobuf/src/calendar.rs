//! Converts between instants and the Protobuf messages for Date, Time and Timestamp.
//!
//! Dates before 15 October 1582 use the Julian calendar, as in Java and in consumers of the Java converter's output.

use towpath_connect::data::logical::MILLIS_PER_DAY;
pub(crate) use towpath_java_time::calendar::Date;

use crate::value_error::{Result, ValueError};

const NANOS_PER_MILLI: i64 = 1_000_000;
/// The epoch seconds of the years 1 to 9999, which is the range of a Timestamp.
const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The maximum year. Later day counts would overflow an INT32.
const MAX_YEAR: i64 = 5_800_000;

/// Converts an instant at midnight to its date.
pub(crate) fn date(millis: i64) -> Result<Date> {
    if millis.rem_euclid(MILLIS_PER_DAY) != 0 {
        return Err(ValueError::new(
            "Kafka Connect Date type should not have any time fields set to non-zero values.",
        ));
    }
    let date = Date::from_days(millis.div_euclid(MILLIS_PER_DAY));
    if date.year < 1 {
        return Err(ValueError::new(
            "the date is before the year 1, which google.type.Date cannot hold",
        ));
    }
    Ok(date)
}

/// Converts a date to the instant at its start.
pub(crate) fn instant_of_date(date: Date) -> Result<i64> {
    if (1..=MAX_YEAR).contains(&date.year)
        && (1..=12).contains(&date.month)
        && (1..=31).contains(&date.day)
        && let Some(days) = date.to_days()
    {
        return Ok(days * MILLIS_PER_DAY);
    }
    let Date { year, month, day } = date;
    Err(ValueError::new(format!(
        "google.type.Date has year {year}, month {month} and day {day}, which is no date"
    )))
}

/// Hours, minutes, seconds and nanoseconds of an instant on 1 January 1970.
pub(crate) fn time_of_day(millis: i64) -> Result<[i64; 4]> {
    if !(0..=MILLIS_PER_DAY).contains(&millis) {
        return Err(ValueError::new(
            "Time values must use number of millis greater than 0 and less than 86400000",
        ));
    }
    let seconds = millis / 1000;
    Ok([
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        millis % 1000 * NANOS_PER_MILLI,
    ])
}

/// The reverse of [`time_of_day`].
pub(crate) fn instant_of_time(parts: [i64; 4]) -> Result<i64> {
    let [hours, minutes, seconds, nanos] = parts;
    let is_time = (0..24).contains(&hours)
        && (0..60).contains(&minutes)
        && (0..60).contains(&seconds)
        && (0..1000 * NANOS_PER_MILLI).contains(&nanos);
    if !is_time {
        return Err(ValueError::new(format!(
            "google.type.TimeOfDay has {hours} hours, {minutes} minutes, {seconds} seconds and {nanos} nanoseconds, \
             which is no time of a day"
        )));
    }
    Ok(((hours * 60 + minutes) * 60 + seconds) * 1000 + nanos / NANOS_PER_MILLI)
}

/// Seconds and nanoseconds since the epoch.
pub(crate) fn timestamp(millis: i64) -> Result<(i64, i64)> {
    let seconds = millis.div_euclid(1000);
    let nanos = millis.rem_euclid(1000) * NANOS_PER_MILLI;
    check_timestamp(seconds, nanos)?;
    Ok((seconds, nanos))
}

/// The inverse of [`timestamp`]. Precision below a millisecond is lost.
pub(crate) fn instant_of_timestamp(seconds: i64, nanos: i64) -> Result<i64> {
    check_timestamp(seconds, nanos)?;
    Ok(seconds * 1000 + nanos / NANOS_PER_MILLI)
}

fn check_timestamp(seconds: i64, nanos: i64) -> Result<()> {
    if SECONDS.contains(&seconds) && (0..1000 * NANOS_PER_MILLI).contains(&nanos) {
        return Ok(());
    }
    Err(ValueError::new(format!(
        "google.protobuf.Timestamp holds the years 1 to 9999, and cannot have {seconds} seconds and {nanos} nanoseconds"
    )))
}

#[cfg(test)]
mod tests {
    use super::{Date, date, instant_of_date};

    #[test]
    fn date_conversion_matches_the_java_calendar() {
        const DAY: i64 = 86_400_000;
        for (days, year, month, day) in [
            (0, 1970, 1, 1),
            (18_000, 2019, 4, 14),
            (-141_427, 1582, 10, 15),
            (-141_428, 1582, 10, 4),
            (-354_221, 1000, 2, 29),
            (4_000_000, 12921, 8, 18),
        ] {
            let expected = Date { year, month, day };
            assert_eq!(date(days * DAY).expect("a day"), expected);
            assert_eq!(instant_of_date(expected).expect("a date"), days * DAY);
        }
    }

    #[test]
    fn nonexistent_dates_are_rejected() {
        for (year, month, day) in [
            (2019, 2, 29),
            (2019, 13, 1),
            (1582, 10, 10),
            (2019, 4, 0),
            (0, 1, 1),
        ] {
            assert!(
                instant_of_date(Date { year, month, day }).is_err(),
                "{year}-{month}-{day}"
            );
        }
    }
}
