//! Parses integers, floats, `numeric` and `money`.

use std::iter::repeat_n;
use std::str::FromStr;

use bytes::Bytes;
use towpath_cdc::modes::DecimalMode;
use towpath_connect::data::java_text;
use towpath_connect::{Decimal, SchemaRef, Value};

use super::{Parsed, owned_string, record, split_once, string};
use crate::ValueError;

/// Every number with this many digits fits in an `i64`.
const I64_DIGITS: usize = 18;

#[inline]
pub(super) fn integer(text: &[u8]) -> Parsed<i64> {
    let (is_negative, digits) = split_sign(text);
    if digits.is_empty() || digits.len() > I64_DIGITS + 1 {
        return Err(ValueError::Malformed);
    }
    let mut magnitude = 0_u64;
    for digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return Err(ValueError::Malformed);
        }
        magnitude = magnitude * 10 + u64::from(digit);
    }
    let number = if is_negative {
        0_i64.checked_sub_unsigned(magnitude)
    } else {
        i64::try_from(magnitude).ok()
    };
    number.ok_or(ValueError::OutOfRange)
}

#[inline]
pub(super) fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

pub(super) fn float<T: FromStr>(text: &[u8]) -> Parsed<T> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or(ValueError::Malformed)
}

/// A number in plain notation.
#[derive(Clone, Copy)]
struct Digits<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
}

impl<'a> Digits<'a> {
    fn parse(text: &'a [u8]) -> Parsed<Self> {
        let (is_negative, digits) = split_sign(text);
        let (whole, fraction) = split_once(digits, b'.').unwrap_or((digits, b""));
        let is_digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
        if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) {
            return Err(ValueError::Malformed);
        }
        Ok(Self {
            is_negative,
            whole,
            fraction,
        })
    }

    /// Removes zeros from the end of the fraction while it has more than `scale` digits.
    fn trimmed(mut self, scale: usize) -> Self {
        while let ([start @ .., b'0'], true) = (self.fraction, self.fraction.len() > scale) {
            self.fraction = start;
        }
        self
    }

    /// The number with `scale` digits after the point, which must be at least the length of the fraction.
    fn to_text(self, scale: usize) -> Vec<u8> {
        let mut text = Vec::with_capacity(self.whole.len() + scale + 2);
        text.extend(self.is_negative.then_some(b'-'));
        text.extend_from_slice(self.whole);
        text.extend((scale > 0).then_some(b'.'));
        text.extend_from_slice(self.fraction);
        text.extend(repeat_n(b'0', scale - self.fraction.len()));
        text
    }

    /// Like `to_text`, but as a Decimal.
    fn to_decimal(self, scale: usize) -> Parsed<Decimal> {
        if self.whole.len() + scale > I64_DIGITS {
            return float(&self.to_text(scale));
        }
        let append = |number: i64, digit: &u8| number * 10 + i64::from(digit - b'0');
        let mut unscaled = self
            .fraction
            .iter()
            .fold(self.whole.iter().fold(0, append), append);
        for _ in self.fraction.len()..scale {
            unscaled *= 10;
        }
        let scale = i32::try_from(scale).map_err(|_| ValueError::OutOfRange)?;
        Ok(Decimal::new(
            if self.is_negative { -unscaled } else { unscaled },
            scale,
        ))
    }
}

pub(super) fn numeric(
    mode: DecimalMode,
    scale: Option<u16>,
    schema: &SchemaRef,
    text: &[u8],
    buffer: &Bytes,
) -> Parsed {
    let digits = match Digits::parse(text) {
        Ok(digits) => digits,
        Err(error) => return not_finite(mode, text).unwrap_or(Err(error)),
    };
    let written = digits.fraction.len();
    let scale = scale.map(usize::from);
    let digits = digits.trimmed(scale.unwrap_or(0));
    match (mode, scale) {
        // Only a default can have more digits than its column.
        (_, Some(scale)) if digits.fraction.len() > scale => Err(ValueError::OutOfRange),
        (DecimalMode::Double, _) => float(text).map(Value::Float64),
        (DecimalMode::String, Some(scale)) if scale != written => owned_string(digits.to_text(scale)),
        (DecimalMode::String, _) => string(text, buffer),
        (DecimalMode::Precise, Some(scale)) => digits.to_decimal(scale).map(Value::Decimal),
        (DecimalMode::Precise, None) => {
            let number = digits.to_decimal(digits.fraction.len())?;
            let unscaled = Bytes::copy_from_slice(&number.unscaled_bytes());
            record(schema, vec![Value::Int32(number.scale()), Value::Bytes(unscaled)])
        }
    }
}

fn not_finite(mode: DecimalMode, text: &[u8]) -> Option<Parsed> {
    let (number, name) = match text {
        b"NaN" => (f64::NAN, "NAN"),
        b"Infinity" => (f64::INFINITY, "POSITIVE_INFINITY"),
        b"-Infinity" => (f64::NEG_INFINITY, "NEGATIVE_INFINITY"),
        _ => return None,
    };
    Some(match mode {
        DecimalMode::Precise => Err(ValueError::NotFinite),
        DecimalMode::Double => Ok(Value::Float64(number)),
        DecimalMode::String => Ok(name.into()),
    })
}

pub(super) fn money(mode: DecimalMode, scale: i16, text: &[u8]) -> Parsed {
    let plain = plain_money(text).ok_or(ValueError::Malformed)?;
    let digits = Digits::parse(&plain)?;
    match (mode, usize::try_from(scale)) {
        (DecimalMode::Double, _) => float(&plain).map(Value::Float64),
        (DecimalMode::String, _) => owned_string(plain),
        (DecimalMode::Precise, Ok(scale)) if scale >= digits.fraction.len() => {
            digits.to_decimal(scale).map(Value::Decimal)
        }
        (DecimalMode::Precise, _) => {
            let exact = digits.to_decimal(digits.fraction.len())?;
            let unscaled = i128::from(i64::try_from(exact.unscaled()).map_err(|_| ValueError::OutOfRange)?);
            // Round half away from zero. Every amount is less than half of 10^20.
            let divisor = 10_i128.pow(exact.scale().abs_diff(scale.into()).min(20));
            let rounded = (unscaled + unscaled.signum() * (divisor / 2)) / divisor;
            Ok(Value::Decimal(Decimal::new(rounded, scale.into())))
        }
    }
}

pub(super) fn money_as_double_text(text: &[u8]) -> Parsed {
    let plain = plain_money(text).ok_or(ValueError::Malformed)?;
    Ok(Value::string(java_text::float64(float(&plain)?)))
}

/// Rewrites an amount in the format of any `lc_monetary`, such as `-$1,234.50` or `1.234,50 €`, in plain notation.
fn plain_money(text: &[u8]) -> Option<Vec<u8>> {
    let first = text.iter().position(u8::is_ascii_digit)?;
    let last = text.iter().rposition(u8::is_ascii_digit)?;
    let amount = &text[first..=last];
    let point = amount
        .iter()
        .rposition(|byte| !byte.is_ascii_digit())
        .filter(|&at| {
            let (before, separator, after) = (&amount[..at], amount[at], amount.len() - at - 1);
            // A separator before exactly three digits is ambiguous. It groups digits unless it can only be a point.
            match separator {
                b'.' => !before.contains(&b'.'),
                b',' => after != 3 || before.contains(&b'.'),
                _ => after != 3,
            }
        });
    let mut plain = Vec::with_capacity(amount.len() + 1);
    plain.extend(
        text.iter()
            .any(|byte| matches!(byte, b'-' | b'('))
            .then_some(b'-'),
    );
    for (at, &byte) in amount.iter().enumerate() {
        if byte.is_ascii_digit() {
            plain.push(byte);
        } else if Some(at) == point {
            plain.push(b'.');
        }
    }
    Some(plain)
}
