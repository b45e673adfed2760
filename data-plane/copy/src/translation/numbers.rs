//! Converts numbers for the cast rules `decimal(P,S)` and `float`, which may round.

use std::borrow::Cow;

use super::spelling::{decimal, float};
use super::values::Converted;
use crate::messages::{Conversion, TypeKind};

impl Conversion {
    /// Returns `None` if the number is too large for the type, or is special and the target cannot hold it.
    pub(super) fn round(&self, text: &str) -> Option<Converted<'static>> {
        let text = without_currency(text);
        let Some(exact) = decimal(&text) else {
            return self.store(text.as_bytes()).map(Converted::into_owned);
        };

        let rounded = if self.cast_kind() == TypeKind::Float64 {
            float(TypeKind::Float64, &exact)?.into_owned()
        } else {
            Some(round_to_scale(&exact, self.scale as usize)?).filter(|number| self.holds_digits(number))?
        };
        Some(if decimal(&rounded)? == exact {
            Converted::Exact(rounded.into_bytes().into())
        } else {
            Converted::Changed(Some(rounded.into_bytes()))
        })
    }
}

/// Turns PostgreSQL's `money`, which the stream has in the C locale, into a plain number.
fn without_currency(text: &str) -> Cow<'_, str> {
    if text.contains('$') {
        text.replace(['$', ','], "").into()
    } else {
        text.into()
    }
}

/// Rounds a canonical number half away from zero, as PostgreSQL and MySQL do.
fn round_to_scale(number: &str, scale: usize) -> Option<String> {
    let (sign, unsigned) = number.strip_prefix('-').map_or(("", number), |rest| ("-", rest));
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let Some((kept, dropped)) = fraction.split_at_checked(scale) else {
        return Some(number.to_owned());
    };

    // The leading zero takes the last carry.
    let mut digits = format!("0{whole}{kept}").into_bytes();
    if dropped.starts_with(['5', '6', '7', '8', '9']) {
        for digit in digits.iter_mut().rev() {
            if *digit < b'9' {
                *digit += 1;
                break;
            }
            *digit = b'0';
        }
    }

    let unscaled = format!("{sign}{}e-{scale}", str::from_utf8(&digits).ok()?);
    decimal(&unscaled).map(Cow::into_owned)
}
