//! Compares numbers and times as the sources print them, and reads the constants that they are compared with.

use std::cmp::Ordering;

use chrono::{Datelike as _, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike as _};

/// MySQL reads a constant exactly only within 65 digits, of which at most 30 follow the point.
const MAX_WHOLE_DIGITS: usize = 35;
const MAX_FRACTION_DIGITS: usize = 30;
/// The length of `YYYY-MM-DD`.
const DATE_BYTES: usize = 10;
const NANOS_PER_MICRO: u32 = 1000;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// A finite number, without leading or trailing zeros.
struct Decimal<'a> {
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
}

impl<'a> Decimal<'a> {
    fn new(text: &'a str) -> Self {
        let digits = text.trim_start_matches('-');
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let whole = whole.trim_start_matches('0');
        let fraction = fraction.trim_end_matches('0');
        Self {
            is_negative: text.starts_with('-') && !(whole.is_empty() && fraction.is_empty()),
            whole,
            fraction,
        }
    }

    fn magnitude(&self) -> (usize, &str, &str) {
        (self.whole.len(), self.whole, self.fraction)
    }
}

/// Compares a printed number with a constant. PostgreSQL sorts `NaN` above all other numbers.
pub(super) fn compare_numbers(value: &str, constant: &str) -> Ordering {
    match value {
        "NaN" | "Infinity" => return Ordering::Greater,
        "-Infinity" => return Ordering::Less,
        _ => {}
    }

    let [value, constant] = [value, constant].map(Decimal::new);
    match (value.is_negative, constant.is_negative) {
        (false, false) => value.magnitude().cmp(&constant.magnitude()),
        (true, true) => constant.magnitude().cmp(&value.magnitude()),
        (false, true) => Ordering::Greater,
        (true, false) => Ordering::Less,
    }
}

/// Compares a printed date or timestamp with a constant of its type. Both are in UTC if they have a zone. The fields
/// are compared one by one, because MySQL stores dates that no calendar has, such as `2026-00-00`.
pub(super) fn compare_times(value: &str, constant: &str) -> Ordering {
    if value == "infinity" {
        return Ordering::Greater;
    }
    if value == "-infinity" || value.ends_with(" BC") {
        return Ordering::Less;
    }

    // A longer text has a longer year, because all other fields have a fixed width.
    let [value, constant] = [value, constant].map(|text| {
        let text = text.strip_suffix("+00").unwrap_or(text);
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        (seconds.len(), seconds, fraction.trim_end_matches('0'))
    });
    value.cmp(&constant)
}

/// Returns the shortest spelling of a number, or `None` if it has too many digits.
pub(super) fn decimal(text: &str) -> Option<String> {
    let Decimal {
        is_negative,
        whole,
        fraction,
    } = Decimal::new(text);
    let sign = if is_negative { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };

    let fits = whole.len() <= MAX_WHOLE_DIGITS && fraction.len() <= MAX_FRACTION_DIGITS;
    fits.then(|| format!("{sign}{whole:0>1}{point}{fraction}"))
}

pub(super) fn date(text: &str) -> Option<String> {
    parse_date(text).map(|date| date.to_string())
}

/// Reads a date with an optional time, and without a zone.
pub(super) fn timestamp(text: &str) -> Option<String> {
    print(parse_timestamp(text)?)
}

/// Reads a timestamp that ends in `Z` or an offset, and converts it to UTC.
pub(super) fn instant(text: &str) -> Option<String> {
    let start = text.rfind(['Z', '+', '-']).filter(|start| *start > DATE_BYTES)?;
    let (local, zone) = text.split_at_checked(start)?;
    let offset: FixedOffset = match zone.len() {
        1 if zone == "Z" => FixedOffset::east_opt(0)?,
        3 => format!("{zone}:00").parse().ok()?,
        5 | 6 => zone.parse().ok()?,
        _ => return None,
    };

    let utc = parse_timestamp(local.trim_end())?.checked_sub_offset(offset)?;
    Some(print(utc)? + "+00")
}

/// Accepts only `YYYY-MM-DD`, because the sources disagree about other spellings.
fn parse_date(text: &str) -> Option<NaiveDate> {
    let date: NaiveDate = text.parse().ok()?;
    (text.len() == DATE_BYTES && date.year() > 0 && date.to_string() == text).then_some(date)
}

fn parse_timestamp(text: &str) -> Option<NaiveDateTime> {
    let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
    let time: NaiveTime = time.parse().ok()?;
    let is_storable =
        time.nanosecond() < NANOS_PER_SECOND && time.nanosecond().is_multiple_of(NANOS_PER_MICRO);
    is_storable.then_some(parse_date(date)?.and_time(time))
}

fn print(time: NaiveDateTime) -> Option<String> {
    (1..=9999).contains(&time.year()).then(|| time.to_string())
}
