//! Decimal numbers in the message `confluent.type.Decimal`.

use num_bigint::{BigInt, Sign};
use num_traits::ToPrimitive;
use towpath_connect::Decimal;

use crate::limits::MAX_DECIMAL;
use crate::value_error::{Result, ValueError};

/// Returns the number of decimal digits. Zero has one digit.
pub(crate) fn digits(number: &BigInt) -> u32 {
    match number.magnitude().to_u128() {
        Some(number) => number.checked_ilog10().unwrap_or_default() + 1,
        None => u32::try_from(number.magnitude().to_string().len()).unwrap_or(u32::MAX),
    }
}

/// Decodes a decimal and rounds it to `precision` digits. A precision of zero means no rounding.
///
/// # Errors
/// Fails if `unscaled` is empty, as in Java, or too long.
pub(crate) fn from_parts(unscaled: &[u8], precision: i64, scale: i32) -> Result<Decimal> {
    if unscaled.is_empty() {
        return Err(ValueError::new("confluent.type.Decimal has no value"));
    }
    if unscaled.len() > MAX_DECIMAL {
        return Err(ValueError::new(format!(
            "confluent.type.Decimal has a value of {} bytes, but the limit is {MAX_DECIMAL}",
            unscaled.len()
        )));
    }
    let precision = u32::try_from(precision)
        .map_err(|_| ValueError::new(format!("confluent.type.Decimal has the precision {precision}")))?;
    let number = BigInt::from_signed_bytes_be(unscaled);
    if precision == 0 || digits(&number) <= precision {
        return Ok(Decimal::new(number, scale));
    }
    rounded(number, precision, scale)
}

/// Rounds to `precision` digits, with halves rounded away from zero.
fn rounded(mut number: BigInt, precision: u32, mut scale: i32) -> Result<Decimal> {
    loop {
        let spare = digits(&number).saturating_sub(precision);
        if spare == 0 {
            return Ok(Decimal::new(number, scale));
        }
        let unit = BigInt::from(10).pow(spare);
        let half = &unit / 2;
        // Rounding can add a digit, as with 99.9, so the loop may run again.
        number = if number.sign() == Sign::Minus {
            (number - half) / unit
        } else {
            (number + half) / unit
        };
        scale = i32::try_from(spare)
            .ok()
            .and_then(|spare| scale.checked_sub(spare))
            .ok_or_else(|| {
                ValueError::new("confluent.type.Decimal has a scale that is too low to round the number")
            })?;
    }
}

#[cfg(test)]
mod tests {
    use super::from_parts;

    #[test]
    fn numbers_are_rounded_to_their_precision() {
        for (bytes, precision, text) in [
            (&[0x04, 0xd2][..], 4, "12.34"),
            (&[0x04, 0xd2], 0, "12.34"),
            (&[0x04, 0xd2], 2, "12"),
            (&[0x04, 0xd7], 3, "12.4"),
            (&[0xfb, 0x29], 3, "-12.4"),
            (&[0x27, 0x0f], 2, "1.0E+2"),
        ] {
            let number = from_parts(bytes, precision, 2).expect("a number");
            assert_eq!(number.to_string(), text);
        }
    }
}
