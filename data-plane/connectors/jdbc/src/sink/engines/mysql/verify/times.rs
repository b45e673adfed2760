//! MySQL's dates and times. A date is kept as its parts, because the server also stores zero and invalid dates.

use towpath_java_time::moment::{Moment, SECONDS_PER_DAY, Wall, days_from_civil};

use crate::sink::verify::values;

const MICROS_PER_DAY: i64 = SECONDS_PER_DAY * 1_000_000;

/// What the server does with the digits after the seconds that a column does not store.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fractions {
    Rounded,
    Truncated,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DateTime {
    pub(super) year: i64,
    pub(super) month: u32,
    pub(super) day: u32,
    /// Microseconds since midnight.
    pub(super) micros: i64,
}

impl Fractions {
    /// Reduces microseconds to a multiple of `step`.
    pub(super) fn reduce(self, micros: i64, step: i64) -> i64 {
        match self {
            Self::Rounded => values::round_to(micros, step),
            Self::Truncated => micros / step * step,
        }
    }
}

impl DateTime {
    pub(super) fn from_moment(moment: Moment) -> Self {
        let civil = Wall(moment).civil();
        Self {
            year: civil.year,
            month: civil.month,
            day: civil.day,
            micros: moment.micros().rem_euclid(MICROS_PER_DAY),
        }
    }

    pub(super) fn from_days(days: i64) -> Self {
        Self::from_moment(Moment::new(days.saturating_mul(SECONDS_PER_DAY), 0))
    }

    /// Parses `2024-02-29`, optionally followed by a time.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "0:0:0"));
        let (year, rest) = date.split_once('-').filter(|(year, _)| year.len() == 4)?;
        let (month, day) = rest.split_once('-')?;
        let parsed = Self {
            year: year.parse().ok()?,
            month: month.parse().ok()?,
            day: day.parse().ok()?,
            micros: parse_time(time)?,
        };
        (parsed.month <= 12 && parsed.day <= 31 && (0..MICROS_PER_DAY).contains(&parsed.micros))
            .then_some(parsed)
    }

    pub(super) fn reduced(self, fractions: Fractions, step: i64) -> Self {
        match fractions.reduce(self.micros, step) {
            MICROS_PER_DAY => Self::from_days(days_from_civil(self.year, self.month, self.day) + 1),
            micros => Self { micros, ..self },
        }
    }

    /// A number that is different for each value that the server can store.
    pub(super) fn packed(self) -> i64 {
        let day = self.year * 512 + i64::from(self.month * 32 + self.day);
        day.saturating_mul(MICROS_PER_DAY).saturating_add(self.micros)
    }

    pub(super) fn date_text(self) -> String {
        format!("{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

/// Returns the microseconds of a time.
pub(super) fn micros(hours: u32, minutes: u8, seconds: u8, fraction: u32) -> i64 {
    (i64::from(hours) * 3600 + i64::from(minutes) * 60 + i64::from(seconds)) * 1_000_000 + i64::from(fraction)
}

/// Parses a time such as `-838:59:58.5` to microseconds.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (hours, rest) = whole.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(6);
    let fraction = digits.fold(0, |number, digit| number * 10 + u32::from(digit - b'0'));
    let hours = u32::from(hours.parse::<u16>().ok()?);
    Some(sign * micros(hours, minutes.parse().ok()?, seconds.parse().ok()?, fraction))
}

pub(super) fn time_text(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let seconds = micros.abs() / 1_000_000;
    let fraction = micros.abs() % 1_000_000;
    let whole = format!(
        "{sign}{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    );
    match fraction {
        0 => whole,
        _ => format!("{whole}.{fraction:06}"),
    }
}
