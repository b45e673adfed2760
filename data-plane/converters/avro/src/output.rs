//! Writes the primitives of Avro's binary encoding.

/// Writes an `int`, `long`, index or length as a zigzag varint.
#[inline]
pub(crate) fn long(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(low_bits(rest) | 0x80);
        rest >>= 7;
    }
    out.push(low_bits(rest));
}

#[inline]
fn low_bits(number: u64) -> u8 {
    number.to_le_bytes()[0] & 0x7f
}

/// Writes length-prefixed bytes, which is also the encoding of a string.
#[inline]
pub(crate) fn bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    count(out, bytes.len());
    out.extend_from_slice(bytes);
}

pub(crate) fn count(out: &mut Vec<u8>, count: usize) {
    long(out, i64::try_from(count).unwrap_or(i64::MAX));
}

/// Writes an array or map as a single block followed by the end marker.
pub(crate) fn block<T, E>(
    out: &mut Vec<u8>,
    elements: impl ExactSizeIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T) -> Result<(), E>,
) -> Result<(), E> {
    if elements.len() > 0 {
        count(out, elements.len());
        for element in elements {
            write(out, element)?;
        }
    }
    out.push(0);
    Ok(())
}
