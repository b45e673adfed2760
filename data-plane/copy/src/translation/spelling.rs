//! Gives equal values of one kind the same text, whichever engine printed them.

use std::borrow::Cow;

use super::json;
use crate::messages::TypeKind;

/// The largest exponent that is expanded into digits, to guard against `1e999999999`. No engine stores more digits.
const MAX_EXPONENT: u32 = 150_000;

/// Returns the canonical text of a value. Text that is not valid for `kind` is returned unchanged.
pub fn canonical(kind: TypeKind, value: &[u8]) -> Cow<'_, [u8]> {
    let text = || str::from_utf8(value).ok();
    let respelled = match kind {
        TypeKind::Boolean => match value {
            b"1" | b"true" => Some("t".into()),
            b"0" | b"false" => Some("f".into()),
            _ => None,
        },
        TypeKind::Int16 | TypeKind::Int32 | TypeKind::Int64 | TypeKind::Decimal => text().and_then(decimal),
        TypeKind::Float32 | TypeKind::Float64 => text().and_then(|text| float(kind, text)),
        TypeKind::Time | TypeKind::Duration => text().map(|text| without_trailing_zeros(text).into()),
        TypeKind::Timestamp => text().map(|text| timestamp(text, "")),
        TypeKind::Instant => text().map(|text| timestamp(text, "+00")),
        TypeKind::Json => json::canonical(value).map(Cow::Owned),
        TypeKind::Unspecified | TypeKind::Text | TypeKind::Binary | TypeKind::Date | TypeKind::Uuid => None,
    };
    respelled.map_or(Cow::Borrowed(value), into_bytes)
}

pub(super) fn into_bytes(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => text.as_bytes().into(),
        Cow::Owned(text) => text.into_bytes().into(),
    }
}

/// Formats a finite number without an exponent or needless zeros.
pub(super) fn decimal(text: &str) -> Option<Cow<'_, str>> {
    let (sign, unsigned) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let (whole, rest) = split_digits(unsigned);
    let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    if whole.is_empty() {
        return None;
    }

    if rest.is_empty() && (!whole.starts_with('0') || (whole == "0" && sign.is_empty())) {
        return Some(without_trailing_zeros(text).into());
    }

    let exponent = if rest.is_empty() {
        "0"
    } else {
        rest.strip_prefix(['e', 'E'])?
    };
    let exponent = exponent
        .parse::<i32>()
        .ok()
        .filter(|exponent| exponent.unsigned_abs() <= MAX_EXPONENT)?;
    let zeros = "0".repeat(exponent.unsigned_abs() as usize);

    let (digits, point) = if exponent < 0 {
        ([&zeros, whole, fraction].concat(), whole.len())
    } else {
        ([whole, fraction, &zeros].concat(), whole.len() + zeros.len())
    };
    let (whole, fraction) = digits.split_at(point);

    Some(
        match (whole.trim_start_matches('0'), fraction.trim_end_matches('0')) {
            ("", "") => "0".into(),
            (whole, "") => format!("{sign}{whole}").into(),
            (whole, fraction) => format!("{sign}{whole:0>1}.{fraction}").into(),
        },
    )
}

/// Splits the text after its leading digits.
pub(super) fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Formats a finite float with the fewest digits.
/// Adding `0.0` turns `-0.0` into `0.0`, because not every engine keeps that sign.
pub(super) fn float(kind: TypeKind, text: &str) -> Option<Cow<'static, str>> {
    if kind == TypeKind::Float32 {
        let number = text.parse::<f32>().ok().filter(|number| number.is_finite())?;
        return Some(format!("{:?}", number + 0.0).into());
    }
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    Some(format!("{:?}", number + 0.0).into())
}

fn timestamp<'a>(text: &'a str, zone: &str) -> Cow<'a, str> {
    let local = text
        .strip_suffix("+00")
        .or(text.strip_suffix('Z'))
        .unwrap_or(text);
    let local = without_trailing_zeros(local);
    let is_special = !local.ends_with(|last: char| last.is_ascii_digit());
    // Compare byte by byte, because `memcmp` is very slow for an empty string on processors with AVX-512.
    #[expect(clippy::string_slice, reason = "`local` is a prefix of the text")]
    let has_zone = text[local.len()..].bytes().eq(zone.bytes());
    if is_special || (has_zone && !local.contains('T')) {
        return text.into();
    }
    (local.replace('T', " ") + zone).into()
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.ends_with(['0', '.']) && text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}
