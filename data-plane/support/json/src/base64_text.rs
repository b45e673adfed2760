//! Decodes Base64 as Jackson does: padding is required, and whitespace is allowed between four-character groups.

use std::borrow::Cow;

use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine};

/// A Base64 decoder that ignores trailing bits after the last byte.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

pub(crate) fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    ENGINE.decode(text).or_else(|error| decode_units(text, error))
}

/// Like [`decode`], but allocates only if the result does not fit in `buffer`.
pub(crate) fn decode_short<'b>(text: &str, buffer: &'b mut [u8]) -> Result<Cow<'b, [u8]>, DecodeError> {
    match ENGINE.decode_slice(text, buffer) {
        Ok(length) => Ok(Cow::Borrowed(&buffer[..length])),
        Err(_) => decode(text).map(Cow::Owned),
    }
}

/// The slow path for input that contains whitespace or several concatenated padded values.
fn decode_units(text: &str, error: DecodeError) -> Result<Vec<u8>, DecodeError> {
    let mut bytes = Vec::new();
    let mut rest = text.trim_matches(is_blank);
    while !rest.is_empty() {
        let (unit, after) = rest.split_at_checked(4).ok_or_else(|| error.clone())?;
        ENGINE.decode_vec(unit, &mut bytes)?;
        rest = after.trim_start_matches(is_blank);
    }
    Ok(bytes)
}

fn is_blank(c: char) -> bool {
    c <= ' '
}
