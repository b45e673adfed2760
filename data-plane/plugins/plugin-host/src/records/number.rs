//! Exact comparison and conversion of JSON numbers.

use towpath_connect::Decimal;

/// A double preserves every number with this many significant digits.
const DOUBLE_DIGITS: usize = 15;
/// A double preserves every integer up to this magnitude.
const MAX_DOUBLE_INTEGER: u64 = (1 << 53) - 1;
/// The most zeros that a conversion appends, so that a number such as `1e999999999` cannot exhaust the memory.
const MAX_ZEROS: usize = 10_000;

/// The number `digits × 10^exponent`. `digits` has no trailing zeros, so equal numbers are equal whatever their notation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Exact {
    /// The sign and digits. Empty for zero.
    digits: String,
    exponent: i64,
}

impl Exact {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let decimal: Decimal = text.parse().ok()?;
        let unscaled = decimal.unscaled().to_string();
        let digits = unscaled.trim_end_matches('0');

        let zeros = i64::try_from(unscaled.len() - digits.len()).ok()?;
        let exponent = if digits.is_empty() {
            0
        } else {
            zeros - i64::from(decimal.scale())
        };
        Some(Self {
            digits: digits.to_owned(),
            exponent,
        })
    }

    /// Whether the number has so many digits that it may have been rounded to a double.
    pub(super) fn exceeds_double(&self) -> bool {
        let is_safe = |integer: i64| integer.unsigned_abs() <= MAX_DOUBLE_INTEGER;
        self.digits.trim_start_matches('-').len() > DOUBLE_DIGITS && !self.to_integer().is_some_and(is_safe)
    }

    /// Returns the number with this scale, or `None` if that would round it.
    pub(super) fn to_decimal(&self, scale: i32) -> Option<Decimal> {
        if self.digits.is_empty() {
            return Some(Decimal::new(0, scale));
        }
        let zeros = usize::try_from(self.exponent + i64::from(scale)).ok();
        let zeros = "0".repeat(zeros.filter(|zeros| *zeros <= MAX_ZEROS)?);
        let unscaled: Decimal = format!("{}{zeros}", self.digits).parse().ok()?;
        Some(Decimal::new(unscaled.unscaled().clone(), scale))
    }

    pub(super) fn to_integer(&self) -> Option<i64> {
        self.to_decimal(0)?.to_i64()
    }
}

/// Whether two texts are the same number, in any notation.
pub(super) fn is_equal(one: &str, other: &str) -> bool {
    one == other || Exact::parse(one).is_some_and(|one| Exact::parse(other) == Some(one))
}

/// Whether `returned` differs from `sent`, and is what a plugin prints after reading `sent` as a double.
pub(super) fn is_rounding(sent: &str, returned: &str) -> bool {
    let Ok(double) = sent.parse::<f64>() else {
        return false;
    };
    if returned.parse().ok() != Some(double) || is_equal(sent, returned) {
        return false;
    }

    // Compare the number of digits instead of the digits, because a double can have two shortest notations.
    let digits = |text: &str| Exact::parse(text).map(|exact| exact.digits.len());
    digits(&format!("{double:e}")) == digits(returned)
}

/// Whether the number is written without a fraction and an exponent.
pub(super) fn is_integer(text: &str) -> bool {
    !text.contains(['.', 'e', 'E'])
}
