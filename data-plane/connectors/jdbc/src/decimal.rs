//! Parses the decimal numbers that databases send as text.

use towpath_connect::Decimal;

/// Parses a decimal number as databases print it. Short numbers, the common case, avoid big-integer arithmetic.
pub(crate) fn parse(text: &[u8]) -> Option<Decimal> {
    const MAX_DIGITS: usize = 18;
    let (negative, digits) = match text.split_first()? {
        (b'-', rest) => (true, rest),
        (b'+', rest) => (false, rest),
        _ => (false, text),
    };
    if digits.len() > MAX_DIGITS {
        return std::str::from_utf8(text).ok()?.parse().ok();
    }

    let mut unscaled = 0i64;
    let mut point = None;
    for (index, byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => unscaled = unscaled * 10 + i64::from(byte - b'0'),
            b'.' if point.is_none() => point = Some(index),
            _ => return std::str::from_utf8(text).ok()?.parse().ok(),
        }
    }

    let scale = point.map_or(0, |point| digits.len() - point - 1);
    let has_digits = digits.len() > usize::from(point.is_some());
    let scale = i32::try_from(scale).ok().filter(|_| has_digits)?;
    Some(Decimal::new(if negative { -unscaled } else { unscaled }, scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_text_of_any_length_is_parsed_exactly() {
        for text in [
            "0",
            "-1",
            "+3",
            "12.340",
            "-0.05",
            ".5",
            "5.",
            "123456789012345678",
            "-99999999999999999999999999999999999.999999999999999999999999999999",
            "1E+3",
        ] {
            assert_eq!(parse(text.as_bytes()), Some(text.parse().unwrap()), "{text}");
        }
        for text in ["", ".", "-", "1.2.3", "abc", "NaN"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }
}
