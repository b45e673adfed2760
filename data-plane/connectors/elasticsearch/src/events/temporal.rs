//! Formats dates and times as ISO 8601 text. A value has the same text in every `time.precision.mode` that can hold it,
//! so fractions of a second have no trailing zeros.

use towpath_connect::Value;
use towpath_connect::data::java_text::civil_from_days;
use towpath_connect::data::logical::MILLIS_PER_DAY;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;
/// Debezium's infinite dates, in days. The second entry is from releases before 3.7.
const INFINITE_DATES: [(i64, &str); 3] = [
    (2_146_033_979, "infinity"),
    (-2_147_472_692, "infinity"),
    (-2_147_472_691, "-infinity"),
];
/// Debezium's infinite timestamps, in any unit.
const INFINITE_TIMES: [(i64, &str); 4] = [
    (9_223_372_036_825_200_000, "infinity"),
    (-9_223_372_036_832_400_000, "-infinity"),
    (i64::MAX, "infinity"),
    (i64::MIN, "-infinity"),
];

/// The unit of a time that is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    fn nanos(self, number: i64) -> i128 {
        let factor = match self {
            Self::Millis => 1_000_000,
            Self::Micros => 1000,
            Self::Nanos => 1,
        };
        i128::from(number) * factor
    }
}

pub(super) fn date(value: &Value) -> Option<String> {
    let days = match value {
        Value::String(text) => {
            let text = text.trim_end_matches('Z');
            let is_encoding = |days| text.starts_with(['+', '-']) && calendar_date(days) == text;
            return Some(infinity(&INFINITE_DATES, is_encoding).unwrap_or_else(|| text.to_owned()));
        }
        Value::Instant(millis) => millis.div_euclid(MILLIS_PER_DAY),
        other => other.as_integer()?,
    };
    Some(infinity(&INFINITE_DATES, |infinite| infinite == days).unwrap_or_else(|| calendar_date(days)))
}

/// Formats a timestamp without a time zone.
pub(super) fn timestamp(value: &Value, unit: Unit) -> Option<String> {
    if let Value::String(text) = value {
        let text = without_trailing_zeros(text.trim_end_matches('Z')).replace(' ', "T");
        let is_encoding = |number| {
            let is_in = |unit: Unit| date_time(unit.nanos(number)).as_ref() == Some(&text);
            text.starts_with(['+', '-']) && (is_in(Unit::Millis) || is_in(Unit::Micros))
        };
        return Some(infinity(&INFINITE_TIMES, is_encoding).unwrap_or(text));
    }
    let number = number(value)?;
    infinity(&INFINITE_TIMES, |infinite| infinite == number).or_else(|| date_time(unit.nanos(number)))
}

/// Formats ISO 8601 text, or MySQL's text of a `TIMESTAMP` in UTC.
pub(super) fn zoned_timestamp(text: &str) -> String {
    let text = without_trailing_zeros(text);
    match text.split_once(' ') {
        Some((date, time)) => format!("{date}T{time}Z"),
        None => text,
    }
}

/// Formats a time without a time zone. MySQL's can be negative or exceed a day.
pub(super) fn time(value: &Value, unit: Unit) -> Option<String> {
    if let Value::String(text) = value {
        return Some(without_trailing_zeros(text.trim_end_matches('Z')));
    }
    let nanos = unit.nanos(number(value)?);
    let (hours, minutes, seconds, fraction) = clock(nanos.abs());
    Some(format!(
        "{}{hours:02}:{minutes:02}:{seconds:02}{fraction}",
        sign(nanos)
    ))
}

pub(super) fn duration(value: &Value, unit: Unit) -> Option<String> {
    let number = number(value)?;
    let nanos = unit.nanos(number);
    let (hours, minutes, seconds, fraction) = clock(nanos.abs());
    let finite = || format!("{}PT{hours}H{minutes}M{seconds}{fraction}S", sign(nanos));
    Some(infinity(&INFINITE_TIMES, |infinite| infinite == number).unwrap_or_else(finite))
}

/// Normalizes the fraction of a second, which MySQL's snapshots and changes pad differently.
pub(super) fn without_trailing_zeros(text: &str) -> String {
    let Some((whole, rest)) = text.split_once('.') else {
        return text.to_owned();
    };
    let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    match rest.strip_suffix(zone).unwrap_or(rest).trim_end_matches('0') {
        "" => format!("{whole}{zone}"),
        digits => format!("{whole}.{digits}{zone}"),
    }
}

/// Converts PostgreSQL's text of a date or timestamp, such as `0044-03-15 12:00:00+00 BC`.
pub(super) fn from_postgres(text: &str) -> Option<String> {
    if text.ends_with("infinity") {
        return Some(text.to_owned());
    }
    let (year, rest) = text.split_once('-')?;
    let year: i64 = year.parse().ok()?;
    let (year, rest) = rest
        .strip_suffix(" BC")
        .map_or((year, rest), |rest| (1 - year, rest));
    let (rest, zone) = rest.strip_suffix("+00").map_or((rest, ""), |rest| (rest, "Z"));
    Some(format!("{}-{}{zone}", year_text(year), rest.replace(' ', "T")))
}

fn infinity(encodings: &[(i64, &str)], is_encoding: impl Fn(i64) -> bool) -> Option<String> {
    let found = encodings.iter().find(|(number, _)| is_encoding(*number));
    found.map(|(_, word)| (*word).to_owned())
}

fn number(value: &Value) -> Option<i64> {
    match value {
        Value::Instant(millis) => Some(*millis),
        other => other.as_integer(),
    }
}

fn sign(nanos: i128) -> &'static str {
    if nanos < 0 { "-" } else { "" }
}

fn year_text(year: i64) -> String {
    if (0..10_000).contains(&year) {
        format!("{year:04}")
    } else {
        format!("{year:+05}")
    }
}

fn calendar_date(days: i64) -> String {
    let (year, month, day) = civil_from_days(days);
    format!("{}-{month:02}-{day:02}", year_text(year))
}

fn date_time(nanos: i128) -> Option<String> {
    let date = calendar_date(i64::try_from(nanos.div_euclid(NANOS_PER_DAY)).ok()?);
    let (hours, minutes, seconds, fraction) = clock(nanos.rem_euclid(NANOS_PER_DAY));
    Some(format!("{date}T{hours:02}:{minutes:02}:{seconds:02}{fraction}"))
}

/// Returns hours, minutes, seconds, and the fraction with its point.
fn clock(nanos: i128) -> (i128, i128, i128, String) {
    let seconds = nanos / NANOS_PER_SECOND;
    let fraction = match nanos % NANOS_PER_SECOND {
        0 => String::new(),
        fraction => format!(".{fraction:09}").trim_end_matches('0').to_owned(),
    };
    (seconds / 3600, seconds / 60 % 60, seconds % 60, fraction)
}
