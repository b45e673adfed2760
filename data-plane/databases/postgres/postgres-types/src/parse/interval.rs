//! Parses intervals in the `postgres` style, such as `1 year -2 mons +3 days 04:05:06.7`.

use towpath_cdc::temporal::Reader;
use towpath_cdc::text::split_sign;
use towpath_connect::Value;

use super::Parsed;
use super::number::integer;
use crate::ValueError;

const DAYS_PER_MONTH: f64 = 365.25 / 12.0;

#[derive(Default)]
struct Interval {
    years: i32,
    months: i32,
    days: i32,
    hours: i64,
    minutes: i64,
    /// The seconds, in microseconds.
    micros: i64,
}

pub(super) fn parse(as_string: bool, text: &[u8]) -> Parsed {
    match (text, as_string) {
        (b"infinity", true) => Ok("infinity".into()),
        (b"-infinity", true) => Ok("-infinity".into()),
        (b"infinity", false) => Ok(Value::Int64(i64::MAX)),
        (b"-infinity", false) => Ok(Value::Int64(i64::MIN)),
        (_, true) => Ok(Interval::parse(text).ok_or(ValueError::Malformed)?.to_iso()),
        (_, false) => Ok(Value::Int64(
            Interval::parse(text).ok_or(ValueError::Malformed)?.to_micros(),
        )),
    }
}

impl Interval {
    fn parse(text: &[u8]) -> Option<Self> {
        let mut interval = Self::default();
        let mut words = text.split(|&byte| byte == b' ');
        while let Some(word) = words.next() {
            if word.contains(&b':') {
                let (is_negative, time) = split_sign(word);
                let sign = if is_negative { -1 } else { 1 };
                let mut reader = Reader(time);
                interval.hours = sign * reader.number(10)?;
                interval.minutes = sign * i64::from(reader.pair(b':')?);
                interval.micros = sign * reader.seconds().filter(|_| reader.0.is_empty())?;
                continue;
            }
            let field = match words.next()? {
                b"year" | b"years" => &mut interval.years,
                b"mon" | b"mons" => &mut interval.months,
                b"day" | b"days" => &mut interval.days,
                _ => return None,
            };
            *field = i32::try_from(integer(word).ok()?).ok()?;
        }
        Some(interval)
    }

    fn seconds(&self) -> f64 {
        (self.micros / 1_000_000) as f64 + (self.micros % 1_000_000) as f64 / 1e6
    }

    /// Converts the interval to microseconds. Computes in floating point and in Debezium's order, so that the rounding
    /// is the same.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "Java truncates and saturates in the same way"
    )]
    fn to_micros(&self) -> i64 {
        let days =
            (f64::from(self.years) * 12.0 + f64::from(self.months)) * DAYS_PER_MONTH + f64::from(self.days);
        let minutes = (days * 24.0 + self.hours as f64) * 60.0 + self.minutes as f64;
        ((minutes * 60.0 + self.seconds()) * 1e6) as i64
    }

    fn to_iso(&self) -> Value {
        let mut text = String::with_capacity(48);
        text.push('P');
        let date = [(self.years, "Y"), (self.months, "M"), (self.days, "DT")];
        let date = date.map(|(number, unit)| (i64::from(number), unit));
        for (number, unit) in date.into_iter().chain([(self.hours, "H"), (self.minutes, "M")]) {
            text.push_str(itoa::Buffer::new().format(number));
            text.push_str(unit);
        }
        // Debezium prints the seconds from a double, and cuts them off after nine digits.
        let seconds = self.seconds().to_string();
        let (whole, fraction) = seconds.split_once('.').unwrap_or((&seconds, ""));
        let fraction = fraction.get(..9).unwrap_or(fraction).trim_end_matches('0');
        text.extend([whole, if fraction.is_empty() { "" } else { "." }, fraction, "S"]);
        Value::string(text)
    }
}
