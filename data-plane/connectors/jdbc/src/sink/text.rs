//! Formats cells as text that databases can parse for any column type.

use std::fmt::Write as _;

use towpath_connect::Decimal;
use towpath_java_time::moment::{Moment, SECONDS_PER_DAY, Wall};

use super::cell::Cell;

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// Room for a sign, 20 digits and the decimal point.
pub(crate) const SHORT_DECIMAL_BYTES: usize = 22;

/// Formats a decimal without an exponent, because MySQL would parse one with an exponent as a float.
pub(crate) fn decimal(number: &Decimal) -> String {
    const MAX_ZEROS: i32 = 1000;
    if let Some(text) = short_decimal(number, &mut [0; SHORT_DECIMAL_BYTES]) {
        return text.iter().copied().map(char::from).collect();
    }
    let text = number.to_string();
    if !text.contains('E') || !(-MAX_ZEROS..MAX_ZEROS).contains(&number.scale()) {
        return text;
    }
    if number.scale() <= 0 {
        return number.truncated().to_string();
    }
    let digits = number.unscaled().magnitude().to_string();
    let sign = if text.starts_with('-') { "-" } else { "" };
    let scale = usize::try_from(number.scale()).unwrap_or_default();
    format!("{sign}0.{digits:0>scale$}")
}

/// Like [`decimal`] without allocating, for a number of at most 64 bits and 19 decimal places.
pub(crate) fn short_decimal<'b>(
    number: &Decimal,
    buffer: &'b mut [u8; SHORT_DECIMAL_BYTES],
) -> Option<&'b [u8]> {
    let unscaled = i64::try_from(number.unscaled()).ok()?;
    let scale = usize::try_from(number.scale())
        .ok()
        .filter(|scale| *scale <= 19)?;

    let mut rest = unscaled.unsigned_abs();
    let mut start = buffer.len();
    let mut prepend = |byte| {
        start -= 1;
        buffer[start] = byte;
    };

    for place in 0.. {
        if place == scale && scale > 0 {
            prepend(b'.');
        }
        prepend(b'0' + (rest % 10) as u8);
        rest /= 10;
        if rest == 0 && place >= scale {
            break;
        }
    }
    if unscaled < 0 {
        prepend(b'-');
    }
    Some(&buffer[start..])
}

/// Formats a cell as `2024-02-29`, `23:59:58.123` or both. Returns `None` if it is not a date or time.
pub(crate) fn format_time(cell: &Cell) -> Option<String> {
    let mut out = String::new();
    match cell {
        Cell::Date(days) => date(
            &mut out,
            Wall(Moment::new(days.saturating_mul(SECONDS_PER_DAY), 0)),
        ),
        Cell::Time(nanos) => time(&mut out, *nanos),
        Cell::Moment(_, wall) => {
            date(&mut out, *wall);
            out.push(' ');
            let of_day = wall.0.seconds().rem_euclid(SECONDS_PER_DAY);
            time(&mut out, of_day * NANOS_PER_SECOND + i64::from(wall.0.nanos()));
        }
        _ => return None,
    }
    Some(out)
}

fn date(out: &mut String, wall: Wall) {
    let civil = wall.civil();
    // Writing to a `String` cannot fail.
    write!(out, "{:04}-{:02}-{:02}", civil.year, civil.month, civil.day).ok();
}

/// Appends a time of day with up to microsecond precision, the most that the databases store.
fn time(out: &mut String, nanos: i64) {
    let seconds = nanos / NANOS_PER_SECOND;
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    write!(out, "{hours:02}:{minutes:02}:{:02}", seconds % 60).ok();
    match nanos % NANOS_PER_SECOND / 1000 {
        0 => {}
        micros if micros % 1000 == 0 => {
            write!(out, ".{:03}", micros / 1000).ok();
        }
        micros => {
            write!(out, ".{micros:06}").ok();
        }
    }
}

/// Formats a date or timestamp as PostgreSQL does in UTC. Infinity is text already.
pub(crate) fn postgres_text(cell: Cell, has_zone: bool) -> Cell {
    let wall = match cell {
        Cell::Date(days) => Wall(Moment::new(days * SECONDS_PER_DAY, 0)),
        Cell::Moment(moment, _) if has_zone => Wall(moment),
        Cell::Moment(_, wall) => wall,
        _ => return cell,
    };
    let at = wall.civil();
    let (year, era) = if at.year > 0 {
        (at.year, "")
    } else {
        (1 - at.year, " BC")
    };
    let mut time = String::new();
    if matches!(cell, Cell::Moment(..)) {
        let fraction = format!(".{:06}", at.nanos / 1000);
        let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
        time = format!(" {:02}:{:02}:{:02}{fraction}", at.hour, at.minute, at.second);
    }
    let zone = if has_zone { "+00" } else { "" };
    Cell::Text(format!("{year:04}-{:02}-{:02}{time}{zone}{era}", at.month, at.day).into())
}

/// Milliseconds since 1970, as Java's driver for SQLite stores dates and times.
pub(crate) fn epoch_millis(cell: &Cell) -> Option<i64> {
    match cell {
        Cell::Date(days) => days.checked_mul(SECONDS_PER_DAY * 1000),
        Cell::Time(nanos) => Some(nanos / 1_000_000),
        Cell::Moment(moment, _) => Some(moment.millis()),
        _ => None,
    }
}

/// Formats a cell as PostgreSQL input text. Returns `None` for null.
pub(crate) fn format_cell(cell: &Cell) -> Option<String> {
    Some(match cell {
        Cell::Null => return None,
        Cell::Boolean(value) => value.to_string(),
        Cell::Integer(number) => number.to_string(),
        Cell::Float32(number) => number.to_string(),
        Cell::Float64(number) => number.to_string(),
        Cell::Decimal(number) => decimal(number),
        Cell::Text(text) => text.to_string(),
        Cell::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)),
        Cell::Date(_) | Cell::Time(_) | Cell::Moment(..) => return format_time(cell),
        Cell::Array(cells) => array(cells),
    })
}

fn array(cells: &[Cell]) -> String {
    let elements = cells.iter().map(|cell| match cell {
        Cell::Array(inner) => array(inner),
        other => element(other),
    });
    format!("{{{}}}", elements.collect::<Vec<_>>().join(","))
}

/// Formats a cell as an element of a PostgreSQL array or `hstore`.
pub(crate) fn element(cell: &Cell) -> String {
    match format_cell(cell) {
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => "NULL".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_have_no_exponent() {
        for (text, expected) in [
            ("1E+3", "1000"),
            ("-1.5", "-1.5"),
            ("1E-8", "0.00000001"),
            ("-12E-9", "-0.000000012"),
            ("0E-8", "0.00000000"),
            ("0", "0"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("-9223372036854775808E-19", "-0.9223372036854775808"),
            ("9223372036854775808E-2", "92233720368547758.08"),
            ("1E-20", "0.00000000000000000001"),
        ] {
            assert_eq!(decimal(&text.parse().unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn temporal_values_are_formatted_with_up_to_microsecond_precision() {
        let moment = Moment::new(1_709_251_198, 123_456_789);
        for (cell, expected) in [
            (Cell::Date(-1), "1969-12-31"),
            (Cell::Time(86_399_500_000_000), "23:59:59.500"),
            (Cell::Moment(moment, Wall(moment)), "2024-02-29 23:59:58.123456"),
        ] {
            assert_eq!(format_time(&cell).unwrap(), expected);
        }
    }

    #[test]
    fn array_literal_escapes_special_characters_and_keeps_nulls() {
        let cells = vec![Cell::Text("a\"b\\,".into()), Cell::Null, Cell::Integer(1)];
        assert_eq!(
            format_cell(&Cell::Array(cells)).unwrap(),
            r#"{"a\"b\\,",NULL,"1"}"#
        );
    }
}
