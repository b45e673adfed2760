//! Finds the next byte that needs escaping, scanning many bytes at a time.

use wide::u8x16;

const ONES: u64 = u64::from_ne_bytes([0x01; 8]);
const HIGHS: u64 = u64::from_ne_bytes([0x80; 8]);
const WORD: usize = size_of::<u64>();
/// The width of a vector register.
const BLOCK: usize = 16;
/// The number of bytes of a long string that are scanned and copied in one step.
pub(crate) const STRIDE: usize = 2 * BLOCK;

/// Which bytes need escaping, and so end a run of bytes that can be copied unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ends {
    /// The bytes that JSON requires to be escaped: control characters, the quote and the backslash.
    InJson,
    /// The bytes of `InJson`, plus the lead byte of a four-byte UTF-8 sequence (a character outside the Basic
    /// Multilingual Plane).
    ForJackson,
}

impl Ends {
    #[inline]
    fn contains(self, byte: u8) -> bool {
        (byte < b' ') | (byte == b'"') | (byte == b'\\') | ((self == Self::ForJackson) & (byte >= 0xf0))
    }

    /// Returns one bit for each byte, which is set if the byte ends a run.
    #[inline(always)]
    fn mask(self, block: &[u8; BLOCK]) -> u32 {
        let bytes = u8x16::from_array(*block);
        let all = u8x16::splat;

        let control = bytes.min(all(0x1f)).simd_eq(bytes);
        let in_json = control | bytes.simd_eq(all(b'"')) | bytes.simd_eq(all(b'\\'));
        let found = match self {
            Self::InJson => in_json,
            Self::ForJackson => in_json | bytes.max(all(0xf0)).simd_eq(bytes),
        };
        found.to_bitmask()
    }

    /// Like [`Self::mask`], for two blocks.
    #[inline(always)]
    pub(crate) fn stride_mask(self, bytes: &[u8; STRIDE]) -> u32 {
        let blocks = bytes.as_chunks::<BLOCK>().0;
        self.mask(&blocks[0]) | (self.mask(&blocks[1]) << BLOCK)
    }

    /// Tests eight bytes at once. The lowest set bit of the result lies in the first byte that ends a run, and higher
    /// bits are meaningless. Returns 0 if no byte ends the run.
    #[inline]
    fn first_of(self, word: u64) -> u64 {
        let zero = |word: u64| word.wrapping_sub(ONES) & !word & HIGHS;
        let control = word.wrapping_sub(ONES * 0x20) & !word & HIGHS;
        let found = control | zero(word ^ (ONES * 0x22)) | zero(word ^ (ONES * 0x5c));
        match self {
            Self::InJson => found,
            // Also match a byte whose four highest bits are set, which starts a four-byte sequence.
            Self::ForJackson => found | (word & (word << 1) & (word << 2) & (word << 3) & HIGHS),
        }
    }
}

/// Whether no byte ends the run. This is faster than [`run_length`], because it can test overlapping pieces.
#[inline(always)]
pub(crate) fn is_one_run(bytes: &[u8], ends: Ends) -> bool {
    let is_clean = |word| ends.first_of(u64::from_le_bytes(word)) == 0;
    if let Some(last) = bytes.last_chunk() {
        ends.mask(last) == 0 && bytes.as_chunks().0.iter().all(|block| ends.mask(block) == 0)
    } else if let (Some(&first), Some(&last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        is_clean(first) && is_clean(last)
    } else if let (Some(&[a, b, c, d]), Some(&[e, f, g, h])) = (bytes.first_chunk(), bytes.last_chunk()) {
        is_clean([a, b, c, d, e, f, g, h])
    } else {
        !bytes.iter().any(|&byte| ends.contains(byte))
    }
}

/// Returns the number of bytes before the first byte that ends the run.
#[inline(always)]
pub(crate) fn run_length(bytes: &[u8], ends: Ends) -> usize {
    let (blocks, tail) = bytes.as_chunks::<BLOCK>();
    for (index, block) in blocks.iter().enumerate() {
        let found = ends.mask(block);
        if found != 0 {
            return index * BLOCK + found.trailing_zeros() as usize;
        }
    }
    blocks.len() * BLOCK + run_in_words(tail, ends)
}

#[inline(always)]
fn run_in_words(bytes: &[u8], ends: Ends) -> usize {
    let (words, tail) = bytes.as_chunks::<WORD>();
    for (index, word) in words.iter().enumerate() {
        let found = ends.first_of(u64::from_le_bytes(*word));
        if found != 0 {
            let byte = usize::try_from(found.trailing_zeros() / 8).unwrap_or_default();
            return index * WORD + byte;
        }
    }
    let rest = tail.iter().take_while(|&&byte| !ends.contains(byte)).count();
    words.len() * WORD + rest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn one_special_byte_is_found_at_every_position() {
        for length in 0..=3 * BLOCK {
            assert!(is_one_run(&vec![b'a'; length], Ends::ForJackson));
            for place in 0..length {
                for byte in 0..=u8::MAX {
                    let mut bytes = vec![b'a'; length];
                    bytes[place] = byte;
                    for ends in [Ends::InJson, Ends::ForJackson] {
                        assert_eq!(is_one_run(&bytes, ends), !ends.contains(byte), "{bytes:?}");
                    }
                }
            }
        }
    }

    proptest! {
        #[test]
        fn run_length_matches_a_byte_by_byte_search(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            for ends in [Ends::InJson, Ends::ForJackson] {
                let expected = bytes.iter().take_while(|&&byte| !ends.contains(byte)).count();
                prop_assert_eq!(run_length(&bytes, ends), expected);
            }
        }

        #[test]
        fn run_length_covers_all_text_without_special_bytes(text in "[ !#-\\[\\]-~é€]{0,60}") {
            prop_assert_eq!(run_length(text.as_bytes(), Ends::ForJackson), text.len());
        }
    }
}
