//! A row of a query's result, in the text protocol.

use std::fmt;

use bytes::Bytes;

use crate::cursor::{Cursor, DecodeError};

const NULL: u8 = 0xFB;

/// A validated row. Cloning it copies no data.
#[derive(Clone)]
pub struct TextRow {
    data: Bytes,
    len: usize,
}

/// Omits the values, which may be confidential.
impl fmt::Debug for TextRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TextRow({} cells)", self.len)
    }
}

#[inline]
fn cell<'a>(cursor: &mut Cursor<'a>) -> Result<Option<&'a [u8]>, DecodeError> {
    if let [NULL, rest @ ..] = cursor.0 {
        cursor.0 = rest;
        return Ok(None);
    }
    cursor.packed_bytes().map(Some)
}

impl TextRow {
    #[inline]
    pub(crate) fn new(data: Bytes, len: usize) -> Result<Self, DecodeError> {
        let mut cursor = Cursor(&data);
        for _ in 0..len {
            cell(&mut cursor)?;
        }
        cursor.finish()?;
        Ok(Self { data, len })
    }

    /// The number of cells.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The cells, which are slices of [`Self::buffer`]. `None` is NULL.
    #[inline]
    pub fn cells(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut cursor = Cursor(&self.data);
        std::iter::from_fn(move || cell(&mut cursor).ok())
    }

    /// The text of a cell. `None` if it is NULL, missing or not UTF-8.
    pub fn text(&self, index: usize) -> Option<&str> {
        str::from_utf8(self.cells().nth(index)??).ok()
    }

    pub fn buffer(&self) -> &Bytes {
        &self.data
    }

    /// The size of the row on the wire.
    pub fn byte_len(&self) -> usize {
        self.data.len()
    }
}
