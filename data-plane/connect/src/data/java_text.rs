//! Formats values like Java's `toString`. StringConverter and the file sink write this text.

use std::fmt::{self, Write};

use crate::data::{Struct, Value};

/// The range in which Java writes numbers without an exponent. `ryu` also omits the exponent in this range.
const PLAIN_FROM: f64 = 1e-3;
const PLAIN_BELOW: f64 = 1e7;

/// Appends the text of Java's `value.toString()`. Java prints a `byte[]` as its object identity, which is not stable.
/// This function prints `[B@` and the length instead, so that equal records produce equal text.
pub fn append(out: &mut String, value: &Value) {
    let written = match value {
        Value::Null => write!(out, "null"),
        Value::Int8(n) => out.write_str(itoa::Buffer::new().format(*n)),
        Value::Int16(n) => out.write_str(itoa::Buffer::new().format(*n)),
        Value::Int32(n) => out.write_str(itoa::Buffer::new().format(*n)),
        Value::Int64(n) => out.write_str(itoa::Buffer::new().format(*n)),
        Value::Float32(n) => append_float32(out, *n),
        Value::Float64(n) => append_float64(out, *n),
        Value::Boolean(b) => out.write_str(if *b { "true" } else { "false" }),
        Value::String(text) => out.write_str(text),
        Value::Bytes(bytes) => write!(out, "[B@{:x}", bytes.len()),
        Value::Decimal(number) => write!(out, "{number}"),
        Value::Instant(millis) => write!(out, "{}", date(*millis)),
        Value::Array(elements) => {
            append_list(out, elements);
            Ok(())
        }
        Value::Map(map) => {
            append_entries(out, "{", map.iter());
            Ok(())
        }
        Value::Struct(inner) => {
            append_struct(out, inner);
            Ok(())
        }
    };
    debug_assert!(written.is_ok(), "writing to a string cannot go wrong");
}

/// Like [`append`], but returns a new string.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    append(&mut out, value);
    out
}

/// Like [`append`], but handles the most common values without a recursive call.
#[inline(always)]
fn append_member(out: &mut String, value: &Value) {
    match value {
        Value::String(text) => out.push_str(text),
        Value::Int64(n) => append_integer(out, *n),
        Value::Int32(n) => append_integer(out, i64::from(*n)),
        Value::Boolean(true) => out.push_str("true"),
        Value::Boolean(false) => out.push_str("false"),
        other => append(out, other),
    }
}

fn append_integer(out: &mut String, number: i64) {
    out.push_str(itoa::Buffer::new().format(number));
}

fn append_list(out: &mut String, elements: &[Value]) {
    out.push('[');
    for (index, element) in elements.iter().enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        append_member(out, element);
    }
    out.push(']');
}

fn append_entries<'a>(out: &mut String, open: &str, entries: impl Iterator<Item = (&'a Value, &'a Value)>) {
    out.push_str(open);
    for (index, (key, value)) in entries.enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        append_member(out, key);
        out.push('=');
        append_member(out, value);
    }
    out.push('}');
}

fn append_struct(out: &mut String, value: &Struct) {
    out.push_str("Struct{");
    let mut first = true;
    for (field, stored) in value.schema().fields().iter().zip(value.values()) {
        if stored.is_null() {
            continue;
        }
        if !first {
            out.push(',');
        }
        first = false;
        out.push_str(&field.name);
        out.push('=');
        append_member(out, stored);
    }
    out.push('}');
}

/// Formats like Java's `Double.toString`: the shortest digits that round-trip, in scientific notation (`1.0E10`)
/// outside `[1e-3, 1e7)`.
pub fn float64(value: f64) -> String {
    let mut out = String::new();
    let written = append_float64(&mut out, value);
    debug_assert!(written.is_ok(), "writing to a string cannot go wrong");
    out
}

/// Formats like Java's `Float.toString`.
pub fn float32(value: f32) -> String {
    let mut out = String::new();
    let written = append_float32(&mut out, value);
    debug_assert!(written.is_ok(), "writing to a string cannot go wrong");
    out
}

/// Appends the text of [`float64`] to `out`.
///
/// # Errors
/// If writing to `out` fails.
pub fn append_float64(out: &mut impl Write, value: f64) -> fmt::Result {
    if !value.is_finite() {
        return out.write_str(non_finite(value.is_nan(), value > 0.0));
    }
    if (PLAIN_FROM..PLAIN_BELOW).contains(&value.abs()) {
        return match FewDecimals::from_f64(value) {
            Some(number) => number.append(out),
            None => out.write_str(ryu::Buffer::new().format_finite(value)),
        };
    }
    let mut digits = Scientific::default();
    write!(digits, "{value:e}")?;
    if digits.has_one_digit() {
        // Java writes at least two significant digits and picks the closest such form, whose second digit may not be 0.
        // So format the number again instead of appending a zero.
        digits = Scientific::default();
        write!(digits, "{value:.1e}")?;
    }
    digits.append(out)
}

/// Appends the text of [`float32`] to `out`.
///
/// # Errors
/// If writing to `out` fails.
pub fn append_float32(out: &mut impl Write, value: f32) -> fmt::Result {
    if !value.is_finite() {
        return out.write_str(non_finite(value.is_nan(), value > 0.0));
    }
    if (PLAIN_FROM..PLAIN_BELOW).contains(&f64::from(value).abs()) {
        return out.write_str(ryu::Buffer::new().format_finite(value));
    }
    let mut digits = Scientific::default();
    write!(digits, "{value:e}")?;
    if digits.has_one_digit() {
        digits = Scientific::default();
        write!(digits, "{value:.1e}")?;
    }
    digits.append(out)
}

/// Parses like Java's `Double.parseDouble`, for example `1.5`, ` 1e3d`, `NaN` or `-Infinity`. Hexadecimal notation is
/// not supported.
pub fn parse_float64(text: &str) -> Option<f64> {
    parse_float(text)
}

/// Parses like Java's `Float.parseFloat`. See [`parse_float64`].
pub fn parse_float32(text: &str) -> Option<f32> {
    parse_float(text)
}

fn parse_float<F: std::str::FromStr>(text: &str) -> Option<F> {
    let text = text.trim_matches(|c| c <= ' ');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_number = |byte: u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
    number.parse().ok().filter(|_| number.bytes().all(is_number))
}

fn non_finite(nan: bool, positive: bool) -> &'static str {
    match (nan, positive) {
        (true, _) => "NaN",
        (false, true) => "Infinity",
        (false, false) => "-Infinity",
    }
}

/// A fast path for formatting a number between [`PLAIN_FROM`] and [`PLAIN_BELOW`] that has at most four decimal places,
/// such as a price.
struct FewDecimals {
    negative: bool,
    /// The number times [`FewDecimals::SCALE`].
    scaled: u64,
}

impl FewDecimals {
    const SCALE: u64 = 10_000;

    fn from_f64(value: f64) -> Option<Self> {
        const SCALE: f64 = 10_000.0;
        // 2^52. Adding it rounds to an integer, which can then be read from the low 52 bits.
        const WHOLE: f64 = 4_503_599_627_370_496.0;
        let shifted = value.abs() * SCALE + WHOLE;
        // Check that the digits parse back to `value`: both operands are exact, so the quotient is the parsed double.
        // No shorter form exists, because decimals with fewer than 16 digits all parse to distinct doubles.
        ((shifted - WHOLE) / SCALE == value.abs()).then(|| Self {
            negative: value < 0.0,
            scaled: shifted.to_bits() & ((1 << 52) - 1),
        })
    }

    fn append(&self, out: &mut impl Write) -> fmt::Result {
        if self.negative {
            out.write_char('-')?;
        }
        out.write_str(itoa::Buffer::new().format(self.scaled / Self::SCALE))?;
        out.write_char('.')?;
        // Write at least one decimal place, and no trailing zeros.
        let mut rest = self.scaled % Self::SCALE;
        loop {
            rest *= 10;
            let digit = (rest / Self::SCALE).to_le_bytes()[0] & 0xf;
            out.write_char(char::from(b'0' + digit))?;
            rest %= Self::SCALE;
            if rest == 0 {
                return Ok(());
            }
        }
    }
}

/// A stack buffer for a number in Rust's scientific notation, such as `-1.2345e10`.
#[derive(Default)]
struct Scientific {
    /// 24 bytes hold 17 digits, a decimal point, two signs, `e` and a three-digit exponent.
    bytes: [u8; 24],
    length: usize,
}

impl Write for Scientific {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.length + text.len();
        let room = self.bytes.get_mut(self.length..end).ok_or(fmt::Error)?;
        room.copy_from_slice(text.as_bytes());
        self.length = end;
        Ok(())
    }
}

impl Scientific {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }

    fn has_one_digit(&self) -> bool {
        !self.text().contains('.')
    }

    /// Writes the number in Java's notation.
    fn append(&self, out: &mut impl Write) -> fmt::Result {
        let (mantissa, exponent) = self.text().split_once('e').unwrap_or((self.text(), "0"));
        let exponent: i32 = exponent.parse().unwrap_or_default();
        let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
        let (first, rest) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        if unsigned.len() < mantissa.len() {
            out.write_char('-')?;
        }
        if !(-3..7).contains(&exponent) {
            return write!(out, "{first}.{rest}E{exponent}");
        }
        // A fraction of `0` was only added for scientific notation, so drop it before moving the decimal point.
        let rest = if rest == "0" { "" } else { rest };
        let Ok(moved) = usize::try_from(exponent) else {
            let zeros = usize::try_from(-exponent - 1).unwrap_or_default();
            return write!(out, "0.{:0<zeros$}{first}{rest}", "");
        };
        match rest.split_at_checked(moved) {
            Some((whole, "")) => write!(out, "{first}{whole}.0"),
            Some((whole, fraction)) => write!(out, "{first}{whole}.{fraction}"),
            None => write!(out, "{first}{rest:0<moved$}.0"),
        }
    }
}

/// Formats like Java's `Date.toString` in UTC: `Thu Jan 01 00:00:00 UTC 1970`.
fn date(millis: i64) -> String {
    const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];

    let seconds = millis.div_euclid(1000);
    let days = seconds.div_euclid(86_400);
    let of_day = seconds.rem_euclid(86_400);
    let (year, month, day) = civil_from_days(days);
    let weekday = DAYS[usize::try_from(days.rem_euclid(7)).unwrap_or_default()];
    let month = MONTHS[usize::try_from(month - 1).unwrap_or_default()];
    let hour = of_day / 3600;
    let minute = of_day / 60 % 60;
    let second = of_day % 60;

    format!("{weekday} {month} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}")
}

/// Converts days since 1970-01-01 to year, month and day in the proleptic Gregorian calendar.
pub fn civil_from_days(days: i64) -> (i64, i64, i64) {
    // Count from 0000-03-01, so that the leap day is the last day of a year.
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests;
