//! Decimals in RowBinary: the unscaled number in two's complement, little-endian, with up to 256 bits.

use std::iter::repeat_n;

/// A 256-bit number, least significant part first.
type Limbs = [u32; 8];

/// The size of a decimal in bytes.
pub(super) fn width(precision: u8) -> usize {
    match precision {
        ..=9 => 4,
        10..=18 => 8,
        19..=38 => 16,
        39.. => 32,
    }
}

/// Appends a decimal. Returns `None` unless the text is a plain number whose digits all fit.
pub(super) fn encode(text: &[u8], precision: u8, scale: u8, out: &mut Vec<u8>) -> Option<()> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let mut parts = unsigned.splitn(2, |byte| *byte == b'.');
    let whole = parts.next().filter(|whole| !whole.is_empty())?;
    let whole = whole.strip_prefix(b"0").unwrap_or(whole);
    let fraction = parts.next().unwrap_or_default();
    let padding = usize::from(scale).checked_sub(fraction.len())?;
    if whole.len() + usize::from(scale) > usize::from(precision) {
        return None;
    }

    let limbs = &mut Limbs::default()[..width(precision) / 4];
    for digit in whole.iter().chain(fraction).chain(repeat_n(&b'0', padding)) {
        let mut carry = char::from(*digit).to_digit(10)?;
        for limb in limbs.iter_mut() {
            let (low, high) = limb.carrying_mul(10, carry);
            *limb = low;
            carry = high;
        }
    }

    if text.starts_with(b"-") {
        negate(limbs);
    }
    out.extend(limbs.iter().flat_map(|limb| limb.to_le_bytes()));
    Some(())
}

/// Appends the number without trailing zeros in its fraction.
pub(super) fn decode(value: &[u8], scale: u8, out: &mut Vec<u8>) -> Option<()> {
    let limbs = &mut Limbs::default()[..value.len() / 4];
    for (limb, bytes) in limbs.iter_mut().zip(value.as_chunks().0) {
        *limb = u32::from_le_bytes(*bytes);
    }
    if value.last()?.cast_signed() < 0 {
        negate(limbs);
        out.push(b'-');
    }

    let start = out.len();
    let mut count = 0;
    while count <= scale || limbs.iter().any(|limb| *limb != 0) {
        if count == scale && out.len() > start {
            out.push(b'.');
        }
        let digit = divide_by_ten(limbs)?;
        if digit != 0 || count >= scale || out.len() > start {
            out.push(b'0' + digit);
        }
        count += 1;
    }

    out[start..].reverse();
    Some(())
}

/// Divides the number by ten in place, and returns the remainder.
fn divide_by_ten(limbs: &mut [u32]) -> Option<u8> {
    let mut remainder = 0;
    for limb in limbs.iter_mut().rev() {
        let dividend = (remainder << 32) + u64::from(*limb);
        *limb = u32::try_from(dividend / 10).ok()?;
        remainder = dividend % 10;
    }
    u8::try_from(remainder).ok()
}

fn negate(limbs: &mut [u32]) {
    let mut carries = true;
    for limb in limbs {
        *limb = (!*limb).wrapping_add(carries.into());
        carries &= *limb == 0;
    }
}
