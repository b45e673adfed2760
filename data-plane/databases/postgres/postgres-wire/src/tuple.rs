//! The values of one row, in text format, as a slice of the read buffer.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};

use crate::cursor::{Cursor, DecodeError};

/// The value of one column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    Null,
    /// A TOAST value that an update did not change. The server does not send it.
    Unchanged,
    Text(&'a [u8]),
}

/// A row of a query result or a `pgoutput` tuple. Its structure was validated when it was parsed. It keeps the whole
/// read buffer alive, so copy values that are retained for long.
#[derive(Clone)]
pub struct Tuple {
    /// The encoded cells, without the column count.
    buffer: Bytes,
    len: u16,
    encoding: Encoding,
}

#[derive(Clone, Copy)]
enum Encoding {
    /// Each cell is a length and the text. The length -1 means null.
    DataRow,
    /// Each cell is a kind byte, followed by a length and the text if the kind is `t`.
    Pgoutput,
}

impl Encoding {
    #[inline]
    fn read<'a>(self, cursor: &mut Cursor<'a>) -> Result<Cell<'a>, DecodeError> {
        let length = match self {
            Self::DataRow => match cursor.u32()? {
                u32::MAX => return Ok(Cell::Null),
                length => length,
            },
            Self::Pgoutput => match cursor.u8()? {
                b't' => cursor.u32()?,
                b'n' => return Ok(Cell::Null),
                b'u' => return Ok(Cell::Unchanged),
                other => return Err(DecodeError::Unknown("column kind", other)),
            },
        };
        cursor.bytes(length).map(Cell::Text)
    }

    /// Validates the tuple at the start of `bytes`. Returns its column count and its size, which includes the count.
    #[inline]
    fn measure(self, bytes: &[u8]) -> Result<(u16, usize), DecodeError> {
        let mut cursor = Cursor(bytes);
        let len = cursor.u16()?;
        for _ in 0..len {
            self.read(&mut cursor)?;
        }
        Ok((len, bytes.len() - cursor.0.len()))
    }

    /// Parses a tuple that takes up all of `buffer`.
    #[inline]
    fn parse(self, mut buffer: Bytes) -> Result<Tuple, DecodeError> {
        let (len, size) = self.measure(&buffer)?;
        if size != buffer.len() {
            return Err(DecodeError::TrailingBytes);
        }
        buffer.advance(size_of::<u16>());
        Ok(Tuple {
            buffer,
            len,
            encoding: self,
        })
    }
}

impl Tuple {
    /// Builds a tuple from copies of `cells`. Returns `None` if they exceed the protocol's limits.
    pub fn from_cells(cells: &[Cell<'_>]) -> Option<Self> {
        let mut buffer = Vec::new();
        for cell in cells {
            match cell {
                Cell::Null => buffer.push(b'n'),
                Cell::Unchanged => buffer.push(b'u'),
                Cell::Text(text) => {
                    buffer.push(b't');
                    buffer.put_u32(text.len().try_into().ok()?);
                    buffer.extend_from_slice(text);
                }
            }
        }
        Some(Self {
            buffer: buffer.into(),
            len: cells.len().try_into().ok()?,
            encoding: Encoding::Pgoutput,
        })
    }

    #[inline]
    pub(crate) fn from_data_row(body: Bytes) -> Result<Self, DecodeError> {
        Encoding::DataRow.parse(body)
    }

    /// Parses the last tuple of a `pgoutput` message.
    #[inline]
    pub(crate) fn from_pgoutput(rest: Bytes) -> Result<Self, DecodeError> {
        Encoding::Pgoutput.parse(rest)
    }

    /// Removes a `pgoutput` tuple from the start of `rest`.
    #[inline]
    pub(crate) fn split_from(rest: &mut Bytes) -> Result<Self, DecodeError> {
        let encoding = Encoding::Pgoutput;
        let (len, size) = encoding.measure(rest)?;
        let mut buffer = rest.split_to(size);
        buffer.advance(size_of::<u16>());
        Ok(Self {
            buffer,
            len,
            encoding,
        })
    }

    /// The number of columns.
    #[inline]
    pub fn len(&self) -> usize {
        self.len.into()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        let mut cursor = Cursor(&self.buffer);
        let encoding = self.encoding;
        // The buffer was validated, so reading fails only at its end.
        std::iter::from_fn(move || encoding.read(&mut cursor).ok())
    }

    /// The buffer that contains the text of all cells, for [`Bytes::slice_ref`].
    #[inline]
    pub fn buffer(&self) -> &Bytes {
        &self.buffer
    }

    /// The text of a column, or `None` if it is null, unchanged, out of range or not UTF-8. Takes linear time.
    pub fn text(&self, index: usize) -> Option<&str> {
        match self.cells().nth(index)? {
            Cell::Text(text) => str::from_utf8(text).ok(),
            Cell::Null | Cell::Unchanged => None,
        }
    }

    /// The size of the encoded cells.
    #[inline]
    pub fn byte_len(&self) -> usize {
        self.buffer.len()
    }
}

impl PartialEq for Tuple {
    fn eq(&self, other: &Self) -> bool {
        self.cells().eq(other.cells())
    }
}

/// Omits the values, which must not reach a log.
impl fmt::Debug for Tuple {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tuple({} columns, {} bytes)", self.len, self.buffer.len())
    }
}
