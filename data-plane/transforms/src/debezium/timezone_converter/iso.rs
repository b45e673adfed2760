//! Parses and formats ISO 8601 times and timestamps that have an offset, in the format of `java.time`.

use std::fmt::{self, Write};

use towpath_java_time::moment::{Civil, Moment, SECONDS_PER_DAY, Wall, days_from_civil};
use towpath_java_time::zone::parse_offset;

/// The largest UTC offset that Java accepts, in seconds.
pub(super) const MAX_OFFSET: i32 = 18 * 3600;
/// The most digits in a year or a fraction of a second.
const MAX_DIGITS: usize = 9;
/// The length of a timestamp with nanoseconds, so that formatting allocates once.
const CAPACITY: usize = "2000-01-01T00:00:00.000000000+00:00".len();

/// Parses `2024-02-29T23:59:58.5+01:00` into its local time and its offset in seconds.
pub(super) fn parse_timestamp(text: &str) -> Option<(Wall, i64)> {
    let (date, time) = text.split_once(['T', 't'])?;
    let mut parts = date.rsplitn(3, '-');
    let day = two_digits(parts.next()?, 31)?;
    let month = two_digits(parts.next()?, 12)?;
    let year = parts.next()?;
    if !(4..=MAX_DIGITS).contains(&year.trim_start_matches(['+', '-']).len()) || month == 0 {
        return None;
    }

    let midnight = days_from_civil(year.parse().ok()?, month, day) * SECONDS_PER_DAY;
    // Reject a day that the month does not have, which shows as a rollover into another month.
    if Wall(Moment::new(midnight, 0)).civil().day != day {
        return None;
    }

    let (time, offset) = parse_time(time)?;
    let local = Moment::new(midnight + time.0.seconds(), time.0.nanos().into());
    Some((Wall(local), offset))
}

/// Parses `23:59:58.5+01:00` into a local time on 1970-01-01 and its offset in seconds. Accepts PostgreSQL's `24:00:00`.
pub(super) fn parse_time(text: &str) -> Option<(Wall, i64)> {
    let (time, offset) = text.split_at_checked(text.find(['+', '-', 'Z', 'z'])?)?;
    let offset = match offset {
        "Z" | "z" => 0,
        _ => parse_offset(offset).filter(|seconds| seconds.abs() <= MAX_OFFSET)?,
    };

    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let mut parts = time.splitn(3, ':');
    let hour = two_digits(parts.next()?, 24)?;
    let minute = two_digits(parts.next()?, 59)?;
    let second = parts.next().map_or(Some(0), |second| two_digits(second, 59))?;
    if fraction.len() > MAX_DIGITS || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(MAX_DIGITS);
    let nanos = digits.fold(0, |nanos, digit| nanos * 10 + i64::from(digit - b'0'));
    let time = Moment::new((hour * 3600 + minute * 60 + second).into(), nanos);
    (time <= Moment::new(SECONDS_PER_DAY, 0)).then_some((Wall(time), offset.into()))
}

fn two_digits(text: &str, max: u32) -> Option<u32> {
    let &[tens @ b'0'..=b'9', ones @ b'0'..=b'9'] = text.as_bytes() else {
        return None;
    };
    Some(u32::from(tens - b'0') * 10 + u32::from(ones - b'0')).filter(|number| *number <= max)
}

pub(super) fn format_timestamp(time: Wall, offset: i64) -> String {
    let civil = time.civil();
    let sign = match civil.year {
        ..0 => "-",
        0..10_000 => "",
        10_000.. => "+",
    };
    let mut out = String::with_capacity(CAPACITY);
    write!(
        out,
        "{sign}{:04}-{:02}-{:02}T",
        civil.year.abs(),
        civil.month,
        civil.day
    )
    .and_then(|()| write_time(&mut out, &civil, offset))
    .expect("writing to a string succeeds");
    out
}

pub(super) fn format_time(time: Wall, offset: i64) -> String {
    let mut out = String::with_capacity(CAPACITY);
    write_time(&mut out, &time.civil(), offset).expect("writing to a string succeeds");
    out
}

fn write_time(out: &mut String, time: &Civil, offset: i64) -> fmt::Result {
    write!(out, "{:02}:{:02}:{:02}", time.hour, time.minute, time.second)?;
    if time.nanos != 0 {
        write!(out, ".{:09}", time.nanos)?;
        out.truncate(out.trim_end_matches('0').len());
    }

    if offset == 0 {
        return out.write_char('Z');
    }
    let sign = if offset < 0 { '-' } else { '+' };
    let seconds = offset.abs();
    write!(out, "{sign}{:02}:{:02}", seconds / 3600, seconds / 60 % 60)?;
    if seconds % 60 != 0 {
        write!(out, ":{:02}", seconds % 60)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_timestamps_are_rejected() {
        for text in [
            "2023-02-29T00:00:00Z",
            "2024-00-01T00:00:00Z",
            "2024-01-00T00:00:00Z",
            "2024-01-01T24:00:01Z",
            "2024-01-01T00:00:00",
            "2024-01-01 00:00:00Z",
            "2024-01-01T00:00:00.1234567890Z",
            "2024-01-01T00:00:00+19:00",
            "24-01-01T00:00:00Z",
        ] {
            assert_eq!(parse_timestamp(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatted_timestamps_parse_to_the_same_value(
            seconds in -400_000_000_000_i64..400_000_000_000,
            nanos in prop_oneof![Just(0), Just(120_000_000), 0_i64..1_000_000_000],
            offset in prop_oneof![Just(0), Just(3600), -64_800_i64..=64_800],
        ) {
            let time = Wall(Moment::new(seconds, nanos));
            prop_assert_eq!(parse_timestamp(&format_timestamp(time, offset)), Some((time, offset)));
        }

        #[test]
        fn parsed_timestamps_can_be_formatted(
            text in "[-+]?[0-9]{3,10}-[01][0-9]-[0-3][0-9é]T[0-2][0-9]:[0-6][0-9](:[0-6]0)?(\\.[0-9é]{0,10})?(Z|[-+][0-9:]{1,6})",
        ) {
            if let Some((time, offset)) = parse_timestamp(&text) {
                prop_assert_eq!(parse_timestamp(&format_timestamp(time, offset)), Some((time, offset)));
            }
        }
    }
}
