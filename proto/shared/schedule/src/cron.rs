//! Cron expressions in a time zone. The time zone database is compiled in, so all nodes of a version agree on it.

#[cfg(test)]
mod tests;

use std::fmt;

use chrono::{DateTime, Datelike as _, LocalResult, NaiveDate, NaiveDateTime, TimeDelta, TimeZone as _};
use chrono_tz::Tz;

/// How far to search for the next day. Eight years can pass between two leap days.
const MAX_DAYS: usize = 8 * 366 + 2;
/// The most that clocks are set back. A later instant can have a local time that is earlier by this much.
const MAX_SETBACK: TimeDelta = TimeDelta::hours(3);
/// The longest period that clocks have skipped: a whole day, when a country crossed the date line.
const MAX_GAP_MINUTES: i64 = 24 * 60;

const MACROS: [(&str, &str); 5] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
];

/// A cron expression with its time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    expression: String,
    zone: Tz,
    seconds: Values,
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
    /// As in crontab, a day matches either day field if neither starts with `*`, and otherwise must match both.
    is_either_day: bool,
}

/// The values that a field matches, one bit each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Values(u64);

struct Field {
    name: &'static str,
    min: u32,
    max: u32,
    /// The names of the values, starting at `min`.
    names: &'static [&'static str],
}

const SECOND: Field = Field::numeric("second", 0, 59);
const MINUTE: Field = Field::numeric("minute", 0, 59);
const HOUR: Field = Field::numeric("hour", 0, 23);
const DAY: Field = Field::numeric("day of the month", 1, 31);
const MONTH: Field = Field {
    names: &[
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ],
    ..Field::numeric("month", 1, 12)
};
/// The weekday field, in which Sunday is both 0 and 7.
const WEEKDAY: Field = Field {
    names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
    ..Field::numeric("day of the week", 0, 7)
};

impl Schedule {
    pub(crate) fn parse(expression: &str, zone: Tz) -> Result<Self, String> {
        let expanded = MACROS.iter().find(|(name, _)| *name == expression);
        let expanded = expanded.map_or(expression, |(_, fields)| fields);
        let mut fields: Vec<&str> = expanded.split_whitespace().collect();
        if fields.len() == 5 {
            fields.insert(0, "0");
        }

        let [second, minute, hour, day, month, weekday] = fields[..] else {
            return Err(
                "Must be a cron expression with five fields (minute, hour, day of the month, month, day of \
                        the week), such as `30 2 * * *`, or with six, of which the first is the second"
                    .to_owned(),
            );
        };

        let weekdays = WEEKDAY.parse(weekday)?;
        let schedule = Self {
            expression: expression.split_whitespace().collect::<Vec<_>>().join(" "),
            zone,
            seconds: SECOND.parse(second)?,
            minutes: MINUTE.parse(minute)?,
            hours: HOUR.parse(hour)?,
            days: DAY.parse(day)?,
            months: MONTH.parse(month)?,
            weekdays: Values(weekdays.0 | (weekdays.0 >> 7)),
            is_either_day: !day.starts_with('*') && !weekday.starts_with('*'),
        };

        match schedule.next_after(0) {
            Some(_) => Ok(schedule),
            None => Err("The expression matches no date; check the day and the month".to_owned()),
        }
    }

    pub fn expression(&self) -> &str {
        &self.expression
    }

    pub fn time_zone(&self) -> &'static str {
        self.zone.name()
    }

    /// Returns the first scheduled time after `after_ms`. Both are in milliseconds since the Unix epoch.
    ///
    /// A local time that daylight saving time skips is scheduled when the gap ends, and one that it repeats is
    /// scheduled the first time. An expression that matches every hour follows the clock instead, and so keeps its pace.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        let after = i64::try_from(after_ms / 1000).ok()?;
        let local = DateTime::from_timestamp(after, 0)?.with_timezone(&self.zone);
        let from = local.naive_local().checked_sub_signed(MAX_SETBACK)?;
        let mut best: Option<i64> = None;
        for minute in self.minutes_from(from) {
            let times = self.times_in(minute);
            if best.zip(times.first()).is_some_and(|(best, first)| best < *first) {
                break;
            }
            best = times.into_iter().filter(|time| *time > after).chain(best).min();
        }
        u64::try_from(best?).ok()?.checked_mul(1000)
    }

    /// Returns the matching local minutes in ascending order.
    fn minutes_from(&self, from: NaiveDateTime) -> impl Iterator<Item = NaiveDateTime> {
        let hours = self.hours;
        let minutes = self.minutes;
        let days = from.date().iter_days().take(MAX_DAYS);
        days.filter(move |date| self.matches_day(*date))
            .flat_map(move |date| hours.iter().map(move |hour| (date, hour)))
            .flat_map(move |(date, hour)| {
                minutes
                    .iter()
                    .filter_map(move |minute| date.and_hms_opt(hour, minute, 0))
            })
            .filter(move |minute| *minute >= from)
    }

    fn matches_day(&self, date: NaiveDate) -> bool {
        let day = self.days.contains(date.day());
        let weekday = self.weekdays.contains(date.weekday().num_days_from_sunday());
        let matches = if self.is_either_day {
            day || weekday
        } else {
            day && weekday
        };
        matches && self.months.contains(date.month())
    }

    /// Returns the scheduled times of a matching local minute in ascending order, in seconds since the Unix epoch.
    fn times_in(&self, minute: NaiveDateTime) -> Vec<i64> {
        let is_hourly = self.hours.iter().count() == 24;
        let starts = match self.zone.from_local_datetime(&minute) {
            LocalResult::Ambiguous(first, second) if is_hourly => vec![first, second],
            LocalResult::Single(start) | LocalResult::Ambiguous(start, _) => vec![start],
            LocalResult::None if is_hourly => Vec::new(),
            LocalResult::None => return self.end_of_gap(minute).into_iter().collect(),
        };
        let seconds = self.seconds;
        let times = starts.iter().map(DateTime::timestamp);
        times
            .flat_map(|start| seconds.iter().map(move |second| start + i64::from(second)))
            .collect()
    }

    fn end_of_gap(&self, skipped: NaiveDateTime) -> Option<i64> {
        (1..=MAX_GAP_MINUTES).find_map(|minutes| {
            let later = skipped.checked_add_signed(TimeDelta::minutes(minutes))?;
            Some(self.zone.from_local_datetime(&later).earliest()?.timestamp())
        })
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.expression, self.time_zone())
    }
}

impl Values {
    fn contains(self, value: u32) -> bool {
        self.0 & (1 << value) != 0
    }

    fn iter(self) -> impl Iterator<Item = u32> {
        (0..60).filter(move |value| self.contains(*value))
    }
}

impl Field {
    const fn numeric(name: &'static str, min: u32, max: u32) -> Self {
        Self {
            name,
            min,
            max,
            names: &[],
        }
    }

    fn parse(&self, text: &str) -> Result<Values, String> {
        let Self { name, min, max, .. } = self;
        let items = text.split(',').map(|item| {
            self.item(item).ok_or_else(|| {
                format!(
                    "The {name} is `{item}`, but must be `*`, a value from {min} to {max} or an ascending range, \
                     with an optional step as in `*/5`"
                )
            })
        });
        let bits: Vec<u64> = items.collect::<Result<_, _>>()?;
        Ok(Values(bits.iter().fold(0, |all, item| all | item)))
    }

    fn item(&self, item: &str) -> Option<u64> {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (
                range,
                Some(
                    step.parse::<u32>()
                        .ok()
                        .filter(|step| (1..=self.max).contains(step))?,
                ),
            ),
            None => (item, None),
        };
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if range == "*" => (self.min, self.max),
            None if step.is_some() => (self.value(range)?, self.max),
            None => (self.value(range)?, self.value(range)?),
        };
        let values = (first..=last).step_by(usize::try_from(step.unwrap_or(1)).ok()?);
        (first <= last).then(|| values.fold(0_u64, |bits, value| bits | (1 << value)))
    }

    fn value(&self, text: &str) -> Option<u32> {
        let mut named = (self.min..).zip(self.names);
        let named = named.find(|(_, name)| name.eq_ignore_ascii_case(text));
        let value = named.map(|(value, _)| value).or_else(|| text.parse().ok())?;
        (self.min..=self.max).contains(&value).then_some(value)
    }
}
