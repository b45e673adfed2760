//! Arbitrary-precision decimal numbers that format like Java's `BigDecimal`.

use std::fmt;
use std::str::FromStr;

use num_bigint::{BigInt, Sign};
use num_traits::ToPrimitive;
use smallvec::SmallVec;

use crate::error::ConnectorError;

/// The number `unscaled × 10^-scale`. As with Java's `equals`, `1.0` and `1.00` are not equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "java.math.BigDecimal")]
pub struct Decimal {
    unscaled: BigInt,
    scale: i32,
}

impl Decimal {
    /// Creates the number `unscaled × 10^-scale`.
    pub fn new(unscaled: impl Into<BigInt>, scale: i32) -> Self {
        Self {
            unscaled: unscaled.into(),
            scale,
        }
    }

    /// Creates a decimal from the big-endian two's complement bytes of its unscaled value. An empty slice means zero.
    pub fn from_bytes(bytes: &[u8], scale: i32) -> Self {
        let unscaled = match bytes {
            // Fast path: most numbers fit in 64 bits, and decoding them as an `i64` is much faster.
            [first, rest @ ..] if bytes.len() <= size_of::<i64>() => {
                let append = |number: i64, byte: &u8| (number << 8) | i64::from(*byte);
                rest.iter().fold(first.cast_signed().into(), append).into()
            }
            _ => BigInt::from_signed_bytes_be(bytes),
        };
        Self { unscaled, scale }
    }

    /// Returns the shortest big-endian two's complement encoding of the unscaled value. Does not allocate if the value
    /// fits in 128 bits.
    pub fn unscaled_bytes(&self) -> SmallVec<u8, 16> {
        let Some(number) = self.unscaled.to_i128() else {
            return SmallVec::from_vec(self.unscaled.to_signed_bytes_be());
        };
        let bytes = number.to_be_bytes();
        // Drop leading bytes that only repeat the sign bit.
        let sign = if number < 0 { 0xff } else { 0 };
        let spare = bytes
            .windows(2)
            .take_while(|pair| pair[0] == sign && (pair[1] ^ sign) & 0x80 == 0)
            .count();
        SmallVec::from(&bytes[spare..])
    }

    /// The unscaled value.
    pub fn unscaled(&self) -> &BigInt {
        &self.unscaled
    }

    /// The number of digits after the decimal point. A negative scale multiplies the unscaled value by a power of ten.
    pub fn scale(&self) -> i32 {
        self.scale
    }

    /// Converts to the nearest `f64`.
    pub fn to_f64(&self) -> f64 {
        // Convert via text, because scaling in floating point would round twice.
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// Returns the integer part, or `None` if it does not fit in an `i64`.
    pub fn to_i64(&self) -> Option<i64> {
        // An `i64` has at most 19 digits, so skip computing a larger power of ten.
        if self.scale < -19 && self.unscaled.sign() != Sign::NoSign {
            return None;
        }
        self.truncated().to_i64()
    }

    /// Returns the low 64 bits of the integer part, like Java's `longValue`.
    #[doc(alias = "longValue")]
    pub fn low_bits(&self) -> i64 {
        // The number is a multiple of 10^64 and therefore of 2^64, so its low 64 bits are all zero.
        if self.scale <= -64 {
            return 0;
        }
        let modulus = BigInt::from(1_u128 << 64);
        let low = ((self.truncated() % &modulus) + &modulus) % &modulus;
        low.to_u64().map_or(0, u64::cast_signed)
    }

    /// Returns the integer part, like Java's `toBigInteger`. A large negative scale produces that many digits, so check
    /// the scale first if the number is untrusted.
    pub fn truncated(&self) -> BigInt {
        // If the scale exceeds the bit length of the unscaled value, 10^scale is larger, so the integer part is 0.
        if i64::from(self.scale) > i64::try_from(self.unscaled.bits()).unwrap_or(i64::MAX) {
            return BigInt::ZERO;
        }
        if self.unscaled.sign() == Sign::NoSign {
            return BigInt::ZERO;
        }
        let power = BigInt::from(10u8).pow(self.scale.unsigned_abs());
        if self.scale >= 0 {
            &self.unscaled / power
        } else {
            &self.unscaled * power
        }
    }
}

/// Formats like Java's `BigDecimal#toString`: plain notation if the scale is not negative and the exponent is at least
/// -6, otherwise scientific notation.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.unscaled.sign() == Sign::Minus {
            "-"
        } else {
            ""
        };
        let digits = self.unscaled.magnitude().to_string();
        let count = i64::try_from(digits.len()).unwrap_or(i64::MAX);
        let exponent = count - 1 - i64::from(self.scale);

        if self.scale == 0 {
            return write!(f, "{sign}{digits}");
        }
        if self.scale > 0 && exponent >= -6 {
            let scale = usize::try_from(self.scale).unwrap_or_default();
            return match digits.split_at_checked(digits.len().saturating_sub(scale)) {
                Some(("", fraction)) => write!(f, "{sign}0.{fraction:0>scale$}"),
                Some((whole, fraction)) => write!(f, "{sign}{whole}.{fraction}"),
                None => Err(fmt::Error),
            };
        }

        let (first, rest) = digits.split_at(1);
        write!(f, "{sign}{first}")?;
        if !rest.is_empty() {
            write!(f, ".{rest}")?;
        }
        if exponent == 0 {
            Ok(())
        } else {
            write!(f, "E{exponent:+}")
        }
    }
}

impl FromStr for Decimal {
    type Err = ConnectorError;

    /// Parses like Java's `new BigDecimal(text)`: an optional sign, digits, an optional fraction and an optional
    /// exponent.
    fn from_str(text: &str) -> Result<Self, ConnectorError> {
        let bad = || ConnectorError::data("the text is not a decimal number");
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => {
                let exponent = exponent
                    .strip_prefix('+')
                    .filter(|e| !e.starts_with(['+', '-']))
                    .unwrap_or(exponent);
                (mantissa, exponent.parse::<i32>().map_err(|_| bad())?)
            }
            None => (text, 0),
        };

        let unsigned = mantissa.strip_prefix(['+', '-']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all_digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
        if (whole.is_empty() && fraction.is_empty()) || !all_digits(whole) || !all_digits(fraction) {
            return Err(bad());
        }

        let magnitude: BigInt = format!("{whole}{fraction}").parse().map_err(|_| bad())?;
        let unscaled = if mantissa.starts_with('-') {
            -magnitude
        } else {
            magnitude
        };

        let scale = i32::try_from(fraction.len())
            .ok()
            .and_then(|f| f.checked_sub(exponent))
            .ok_or_else(bad)?;
        Ok(Self { unscaled, scale })
    }
}

#[cfg(test)]
mod tests;
