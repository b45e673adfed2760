//! Parses `bytea` and bit strings.

use bytes::Bytes;

use super::Parsed;
use crate::ValueError;

pub(super) fn bytea(text: &[u8]) -> Parsed<Bytes> {
    hex(text.strip_prefix(b"\\x").ok_or(ValueError::Malformed)?)
}

pub(super) fn hex(text: &[u8]) -> Parsed<Bytes> {
    let (pairs, odd) = text.as_chunks::<2>();
    if !odd.is_empty() || !text.iter().fold(true, |all, byte| all & byte.is_ascii_hexdigit()) {
        return Err(ValueError::Malformed);
    }
    // Letters of either case have bit 6 set, and their low four bits count from 1.
    let nibble = |digit: u8| (digit & 15) + 9 * (digit >> 6);
    let bytes: Vec<u8> = pairs
        .iter()
        .map(|&[high, low]| nibble(high) << 4 | nibble(low))
        .collect();
    Ok(bytes.into())
}

/// Returns the bits as a little-endian number without high zero bytes, so that all-zero bits give no bytes.
pub(super) fn bits(text: &[u8]) -> Parsed<Bytes> {
    if !text.iter().all(|digit| matches!(digit, b'0' | b'1')) {
        return Err(ValueError::Malformed);
    }
    let zeros = text.iter().take_while(|&&digit| digit == b'0').count();
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| byte << 1 | digit & 1);
    Ok(text[zeros..].rchunks(8).map(byte).collect())
}
