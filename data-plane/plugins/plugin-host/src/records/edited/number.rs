//! Exact comparison and conversion of JSON numbers.
//!
//! Many JSON parsers read a number as a double: JavaScript's always, and Python's if it has a fraction. Such a plugin
//! returns other digits for a long number even if it never touches it.

use towpath_connect::Decimal;

/// A double preserves every number with this many significant digits.
const DOUBLE_DIGITS: usize = 15;
/// A double preserves every integer up to this magnitude.
const MAX_DOUBLE_INTEGER: u64 = (1 << 53) - 1;
/// The most zeros that a conversion appends, so that a number such as `1e999999999` cannot exhaust the memory.
const MAX_ZEROS: usize = 10_000;

/// The number `digits × 10^exponent`. `digits` has no trailing zeros, so equal numbers are equal whatever their notation.
#[derive(Debug, PartialEq, Eq, Hash)]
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

/// Whether `returned` is the number `sent`, either exactly or as it is printed after being read as a double.
pub(super) fn is_unchanged(sent: &str, returned: &str) -> bool {
    if sent == returned {
        return true;
    }
    let (Some(exact_sent), Some(exact_returned)) = (Exact::parse(sent), Exact::parse(returned)) else {
        return false;
    };
    if exact_sent == exact_returned {
        return true;
    }

    // Compare the number of digits instead of the digits, because a double can have two shortest notations.
    let is_shortest = |double: f64| {
        let shortest = Exact::parse(&format!("{double:e}"));
        shortest.is_some_and(|shortest| shortest.digits.len() == exact_returned.digits.len())
    };
    let double = sent.parse::<f64>().ok();
    double == returned.parse().ok() && double.is_some_and(is_shortest)
}
