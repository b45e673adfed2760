//! Exact arithmetic on decimals.

use std::borrow::Cow;
use std::cmp::Ordering;

use num_bigint::BigInt;
use num_traits::{Signed as _, ToPrimitive as _, Zero as _};
use towpath_connect::Decimal;

use crate::fault::Problem;
use crate::operators::Arithmetic;
use crate::val::Val;

/// The largest scale, and about the most digits. An exponent such as `1e999999999` would otherwise take hours.
const MAX_DIGITS: u32 = 10_000;
const MAX_BITS: u64 = MAX_DIGITS as u64 * 10 / 3;
/// The least number of significant digits of a quotient that does not terminate, as in IEEE 754's decimal128.
const QUOTIENT_DIGITS: u32 = 34;
/// The integers below this are exact as doubles, and so are the powers of ten up to it.
const EXACT_DOUBLES: f64 = 1e15;

/// Converts a number. A double counts as its shortest text, so the literal `1.19` is exact.
///
/// Returns `None` for any other type, and an error for NaN, infinity and decimals beyond the limits.
pub(crate) fn from_number<'v>(number: &'v Val<'_>) -> Option<Result<Cow<'v, Decimal>, Problem>> {
    Some(match number {
        Val::Decimal(decimal) => check(decimal).map(|()| Cow::Borrowed(&**decimal)),
        Val::Int(number) => Ok(Cow::Owned(Decimal::new(*number, 0))),
        Val::Uint(number) => Ok(Cow::Owned(Decimal::new(*number, 0))),
        Val::Double(number) => from_double(*number).map(Cow::Owned),
        _ => return None,
    })
}

fn from_double(number: f64) -> Result<Decimal, Problem> {
    // Most doubles have few digits, which are faster to find than to print and parse.
    let mut power = 1.0;
    for scale in 0..=15 {
        let unscaled = (number * power).round();
        if unscaled.abs() < EXACT_DOUBLES && unscaled / power == number {
            return Ok(Decimal::new(unscaled.to_i64().unwrap_or_default(), scale));
        }
        power *= 10.0;
    }
    let parsed = format!("{number:e}").parse();
    parsed.map_err(|_| Problem::Invalid("needs a finite number, but got NaN or infinity"))
}

pub(crate) fn parse(text: &str) -> Result<Decimal, Problem> {
    if text.len() > MAX_DIGITS as usize {
        return Err(Problem::OUT_OF_RANGE);
    }
    let decimal = text
        .parse()
        .map_err(|_| Problem::Invalid("got text that is no number"))?;
    check(&decimal).map(|()| decimal)
}

fn check(decimal: &Decimal) -> Result<(), Problem> {
    if decimal.scale().unsigned_abs() > MAX_DIGITS || decimal.unscaled().bits() > MAX_BITS {
        return Err(Problem::Invalid(
            "got or made a decimal with more than 10,000 digits",
        ));
    }
    Ok(())
}

fn power_of_ten(exponent: u32) -> BigInt {
    10_u64
        .checked_pow(exponent)
        .map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

/// Returns the unscaled value at a scale that is at least the decimal's own.
fn widened(decimal: &Decimal, scale: i32) -> Cow<'_, BigInt> {
    match scale.abs_diff(decimal.scale()) {
        0 => Cow::Borrowed(decimal.unscaled()),
        digits => Cow::Owned(decimal.unscaled() * power_of_ten(digits)),
    }
}

pub(crate) fn compare(left: &Decimal, right: &Decimal) -> Ordering {
    let scale = left.scale().max(right.scale());
    let small = |decimal: &Decimal| {
        let power = 10_i128.checked_pow(scale.abs_diff(decimal.scale()))?;
        decimal.unscaled().to_i128()?.checked_mul(power)
    };
    match small(left).zip(small(right)) {
        Some((left, right)) => left.cmp(&right),
        None => widened(left, scale).cmp(&widened(right, scale)),
    }
}

pub(crate) fn calculate(operator: Arithmetic, left: &Decimal, right: &Decimal) -> Result<Decimal, Problem> {
    let scale = left.scale().max(right.scale());
    let aligned = |apply: fn(&BigInt, &BigInt) -> BigInt| {
        Decimal::new(apply(&widened(left, scale), &widened(right, scale)), scale)
    };
    let result = match operator {
        Arithmetic::Divide | Arithmetic::Remainder if right.unscaled().is_zero() => {
            return Err(Problem::DIVISION_BY_ZERO);
        }
        Arithmetic::Add => aligned(|left, right| left + right),
        Arithmetic::Subtract => aligned(|left, right| left - right),
        Arithmetic::Remainder => aligned(|left, right| left % right),
        Arithmetic::Multiply => {
            Decimal::new(left.unscaled() * right.unscaled(), left.scale() + right.scale())
        }
        Arithmetic::Divide => divide(left, right),
    };
    check(&result).map(|()| result)
}

fn divide(left: &Decimal, right: &Decimal) -> Decimal {
    // A bit is less than a third of a digit.
    let extra = QUOTIENT_DIGITS + u32::try_from(right.unscaled().bits() / 3 + 1).unwrap_or(MAX_DIGITS);
    let mut quotient = divide_rounding(&(left.unscaled() * power_of_ten(extra)), right.unscaled());

    let preferred = left.scale() - right.scale();
    let mut scale = preferred.saturating_add_unsigned(extra);
    while scale > preferred && (&quotient % 10_u8).is_zero() {
        quotient /= 10_u8;
        scale -= 1;
    }
    Decimal::new(quotient, scale)
}

/// Rounds halves away from zero, as SQL does.
fn divide_rounding(dividend: &BigInt, divisor: &BigInt) -> BigInt {
    let quotient = dividend / divisor;
    if (dividend % divisor).magnitude() * 2_u8 >= *divisor.magnitude() {
        return quotient + dividend.signum() * divisor.signum();
    }
    quotient
}

pub(crate) fn round(decimal: &Decimal, scale: i64) -> Result<Decimal, Problem> {
    let scale = i32::try_from(scale)
        .ok()
        .filter(|scale| scale.unsigned_abs() <= MAX_DIGITS);
    let scale = scale.ok_or(Problem::OUT_OF_RANGE)?;
    let unscaled = if scale >= decimal.scale() {
        widened(decimal, scale).into_owned()
    } else {
        divide_rounding(decimal.unscaled(), &power_of_ten(scale.abs_diff(decimal.scale())))
    };
    Ok(Decimal::new(unscaled, scale))
}

/// Returns the same number with another scale, or `None` if that would round it.
pub(crate) fn with_scale(decimal: &Decimal, scale: i32) -> Option<Decimal> {
    let rounded = round(decimal, scale.into()).ok()?;
    (scale >= decimal.scale() || compare(&rounded, decimal).is_eq()).then_some(rounded)
}

/// Returns the double whose shortest text is this number, if there is one.
pub(crate) fn to_exact_double(decimal: &Decimal) -> Option<f64> {
    let double = decimal.to_f64();
    compare(&from_double(double).ok()?, decimal)
        .is_eq()
        .then_some(double)
}

/// Formats a decimal without an exponent.
pub(crate) fn to_text(decimal: &Decimal) -> Result<String, Problem> {
    check(decimal)?;
    let Ok(scale @ 1..) = usize::try_from(decimal.scale()) else {
        return Ok(widened(decimal, 0).to_string());
    };

    let mut text = format!(
        "{:0>width$}",
        decimal.unscaled().magnitude().to_string(),
        width = scale + 1
    );
    text.insert(text.len() - scale, '.');
    if decimal.unscaled().is_negative() {
        text.insert(0, '-');
    }
    Ok(text)
}
