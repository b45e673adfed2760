//! Parses integers, floats, `numeric` and `money`.

use std::str::FromStr;

use bytes::Bytes;
use towpath_cdc::modes::DecimalMode;
use towpath_cdc::text::{Digits, I64_DIGITS, split_sign};
use towpath_connect::data::java_text;
use towpath_connect::{Decimal, SchemaRef, Value};

use super::{Parsed, owned_string, record, string};
use crate::ValueError;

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

pub(super) fn float<T: FromStr>(text: &[u8]) -> Parsed<T> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or(ValueError::Malformed)
}

#[inline]
fn decimal(digits: Digits<'_>, scale: usize) -> Parsed<Decimal> {
    digits.to_decimal(scale).ok_or(ValueError::OutOfRange)
}

pub(super) fn numeric(
    mode: DecimalMode,
    scale: Option<u16>,
    schema: &SchemaRef,
    text: &[u8],
    buffer: &Bytes,
) -> Parsed {
    let Some(digits) = Digits::parse(text) else {
        return not_finite(mode, text).unwrap_or(Err(ValueError::Malformed));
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
        (DecimalMode::Precise, Some(scale)) => decimal(digits, scale).map(Value::Decimal),
        (DecimalMode::Precise, None) => {
            let number = decimal(digits, digits.fraction.len())?;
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
    let digits = Digits::parse(&plain).ok_or(ValueError::Malformed)?;
    match (mode, usize::try_from(scale)) {
        (DecimalMode::Double, _) => float(&plain).map(Value::Float64),
        (DecimalMode::String, _) => owned_string(plain),
        (DecimalMode::Precise, Ok(scale)) if scale >= digits.fraction.len() => {
            decimal(digits, scale).map(Value::Decimal)
        }
        (DecimalMode::Precise, _) => {
            let exact = decimal(digits, digits.fraction.len())?;
            let unscaled = i128::from(i64::try_from(exact.unscaled()).map_err(|_| ValueError::OutOfRange)?);
            // Round half away from zero. Every amount is less than half of 10^20.
            let divisor = 10_i128.pow(exact.scale().abs_diff(scale.into()).min(20));
            let rounded = (unscaled + unscaled.signum() * (divisor / 2)) / divisor;
            Ok(Value::Decimal(Decimal::new(rounded, scale.into())))
        }
    }
}

/// The number of digits after the point of an amount, or `None` if it is malformed.
pub(crate) fn money_scale(text: &[u8]) -> Option<i32> {
    i32::try_from(Digits::parse(&plain_money(text)?)?.fraction.len()).ok()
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
            let before = &amount[..at];
            let separator = amount[at];
            let after = amount.len() - at - 1;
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
