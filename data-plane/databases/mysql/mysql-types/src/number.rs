//! Converts integers, floats and decimals.

use std::iter::{once, repeat_n};
use std::mem;

use bytes::Bytes;
use num_traits::AsPrimitive;
use towpath_cdc::modes::DecimalMode;
use towpath_cdc::text::{Digits, split_sign};
use towpath_connect::{Decimal, Value};

use crate::mapping::{DecimalFormat, Target};
use crate::{Parsed, ValueError, string};

/// A stored decimal consists of groups of nine digits, with a shorter group at each end.
const GROUP_DIGITS: u8 = 9;
/// The size in bytes of a group, and the limit of its value, by its number of digits.
const GROUPS: [(usize, u32); 10] = [
    (0, 1),
    (1, 10),
    (1, 100),
    (2, 1_000),
    (2, 10_000),
    (3, 100_000),
    (3, 1_000_000),
    (4, 10_000_000),
    (4, 100_000_000),
    (4, 1_000_000_000),
];
/// Every number with this many digits fits in an `i128`.
const I128_DIGITS: u8 = 38;
/// Every integer with this many digits can be represented exactly as an `f64`.
const F64_DIGITS: u8 = 15;

/// Reads one to eight bytes as a little-endian number.
#[inline]
pub(crate) fn little_endian(bytes: &[u8]) -> Parsed<u64> {
    Ok(match *bytes {
        [a] => a.into(),
        [a, b, c, d] => u32::from_le_bytes([a, b, c, d]).into(),
        [a, b, c, d, e, f, g, h] => u64::from_le_bytes([a, b, c, d, e, f, g, h]),
        _ if (2..8).contains(&bytes.len()) => bytes
            .iter()
            .rfold(0, |number, &byte| number << 8 | u64::from(byte)),
        _ => return Err(ValueError::Malformed),
    })
}

/// Reads up to eight bytes as a big-endian number.
#[inline]
pub(crate) fn big_endian(bytes: &[u8]) -> i64 {
    bytes
        .iter()
        .fold(0, |number, &byte| number << 8 | i64::from(byte))
}

/// Reads an integer from the binlog. `BIGINT UNSIGNED` values above `i64::MAX` wrap to negative numbers.
#[inline]
pub(crate) fn logged_integer(bytes: &[u8], is_unsigned: bool) -> Parsed<i64> {
    let number = little_endian(bytes)?.cast_signed();
    let spare_bits = 64 - 8 * bytes.len();
    Ok(if is_unsigned {
        number
    } else {
        number << spare_bits >> spare_bits
    })
}

/// Like `logged_integer`, but parses text. The text has leading zeros if the column is `ZEROFILL`.
#[inline]
pub(crate) fn parse_integer(text: &[u8]) -> Parsed<i64> {
    let (is_negative, digits) = split_sign(text);
    let append = |number: u64, digit: &u8| {
        let digit = Some(digit.wrapping_sub(b'0')).filter(|&digit| digit <= 9)?;
        number.checked_mul(10)?.checked_add(digit.into())
    };
    let magnitude = digits.iter().try_fold(0, append).filter(|_| !digits.is_empty());
    let number = magnitude.ok_or(ValueError::Malformed)?.cast_signed();
    Ok(if is_negative {
        number.wrapping_neg()
    } else {
        number
    })
}

#[inline]
pub(crate) fn integer(target: Target, number: i64) -> Parsed {
    let value = match target {
        Target::ExactBoolean if !matches!(number, 0 | 1) => return Err(ValueError::NotBoolean),
        Target::Boolean | Target::ExactBoolean => Ok(Value::Boolean(number != 0)),
        Target::Int8 => i8::try_from(number).map(Value::Int8),
        Target::Int16 => i16::try_from(number).map(Value::Int16),
        Target::Int32 => i32::try_from(number).map(Value::Int32),
        Target::ExactInt64 if number < 0 => return Err(ValueError::UnsignedOverflow),
        Target::Int64 | Target::ExactInt64 => Ok(Value::Int64(number)),
        Target::Decimal => Ok(Value::Decimal(Decimal::new(number.cast_unsigned(), 0))),
    };
    value.map_err(|_| ValueError::OutOfRange)
}

#[inline]
pub(crate) fn logged_float(bytes: &[u8]) -> Parsed<f64> {
    match (bytes.try_into(), bytes.try_into()) {
        (Ok(single), _) => Ok(f32::from_le_bytes(single).into()),
        (_, Ok(double)) => Ok(f64::from_le_bytes(double)),
        _ => Err(ValueError::Malformed),
    }
}

pub(crate) fn parse_float(text: &[u8]) -> Parsed<f64> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or(ValueError::Malformed)
}

#[inline]
pub(crate) fn float32(number: f64) -> Value {
    Value::Float32(number.as_())
}

/// Calls `visit` with the value and the number of digits of each group of a stored decimal. Returns whether the decimal
/// is negative.
#[inline]
fn read_groups(
    precision: u8,
    scale: u8,
    mut bytes: &[u8],
    mut visit: impl FnMut(u32, usize),
) -> Option<bool> {
    let whole = precision.checked_sub(scale)?;
    // The first bit is inverted, and a negative number has all bits inverted once more.
    let is_negative = bytes.first()? & 0x80 == 0;
    let mask = if is_negative { 0xff } else { 0 };
    let mut first_bit = 0x80;

    let full = repeat_n(
        GROUP_DIGITS,
        usize::from(whole / GROUP_DIGITS + scale / GROUP_DIGITS),
    );
    for digits in once(whole % GROUP_DIGITS)
        .chain(full)
        .chain(once(scale % GROUP_DIGITS))
    {
        let (size, limit) = GROUPS[usize::from(digits)];
        let append = |group: u32, byte: &u8| group << 8 | u32::from(byte ^ mask ^ mem::take(&mut first_bit));
        let group = bytes.split_off(..size)?.iter().fold(0, append);
        if group >= limit {
            return None;
        }
        visit(group, digits.into());
    }
    bytes.is_empty().then_some(is_negative)
}

pub(crate) fn logged_decimal(format: DecimalFormat, bytes: &[u8]) -> Parsed {
    let DecimalFormat {
        mode,
        precision,
        scale,
    } = format;
    let unscaled = || {
        let mut magnitude = 0_i128;
        let is_negative = read_groups(precision, scale, bytes, |group, digits| {
            magnitude = magnitude * i128::from(GROUPS[digits].1) + i128::from(group);
        });
        Ok(if is_negative.ok_or(ValueError::Malformed)? {
            -magnitude
        } else {
            magnitude
        })
    };

    match mode {
        DecimalMode::Precise if precision <= I128_DIGITS => {
            Ok(Value::Decimal(Decimal::new(unscaled()?, scale.into())))
        }
        // Both operands are exact, so the quotient is the nearest double.
        DecimalMode::Double if precision <= F64_DIGITS => Ok(Value::Float64(
            unscaled()? as f64 / 10_i64.pow(scale.into()) as f64,
        )),
        _ => from_plain_text(format, decimal_text(precision, scale, bytes)?),
    }
}

/// Formats a stored decimal in plain notation.
pub(crate) fn decimal_text(precision: u8, scale: u8, bytes: &[u8]) -> Parsed<Vec<u8>> {
    // Start with one extra zero, which serves as the integer part if the type has no digits before the point.
    let mut text = [b'0'; 256];
    let mut end = 1;
    let is_negative = read_groups(precision, scale, bytes, |mut group, digits| {
        for digit in text[end..end + digits].iter_mut().rev() {
            *digit = b'0' + (group % 10) as u8;
            group /= 10;
        }
        end += digits;
    });
    let is_negative = is_negative.ok_or(ValueError::Malformed)?;

    let (whole, fraction) = text[..end].split_at(end - usize::from(scale));
    Ok(normalized(Digits {
        is_negative,
        whole,
        fraction,
    })
    .to_text(scale.into()))
}

/// Removes leading zeros, and the sign of zero.
#[inline]
pub(crate) fn normalized(mut digits: Digits<'_>) -> Digits<'_> {
    while let [b'0', rest @ ..] = digits.whole
        && !rest.is_empty()
    {
        digits.whole = rest;
    }
    digits.is_negative &= digits.whole != b"0" || digits.fraction.iter().any(|&digit| digit != b'0');
    digits
}

/// Converts a normalized number that has exactly the column's scale.
fn from_plain_text(format: DecimalFormat, text: Vec<u8>) -> Parsed {
    let text = Bytes::from(text);
    match format.mode {
        DecimalMode::String => Ok(string::utf8(&text, &text)),
        _ => parse_decimal(format, &text, &text),
    }
}

pub(crate) fn parse_decimal(format: DecimalFormat, text: &[u8], buffer: &Bytes) -> Parsed {
    let scale = usize::from(format.scale);
    let written = Digits::parse(text).ok_or(ValueError::Malformed)?;
    let digits = normalized(written).trimmed(scale);
    if digits.fraction.len() > scale {
        return Err(ValueError::OutOfRange);
    }

    match format.mode {
        DecimalMode::Precise => digits
            .to_decimal(scale)
            .map(Value::Decimal)
            .ok_or(ValueError::Malformed),
        // Adding zero removes the sign of a negative zero.
        DecimalMode::Double => parse_float(text).map(|number| Value::Float64(number + 0.0)),
        DecimalMode::String => {
            let length =
                usize::from(digits.is_negative) + digits.whole.len() + usize::from(scale > 0) + scale;
            if text.len() == length && written.fraction.len() == scale {
                Ok(string::utf8(text, buffer))
            } else {
                from_plain_text(format, digits.to_text(scale))
            }
        }
    }
}
