//! The output buffer for a record's JSON. It is reused between records, so that writing does not allocate.

use std::fmt;

use crate::scan::{Ends, STRIDE, run_length};

/// The maximum capacity that the buffer keeps between records.
const KEPT_BYTES: usize = 64 * 1024;
/// The extra capacity that [`Text::reserve`] adds for the rest of a record.
const FOLLOWING_BYTES: usize = 512;

/// A buffer of JSON text.
#[derive(Debug, Default)]
pub struct Text {
    bytes: Vec<u8>,
}

impl Text {
    /// Clears the buffer for the next record.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES);
    }

    /// Takes the contents of the buffer without copying.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// Appends bytes without escaping.
    #[inline]
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Makes room for a long piece of text and for what usually follows it.
    #[inline]
    pub(crate) fn reserve(&mut self, bytes: usize) {
        if self.bytes.capacity() - self.bytes.len() < bytes {
            // Grow by at least an eighth, so that many pieces take linear time.
            self.bytes
                .reserve_exact((bytes + FOLLOWING_BYTES).max(self.bytes.len() / 8));
        }
    }

    /// Appends `bytes`, but lets `replace` handle each byte that ends a run. `replace` gets that byte's index, appends
    /// the replacement, and returns how many bytes it has replaced, or `None` to fail.
    #[inline(always)]
    pub(crate) fn push_replacing(
        &mut self,
        bytes: &[u8],
        ends: Ends,
        mut replace: impl FnMut(&mut Self, usize) -> Option<usize>,
    ) -> Option<()> {
        // Advance by a fixed stride, so that the processor can scan the next stride while it copies this one. The
        // window is two strides long, so that every copy can have the same size.
        let mut stride = 0;
        let mut written = 0;
        while let Some(window) = bytes[stride..].first_chunk::<{ 2 * STRIDE }>() {
            let mut found = ends.stride_mask(window.first_chunk()?);
            while found != 0 {
                let index = stride + found.trailing_zeros() as usize;
                found &= found - 1;
                if index >= written {
                    self.push_start::<STRIDE>(window[written - stride..].first_chunk()?, index - written);
                    written = index + replace(self, index)?;
                }
            }

            let end = stride + STRIDE;
            if written < end {
                self.push_start::<STRIDE>(window[written - stride..].first_chunk()?, end - written);
                written = end;
            }
            stride = end;
        }

        loop {
            let index = written + run_length(&bytes[written..], ends);
            self.push_short(&bytes[written..index]);
            if index == bytes.len() {
                return Some(());
            }
            written = index + replace(self, index)?;
        }
    }

    /// Appends the first `length` bytes of `block`. It copies the whole block and then truncates, because a fixed-size
    /// copy needs no call to `memcpy`.
    #[inline(always)]
    pub(crate) fn push_start<const N: usize>(&mut self, block: &[u8; N], length: usize) {
        let end = self.bytes.len() + length;
        self.bytes.extend_from_slice(block);
        self.bytes.truncate(end);
    }

    /// Like [`Self::push`], but faster for a few bytes: copies of a fixed size need no call to `memcpy`.
    #[inline(always)]
    pub(crate) fn push_short(&mut self, bytes: &[u8]) {
        if bytes.len() > 32 {
            self.push(bytes);
        } else if !(self.push_ends::<16>(bytes) || self.push_ends::<8>(bytes) || self.push_ends::<4>(bytes)) {
            bytes.iter().for_each(|byte| self.bytes.push(*byte));
        }
    }

    /// Appends `N` to `2 * N` bytes as two pieces that may overlap. Returns false if there are fewer than `N` bytes.
    #[inline(always)]
    fn push_ends<const N: usize>(&mut self, bytes: &[u8]) -> bool {
        let (Some(first), Some(last)) = (bytes.first_chunk::<N>(), bytes.last_chunk::<N>()) else {
            return false;
        };
        let start = self.bytes.len();
        self.bytes.extend_from_slice(first);
        self.bytes.truncate(start + bytes.len() - N);
        self.bytes.extend_from_slice(last);
        true
    }

    /// Appends a byte without escaping.
    #[inline]
    pub fn push_byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Appends `length` zero bytes and returns them for the caller to fill.
    pub(crate) fn grow(&mut self, length: usize) -> &mut [u8] {
        let start = self.bytes.len();
        self.bytes.resize(start + length, 0);
        &mut self.bytes[start..]
    }

    /// The bytes written so far.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Creates a buffer that appends to `bytes`.
impl From<Vec<u8>> for Text {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes }
    }
}

impl AsMut<Vec<u8>> for Text {
    fn as_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl fmt::Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text.as_bytes());
        Ok(())
    }
}
