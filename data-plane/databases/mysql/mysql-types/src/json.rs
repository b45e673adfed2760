//! Converts MySQL's binary JSON to text.

mod diff;
mod writer;

use crate::number::little_endian;
use crate::{Parsed, ValueError};
use diff::Node;
use writer::Writer;

/// The deepest nesting that is read. The server allows 100 levels.
const MAX_DEPTH: usize = 128;

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
/// A value of an SQL type that JSON does not have.
const OPAQUE: u8 = 15;

/// The format of a document's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    /// The format of Debezium's stream, which has no spaces and drops the types of opaque values.
    Debezium,
    /// The format of a query's result, and so of a snapshot.
    Server,
}

pub(crate) fn to_text(document: &[u8], notation: Notation) -> Parsed {
    let mut writer = Writer::new(document.len(), notation);
    writer.value(Encoded::from_document(document), 0)?;
    Ok(writer.finish())
}

/// Returns the text of `old` after a partial update.
pub(crate) fn patched_text(old: &[u8], diff: &[u8], notation: Notation) -> Parsed {
    let mut root = Node::Encoded(Encoded::from_document(old));
    root.apply(diff).ok_or(ValueError::JsonDiff)?;
    let mut writer = Writer::new(old.len() + diff.len(), notation);
    root.write(&mut writer, 0)?;
    Ok(writer.finish())
}

/// A value in the binary format.
#[derive(Clone, Copy)]
struct Encoded<'a> {
    tag: u8,
    /// The bytes from the start of the value. They can continue after its end.
    data: &'a [u8],
}

impl<'a> Encoded<'a> {
    /// Returns the root value of a document. The server reads an empty document as null.
    fn from_document(document: &'a [u8]) -> Self {
        let (&tag, data) = document.split_first().unwrap_or((&LITERAL, &[0]));
        Self { tag, data }
    }

    /// Parses the value as an object or an array. Returns `None` for a scalar.
    fn container(self) -> Parsed<Option<Container<'a>>> {
        let (is_object, width) = match self.tag {
            SMALL_OBJECT => (true, 2),
            LARGE_OBJECT => (true, 4),
            SMALL_ARRAY => (false, 2),
            LARGE_ARRAY => (false, 4),
            _ => return Ok(None),
        };

        let count = size_at(self.data, 0, width)?;
        let size = size_at(self.data, width, width)?;
        let data = self.data.get(..size).filter(|_| count < size);
        let data = data.ok_or(ValueError::Malformed)?;
        Ok(Some(Container {
            data,
            count,
            width,
            is_object,
        }))
    }
}

/// An object or an array: its count and size, an entry for each key, an entry for each value, and then the data.
struct Container<'a> {
    data: &'a [u8],
    count: usize,
    /// The size of counts and offsets.
    width: usize,
    is_object: bool,
}

impl<'a> Container<'a> {
    /// Returns the position of a key's entry. The entry holds an offset and a two-byte length.
    fn key_entry(&self, index: usize) -> usize {
        2 * self.width + index * (self.width + 2)
    }

    /// Returns the key at `index`, or `None` if the container is an array.
    fn key(&self, index: usize) -> Parsed<Option<&'a [u8]>> {
        if !self.is_object {
            return Ok(None);
        }
        let entry = self.key_entry(index);
        let offset = size_at(self.data, entry, self.width)?;
        let length = size_at(self.data, entry + self.width, 2)?;
        slice(self.data, offset, length).map(Some)
    }

    fn value(&self, index: usize) -> Parsed<Encoded<'a>> {
        let entries = self.key_entry(if self.is_object { self.count } else { 0 });
        let entry = slice(self.data, entries + index * (1 + self.width), 1 + self.width)?;
        let (&tag, field) = entry.split_first().ok_or(ValueError::Malformed)?;
        // A value that is no larger than an offset is stored inline, in place of the offset.
        let data = match (tag, self.width) {
            (LITERAL | INT16 | UINT16, _) | (INT32 | UINT32, 4) => field,
            _ => self
                .data
                .get(size_at(field, 0, self.width)?..)
                .ok_or(ValueError::Malformed)?,
        };
        Ok(Encoded { tag, data })
    }
}

fn slice(data: &[u8], start: usize, length: usize) -> Parsed<&[u8]> {
    let slice = data.get(start..).and_then(|rest| rest.get(..length));
    slice.ok_or(ValueError::Malformed)
}

fn size_at(data: &[u8], start: usize, width: usize) -> Parsed<usize> {
    usize::try_from(little_endian(slice(data, start, width)?)?).map_err(|_| ValueError::Malformed)
}
