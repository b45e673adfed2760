//! Reads strings and numbers from the text that a database sends.

use std::iter::repeat_n;

use bytes::Bytes;
use towpath_connect::Decimal;

/// Every number with this many digits fits in an `i64`.
pub const I64_DIGITS: usize = 18;

/// Returns `text` as a slice of `buffer` if it lies in it, and as a copy otherwise.
#[inline]
pub fn share(text: &[u8], buffer: &Bytes) -> Bytes {
    let start = text.as_ptr().addr().wrapping_sub(buffer.as_ptr().addr());
    match start.checked_add(text.len()) {
        Some(end) if end <= buffer.len() => buffer.slice(start..end),
        _ => Bytes::copy_from_slice(text),
    }
}

/// Returns whether a number is negative, and its text after the sign.
#[inline]
pub fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

/// A number in plain notation.
#[derive(Clone, Copy, Debug)]
pub struct Digits<'a> {
    pub is_negative: bool,
    pub whole: &'a [u8],
    pub fraction: &'a [u8],
}

impl<'a> Digits<'a> {
    #[inline]
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let (is_negative, digits) = split_sign(text);
        let (whole, fraction) = match digits.iter().position(|&byte| byte == b'.') {
            Some(point) => (&digits[..point], &digits[point + 1..]),
            None => (digits, &[][..]),
        };
        let is_digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
        if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        Some(Self {
            is_negative,
            whole,
            fraction,
        })
    }

    /// Removes zeros from the end of the fraction while it has more than `scale` digits.
    #[inline]
    pub fn trimmed(mut self, scale: usize) -> Self {
        while let ([start @ .., b'0'], true) = (self.fraction, self.fraction.len() > scale) {
            self.fraction = start;
        }
        self
    }

    /// The number with `scale` digits after the point, which must be at least the length of the fraction.
    #[inline]
    pub fn to_text(self, scale: usize) -> Vec<u8> {
        let mut text = Vec::with_capacity(self.whole.len() + scale + 2);
        text.extend(self.is_negative.then_some(b'-'));
        text.extend_from_slice(self.whole);
        text.extend((scale > 0).then_some(b'.'));
        text.extend_from_slice(self.fraction);
        text.extend(repeat_n(b'0', scale - self.fraction.len()));
        text
    }

    /// Like `to_text`, but as a Decimal.
    #[inline]
    pub fn to_decimal(self, scale: usize) -> Option<Decimal> {
        if self.whole.len() + scale > I64_DIGITS {
            return str::from_utf8(&self.to_text(scale)).ok()?.parse().ok();
        }
        let append = |number: i64, digit: &u8| number * 10 + i64::from(digit - b'0');
        let mut unscaled = self
            .fraction
            .iter()
            .fold(self.whole.iter().fold(0, append), append);
        for _ in self.fraction.len()..scale {
            unscaled *= 10;
        }
        let scale = i32::try_from(scale).ok()?;
        Some(Decimal::new(
            if self.is_negative { -unscaled } else { unscaled },
            scale,
        ))
    }
}
