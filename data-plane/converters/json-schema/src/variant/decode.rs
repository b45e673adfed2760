//! Decodes a variant to JSON.

use towpath_connect::{ConnectorError, Decimal, Result, Struct, Value};
use towpath_json::Text;

use super::{basic, primitive};

const MAX_DEPTH: usize = 100;

/// Appends a variant's value as JSON.
///
/// # Errors
/// `Data` if the bytes are not a valid variant or its type has no JSON representation.
pub(crate) fn append(out: &mut Text, variant: &Struct) -> Result<()> {
    let [Value::Bytes(metadata), Value::Bytes(value)] = variant.values() else {
        return Err(damaged());
    };
    let names = Names::read(metadata).ok_or_else(damaged)?;
    let mut decoder = Decoder {
        out,
        names,
        written: 0,
        most: 100 * value.len() + 1000,
    };
    decoder.value(value, 0)
}

fn damaged() -> ConnectorError {
    ConnectorError::data("cannot read a Variant: its bytes are corrupt")
}

/// Reads a little-endian integer of up to four bytes.
fn integer(bytes: &[u8], at: usize, width: usize) -> Option<usize> {
    let bytes = bytes.get(at..at.checked_add(width)?)?;
    let number = bytes
        .iter()
        .rev()
        .fold(0_u32, |number, &byte| number << 8 | u32::from(byte));
    usize::try_from(number).ok()
}

/// An offset table and its data, which holds either property names or child values.
#[derive(Clone, Copy)]
struct Parts<'v> {
    offsets: &'v [u8],
    width: usize,
    count: usize,
    data: &'v [u8],
}

impl<'v> Parts<'v> {
    fn read(bytes: &'v [u8], width: usize, count: usize) -> Option<Self> {
        let length = count.checked_add(1)?.checked_mul(width)?;
        let (offsets, data) = bytes.split_at_checked(length)?;
        Some(Self {
            offsets,
            width,
            count,
            data,
        })
    }

    /// Returns the data from the start of item `index` to the end of the buffer.
    fn from(&self, index: usize) -> Option<&'v [u8]> {
        self.data
            .get(integer(self.offsets, index * self.width, self.width)?..)
    }
}

struct Names<'v>(Parts<'v>);

impl<'v> Names<'v> {
    fn read(metadata: &'v [u8]) -> Option<Self> {
        let (&header, rest) = metadata.split_first()?;
        let width = usize::from(header >> 6) + 1;
        let count = integer(rest, 0, width)?;
        Parts::read(rest.get(width..)?, width, count).map(Self)
    }

    fn get(&self, id: usize) -> Option<&'v str> {
        let Self(parts) = self;
        if id >= parts.count {
            return None;
        }
        let begin = integer(parts.offsets, id * parts.width, parts.width)?;
        let end = integer(parts.offsets, (id + 1) * parts.width, parts.width)?;
        std::str::from_utf8(parts.data.get(begin..end)?).ok()
    }
}

struct Decoder<'o, 'v> {
    out: &'o mut Text,
    names: Names<'v>,
    /// The number of values written so far. It is capped at `most`, because offsets in corrupt data can overlap.
    written: usize,
    most: usize,
}

impl<'v> Decoder<'_, 'v> {
    fn value(&mut self, bytes: &'v [u8], depth: usize) -> Result<()> {
        self.written += 1;
        if depth >= MAX_DEPTH || self.written > self.most {
            return Err(damaged());
        }
        let (&header, rest) = bytes.split_first().ok_or_else(damaged)?;
        let info = header >> 2;
        match header & 0b11 {
            basic::OBJECT => self.object(info, rest, depth),
            basic::ARRAY => self.array(info, rest, depth),
            basic::SHORT_TEXT => self.text(rest.get(..usize::from(info))),
            _ => self.primitive(info, rest),
        }
    }

    fn object(&mut self, info: u8, bytes: &'v [u8], depth: usize) -> Result<()> {
        let offset_width = usize::from(info & 0b11) + 1;
        let id_width = usize::from(info >> 2 & 0b11) + 1;
        let count_width = if info >> 4 & 1 == 1 { 4 } else { 1 };

        let parts = || {
            let count = integer(bytes, 0, count_width)?;
            let (ids, rest) = bytes
                .get(count_width..)?
                .split_at_checked(count.checked_mul(id_width)?)?;
            Some((ids, Parts::read(rest, offset_width, count)?))
        };
        let (ids, parts) = parts().ok_or_else(damaged)?;

        self.out.push(b"{");
        for index in 0..parts.count {
            self.comma(index);
            let id = integer(ids, index * id_width, id_width);
            let name = id.and_then(|id| self.names.get(id)).ok_or_else(damaged)?;
            self.out.string(name);
            self.out.push(b":");
            self.value(parts.from(index).ok_or_else(damaged)?, depth + 1)?;
        }
        self.out.push(b"}");
        Ok(())
    }

    fn array(&mut self, info: u8, bytes: &'v [u8], depth: usize) -> Result<()> {
        let offset_width = usize::from(info & 0b11) + 1;
        let count_width = if info >> 2 & 1 == 1 { 4 } else { 1 };
        let parts = || {
            let count = integer(bytes, 0, count_width)?;
            Parts::read(bytes.get(count_width..)?, offset_width, count)
        };
        let parts = parts().ok_or_else(damaged)?;
        self.out.push(b"[");
        for index in 0..parts.count {
            self.comma(index);
            self.value(parts.from(index).ok_or_else(damaged)?, depth + 1)?;
        }
        self.out.push(b"]");
        Ok(())
    }

    fn comma(&mut self, index: usize) {
        if index > 0 {
            self.out.push(b",");
        }
    }

    fn text(&mut self, bytes: Option<&[u8]>) -> Result<()> {
        let text = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok());
        self.out.string(text.ok_or_else(damaged)?);
        Ok(())
    }

    fn primitive(&mut self, kind: u8, bytes: &[u8]) -> Result<()> {
        let value = match kind {
            primitive::NULL => {
                self.out.push(b"null");
                return Ok(());
            }
            primitive::TRUE => Some(Value::Boolean(true)),
            primitive::FALSE => Some(Value::Boolean(false)),
            primitive::INT8 => bytes
                .first_chunk()
                .map(|bytes| Value::Int8(i8::from_le_bytes(*bytes))),
            primitive::INT16 => bytes
                .first_chunk()
                .map(|bytes| Value::Int16(i16::from_le_bytes(*bytes))),
            primitive::INT32 => bytes
                .first_chunk()
                .map(|bytes| Value::Int32(i32::from_le_bytes(*bytes))),
            primitive::INT64 => bytes
                .first_chunk()
                .map(|bytes| Value::Int64(i64::from_le_bytes(*bytes))),
            primitive::FLOAT => bytes
                .first_chunk()
                .map(|bytes| Value::Float32(f32::from_le_bytes(*bytes))),
            primitive::DOUBLE => bytes
                .first_chunk()
                .map(|bytes| Value::Float64(f64::from_le_bytes(*bytes))),
            primitive::DECIMAL4 => return self.decimal(bytes, 4),
            primitive::DECIMAL8 => return self.decimal(bytes, 8),
            primitive::DECIMAL16 => return self.decimal(bytes, 16),
            primitive::TEXT => return self.text(long(bytes)),
            primitive::BINARY => long(bytes).map(|bytes| Value::Bytes(bytes::Bytes::copy_from_slice(bytes))),
            other => {
                return Err(ConnectorError::data(format!(
                    "a Variant of the primitive type {other} cannot be converted to JSON"
                )));
            }
        };
        self.out.primitive(&value.ok_or_else(damaged)?)
    }

    fn decimal(&mut self, bytes: &[u8], width: usize) -> Result<()> {
        let (&scale, rest) = bytes.split_first().ok_or_else(damaged)?;
        let mut number = rest.get(..width).ok_or_else(damaged)?.to_vec();
        number.reverse();
        self.out.number(&Decimal::from_bytes(&number, i32::from(scale)));
        Ok(())
    }
}

/// Reads bytes with a four-byte length prefix.
fn long(bytes: &[u8]) -> Option<&[u8]> {
    let length = integer(bytes, 0, 4)?;
    bytes.get(4..)?.get(..length)
}
