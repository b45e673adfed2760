//! Table maps, which tell how the following rows of a table are encoded.

use std::sync::Arc;

use self::column_type as kind;
use super::optional_metadata::{ColumnAttributes, attributes, column_names};
use crate::Flavor;
use crate::cursor::{Cursor, DecodeError, text};

/// The values of [`LoggedColumn::kind`]: the servers' `MYSQL_TYPE_*`.
pub mod column_type {
    pub const TINY: u8 = 1;
    pub const SHORT: u8 = 2;
    pub const LONG: u8 = 3;
    pub const FLOAT: u8 = 4;
    pub const DOUBLE: u8 = 5;
    pub const NULL: u8 = 6;
    pub const TIMESTAMP: u8 = 7;
    pub const LONGLONG: u8 = 8;
    pub const INT24: u8 = 9;
    pub const DATE: u8 = 10;
    pub const TIME: u8 = 11;
    pub const DATETIME: u8 = 12;
    pub const YEAR: u8 = 13;
    pub const NEWDATE: u8 = 14;
    pub const VARCHAR: u8 = 15;
    pub const BIT: u8 = 16;
    pub const TIMESTAMP2: u8 = 17;
    pub const DATETIME2: u8 = 18;
    pub const TIME2: u8 = 19;
    /// MariaDB's `COMPRESSED` columns; see [`crate::decompress_column`].
    pub const BLOB_COMPRESSED: u8 = 140;
    pub const VARCHAR_COMPRESSED: u8 = 141;
    pub const VECTOR: u8 = 242;
    pub const JSON: u8 = 245;
    pub const NEWDECIMAL: u8 = 246;
    pub const ENUM: u8 = 247;
    pub const SET: u8 = 248;
    /// Every size of `BLOB` and `TEXT`.
    pub const BLOB: u8 = 252;
    pub const VAR_STRING: u8 = 253;
    /// `CHAR` and `BINARY`, whose values are logged without their padding.
    pub const STRING: u8 = 254;
    pub const GEOMETRY: u8 = 255;
}

/// A table as the binlog describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableMap {
    pub id: u64,
    pub database: String,
    pub table: String,
    pub columns: Vec<LoggedColumn>,
    /// The column names, which are logged only with `binlog_row_metadata=FULL`.
    pub names: Option<Vec<String>>,
    /// One entry for each column.
    pub attributes: Vec<ColumnAttributes>,
}

/// A column as the binlog describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedColumn {
    /// A [`column_type`]. `ENUM` and `SET`, which the log disguises as `STRING`, are resolved.
    pub kind: u8,
    /// | Type | Meaning |
    /// |---|---|
    /// | `VARCHAR`, `VAR_STRING`, `STRING`, `VARCHAR_COMPRESSED` | the maximum length in bytes |
    /// | `ENUM`, `SET`, `FLOAT`, `DOUBLE` | the size of a value |
    /// | `BLOB`, `BLOB_COMPRESSED`, `JSON`, `GEOMETRY`, `VECTOR` | the size of the length prefix |
    /// | `NEWDECIMAL` | `precision << 8 \| scale` |
    /// | `BIT` | `bits / 8 << 8 \| bits % 8` |
    /// | `TIMESTAMP2`, `DATETIME2`, `TIME2` | the number of fractional digits |
    /// | others, and every column from the first of an unknown type | 0 |
    pub metadata: u16,
    pub is_nullable: bool,
}

/// How to find the end of a value: it has a fixed size, or a length prefix of that size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) bytes: u8,
    pub(super) is_prefix: bool,
    pub(super) is_json: bool,
}

/// A table map, and what is needed to split its rows into cells.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) map: Arc<TableMap>,
    /// The event after the table id and the flags, to recognize a repeated map.
    pub(super) encoded: Box<[u8]>,
    /// The extent of each column. The list ends before the first column of an unknown type.
    pub(super) extents: Vec<Extent>,
    pub(super) json_columns: u64,
    /// The first column in one of MariaDB's old temporal formats, whose size depends on a precision that is not logged.
    pub(super) old_temporal: Option<usize>,
}

impl Layout {
    pub(super) fn parse(flavor: Flavor, id: u64, encoded: &[u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor(encoded);
        let database = text(cursor.prefixed(1)?);
        let _terminator = cursor.u8()?;
        let table = text(cursor.prefixed(1)?);
        let _terminator = cursor.u8()?;
        let kinds = cursor.packed_bytes()?;
        let mut metadata = Cursor(cursor.packed_bytes()?);
        let nullable = cursor.bytes(kinds.len().div_ceil(8) as u64)?;

        let mut columns = Vec::with_capacity(kinds.len());
        let mut extents = Vec::with_capacity(kinds.len());
        for (index, kind) in kinds.iter().enumerate() {
            let mut column = LoggedColumn {
                kind: *kind,
                metadata: 0,
                is_nullable: is_set(nullable, index),
            };
            // Stop reading metadata after a column of an unknown type, because the size of that column's metadata is
            // unknown.
            if extents.len() == index && column.read_metadata(&mut metadata).is_ok() {
                extents.extend(column.extent());
            }
            columns.push(column);
        }

        let is_old_temporal =
            |column: &LoggedColumn| matches!(column.kind, kind::TIMESTAMP | kind::TIME | kind::DATETIME);
        Ok(Self {
            encoded: encoded.into(),
            json_columns: extents.iter().filter(|extent| extent.is_json).count() as u64,
            old_temporal: columns
                .iter()
                .position(is_old_temporal)
                .filter(|_| flavor == Flavor::MariaDb),
            extents,
            map: Arc::new(TableMap {
                id,
                database,
                table,
                names: column_names(cursor).filter(|names| names.len() == columns.len()),
                attributes: attributes(cursor, &columns),
                columns,
            }),
        })
    }
}

#[inline]
pub(super) fn is_set(bitmap: &[u8], index: usize) -> bool {
    bitmap
        .get(index / 8)
        .is_some_and(|byte| byte >> (index % 8) & 1 != 0)
}

impl LoggedColumn {
    fn read_metadata(&mut self, metadata: &mut Cursor<'_>) -> Result<(), DecodeError> {
        self.metadata = match self.kind {
            kind::FLOAT | kind::DOUBLE | kind::TIMESTAMP2 | kind::DATETIME2 | kind::TIME2 => {
                metadata.u8()?.into()
            }
            kind::BLOB | kind::BLOB_COMPRESSED | kind::JSON | kind::GEOMETRY | kind::VECTOR => {
                metadata.u8()?.into()
            }
            kind::VARCHAR | kind::VARCHAR_COMPRESSED | kind::BIT => metadata.u16()?,
            kind::NEWDECIMAL => u16::from_be_bytes(metadata.array()?),
            kind::STRING | kind::VAR_STRING | kind::ENUM | kind::SET => {
                // Two bits of the real type hold the inverted upper bits of the length.
                let [real, length] = metadata.array()?;
                self.kind = real | 0x30;
                u16::from(!real & 0x30) << 4 | u16::from(length)
            }
            _ => 0,
        };
        Ok(())
    }

    /// Returns how to find the end of a value, or `None` for an unknown type or invalid metadata.
    fn extent(self) -> Option<Extent> {
        let [high, low] = self.metadata.to_be_bytes();
        let (bytes, is_prefix) = match self.kind {
            kind::NULL => (0, false),
            kind::TINY | kind::YEAR => (1, false),
            kind::SHORT => (2, false),
            kind::INT24 | kind::DATE | kind::NEWDATE | kind::TIME => (3, false),
            kind::LONG | kind::FLOAT | kind::TIMESTAMP => (4, false),
            kind::LONGLONG | kind::DOUBLE | kind::DATETIME => (8, false),
            kind::TIME2 if low <= 6 => (3 + low.div_ceil(2), false),
            kind::TIMESTAMP2 if low <= 6 => (4 + low.div_ceil(2), false),
            kind::DATETIME2 if low <= 6 => (5 + low.div_ceil(2), false),
            kind::BIT if high <= 8 => (high + u8::from(low > 0), false),
            kind::ENUM | kind::SET if self.metadata <= 8 => (low, false),
            kind::NEWDECIMAL if low <= high => (decimal_bytes(high - low) + decimal_bytes(low), false),
            kind::VARCHAR | kind::VARCHAR_COMPRESSED | kind::VAR_STRING | kind::STRING => {
                (1 + u8::from(high > 0), true)
            }
            kind::BLOB | kind::BLOB_COMPRESSED | kind::JSON | kind::GEOMETRY | kind::VECTOR
                if (1..=4).contains(&low) =>
            {
                (low, true)
            }
            _ => return None,
        };

        Some(Extent {
            bytes,
            is_prefix,
            is_json: self.kind == kind::JSON,
        })
    }
}

/// Returns the encoded size of this many decimal digits: four bytes for every nine digits, and a byte for every two of
/// the rest.
fn decimal_bytes(digits: u8) -> u8 {
    digits / 9 * 4 + (digits % 9).div_ceil(2)
}
