//! Rows events, which are split into images and cells only on request.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::compression::inflate;
use super::table_map::{Extent, Layout, TableMap, is_set};
use crate::cursor::{Cursor, DecodeError};
use crate::error::Error;

/// The bit of an image's options which says that a bitmap of partial JSON values follows.
const PARTIAL_JSON: u64 = 1;
/// The byte index of an event's flags, which follow its table ID.
const FLAGS_INDEX: usize = 6;
const NO_FOREIGN_KEY_CHECKS: u8 = 2;

/// What happened to the rows of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowsKind {
    Write,
    Update,
    Delete,
}

/// One column of a row image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    /// The column is not in the image, because `binlog_row_image` is not `FULL`.
    Absent,
    Null,
    /// The value in the binlog's format, without its length prefix.
    Value(&'a [u8]),
    /// The changes to the JSON value in the before image, without their length prefix. Empty if it is unchanged.
    JsonDiff(&'a [u8]),
}

/// The variant of a rows event.
#[derive(Clone, Copy)]
pub(super) struct Format {
    kind: RowsKind,
    /// Version 2 has a block of extra data.
    has_extra_data: bool,
    is_compressed: bool,
    /// Whether each after image starts with options.
    is_partial: bool,
}

impl Format {
    #[inline]
    pub(super) fn from_event_type(event_type: u8) -> Option<Self> {
        const PARTIAL_UPDATE: u8 = 39;
        let kind = match event_type {
            23 | 30 | 166 | 169 => RowsKind::Write,
            24 | 31 | 167 | 170 | PARTIAL_UPDATE => RowsKind::Update,
            25 | 32 | 168 | 171 => RowsKind::Delete,
            _ => return None,
        };
        Some(Self {
            kind,
            has_extra_data: matches!(event_type, 30..=PARTIAL_UPDATE | 169..),
            is_compressed: event_type >= 166,
            is_partial: event_type == PARTIAL_UPDATE,
        })
    }

    /// Reads the fields before the bitmaps, and returns the number of columns.
    #[inline]
    fn read_width(self, cursor: &mut Cursor<'_>) -> Result<u64, DecodeError> {
        let _table_id_and_flags = cursor.u64()?;
        if self.has_extra_data {
            let length = cursor
                .u16()?
                .checked_sub(2)
                .ok_or(DecodeError::Invalid("length"))?;
            cursor.bytes(length.into())?;
        }
        cursor.packed()
    }
}

/// Which columns an image has.
#[derive(Clone)]
struct Presence {
    /// The bitmap of present columns, or `None` if all columns are present.
    bitmap: Option<Bytes>,
    null_bitmap_bytes: usize,
}

impl Presence {
    #[inline]
    fn read(cursor: &mut Cursor<'_>, body: &Bytes, width: u64) -> Result<Self, DecodeError> {
        let bitmap = cursor.bytes(width.div_ceil(8))?;
        // The unused bits of the last byte can have any value.
        let padding = bitmap
            .last()
            .filter(|_| !width.is_multiple_of(8))
            .map_or(0, |last| last >> (width % 8));
        let ones: usize = bitmap.iter().map(|byte| byte.count_ones() as usize).sum();
        let count = ones - padding.count_ones() as usize;
        Ok(Self {
            bitmap: (count as u64 != width).then(|| body.slice_ref(bitmap)),
            null_bitmap_bytes: count.div_ceil(8),
        })
    }
}

/// The rows that one event changes in one table.
#[derive(Clone)]
pub struct Rows {
    layout: Arc<Layout>,
    format: Format,
    width: u64,
    first: Presence,
    /// The columns of an update's after images.
    second: Option<Presence>,
    /// The images that have not been returned yet.
    data: Bytes,
    expects_after_image: bool,
    assumes_whole_seconds: bool,
    checks_foreign_keys: bool,
}

/// Omits the values, which may be confidential.
impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableMap { database, table, .. } = &**self.table();
        write!(
            f,
            "Rows({:?} {database}.{table}, {} bytes)",
            self.kind(),
            self.data.len()
        )
    }
}

impl Rows {
    #[inline]
    pub(super) fn parse(format: Format, layout: &Arc<Layout>, mut body: Bytes) -> Result<Self, DecodeError> {
        let mut cursor = Cursor(&body);
        let width = format.read_width(&mut cursor)?;
        let checks_foreign_keys = body[FLAGS_INDEX] & NO_FOREIGN_KEY_CHECKS == 0;
        let first = Presence::read(&mut cursor, &body, width)?;
        let second = match format.kind {
            RowsKind::Update => Some(Presence::read(&mut cursor, &body, width)?),
            RowsKind::Write | RowsKind::Delete => None,
        };

        if format.is_compressed {
            body = inflate(cursor.0, true)?.into();
        } else {
            body.advance(body.len() - cursor.0.len());
        }

        Ok(Self {
            layout: Arc::clone(layout),
            format,
            width,
            first,
            second,
            data: body,
            expects_after_image: false,
            assumes_whole_seconds: false,
            checks_foreign_keys,
        })
    }

    pub(super) fn has_no_columns(format: Format, body: &[u8]) -> bool {
        format.read_width(&mut Cursor(body)) == Ok(0)
    }

    #[inline]
    pub fn table(&self) -> &Arc<TableMap> {
        &self.layout.map
    }

    #[inline]
    pub fn kind(&self) -> RowsKind {
        self.format.kind
    }

    /// Whether the session had `foreign_key_checks` on. Otherwise the changes did not cascade.
    pub fn checks_foreign_keys(&self) -> bool {
        self.checks_foreign_keys
    }

    /// Whether the first image of each row lacks any column.
    #[inline]
    pub fn omits_columns(&self) -> bool {
        self.first.bitmap.is_some()
    }

    /// Whether no image has the column.
    pub fn omits(&self, column: usize) -> bool {
        let mut bitmaps = self
            .second
            .iter()
            .chain([&self.first])
            .map(|presence| &presence.bitmap);
        bitmaps.all(|bitmap| bitmap.as_ref().is_some_and(|bitmap| !is_set(bitmap, column)))
    }

    /// The size of the images that have not been returned yet.
    pub fn byte_len(&self) -> usize {
        self.data.len()
    }

    /// Declares that no column of the types `TIME`, `DATETIME` and `TIMESTAMP` (as opposed to `TIME2` and so on) has
    /// fractional digits. MariaDB does not log this, so such rows cannot be read otherwise.
    pub fn assume_whole_seconds(&mut self) {
        self.assumes_whole_seconds = true;
    }

    /// Returns the next image. An update has two for each row: before, after.
    ///
    /// # Errors
    /// If the table has a column of an unknown size, or the image does not match the table map.
    #[inline]
    pub fn next_image(&mut self) -> Result<Option<Image>, Error> {
        if self.data.is_empty() && !self.expects_after_image {
            return Ok(None);
        }
        let layout = &self.layout;
        if layout.extents.len() != layout.map.columns.len()
            || (layout.old_temporal.is_some() && !self.assumes_whole_seconds)
        {
            return Err(self.unsupported());
        }
        self.split_image().map(Some).map_err(|error| {
            self.failure(format_args!(
                "the event {error}; check the binlog with `mysqlbinlog`, and take a new snapshot if it is damaged"
            ))
        })
    }

    #[inline]
    fn split_image(&mut self) -> Result<Image, DecodeError> {
        let presence = self
            .second
            .as_ref()
            .filter(|_| self.expects_after_image)
            .unwrap_or(&self.first);

        // Reject rows without any column, because reading them would never use up the data.
        let has_columns = self
            .second
            .iter()
            .chain([&self.first])
            .any(|presence| presence.null_bitmap_bytes > 0);
        if self.width != self.layout.extents.len() as u64 || !has_columns {
            return Err(DecodeError::Invalid("number of columns"));
        }

        let has_options = self.format.is_partial && self.expects_after_image;
        let mut cells = Cells::new(&self.data, &self.layout, presence, has_options)?;
        while let Some(extent) = cells.extents.next() {
            cells.read(*extent)?;
        }
        let length = self.data.len() - cells.values.0.len();

        let image = Image {
            presence: presence.clone(),
            data: self.data.split_to(length),
            layout: Arc::clone(&self.layout),
            has_options,
        };
        self.expects_after_image = self.second.is_some() && !self.expects_after_image;
        Ok(image)
    }

    #[cold]
    fn unsupported(&self) -> Error {
        let index = self.layout.extents.len();
        match self.table().columns.get(index) {
            Some(column) => self.failure(format_args!(
                "column {} has the unknown binlog type {}; change the column's type, or exclude the table",
                index + 1,
                column.kind
            )),
            None => self.failure(format_args!(
                "column {} has the temporal format of MariaDB 5.3, whose size the binlog does not state; convert the \
                 table with ALTER TABLE ... FORCE while `mysql56_temporal_format` is on, and take a new snapshot",
                self.layout.old_temporal.unwrap_or_default() + 1
            )),
        }
    }

    #[cold]
    fn failure(&self, reason: fmt::Arguments<'_>) -> Error {
        let TableMap { database, table, .. } = &**self.table();
        Error::permanent(format!(
            "cannot read the changes of `{database}`.`{table}`: {reason}"
        ))
    }
}

/// A validated row before or after a change. Cloning it copies no data.
#[derive(Clone)]
pub struct Image {
    data: Bytes,
    layout: Arc<Layout>,
    presence: Presence,
    has_options: bool,
}

/// Omits the values, which may be confidential.
impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Image({} bytes)", self.data.len())
    }
}

impl Image {
    /// One cell for each column of the table map. The values are slices of [`Self::buffer`].
    #[inline]
    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        let mut cells = Cells::new(&self.data, &self.layout, &self.presence, self.has_options).ok();
        std::iter::from_fn(move || {
            let cells = cells.as_mut()?;
            let extent = cells.extents.next()?;
            cells.read(*extent).ok()
        })
    }

    #[inline]
    pub fn buffer(&self) -> &Bytes {
        &self.data
    }

    /// The size of the image in the binlog.
    #[inline]
    pub fn byte_len(&self) -> usize {
        self.data.len()
    }
}

/// A bitmap that is read one bit after the other.
struct Bits<'a> {
    bitmap: &'a [u8],
    index: usize,
}

impl<'a> Bits<'a> {
    #[inline]
    fn new(bitmap: &'a [u8]) -> Self {
        Self { bitmap, index: 0 }
    }

    #[inline]
    fn read(&mut self) -> bool {
        self.index += 1;
        is_set(self.bitmap, self.index - 1)
    }
}

struct Cells<'a> {
    extents: std::slice::Iter<'a, Extent>,
    present: Option<Bits<'a>>,
    /// One bit for each JSON column, whether or not it is present.
    partial: Bits<'a>,
    /// One bit for each present column.
    nulls: Bits<'a>,
    values: Cursor<'a>,
}

impl<'a> Cells<'a> {
    #[inline]
    fn new(
        data: &'a [u8],
        layout: &'a Layout,
        presence: &'a Presence,
        has_options: bool,
    ) -> Result<Self, DecodeError> {
        let mut values = Cursor(data);
        let partial: &[u8] = match if has_options { values.packed()? } else { 0 } {
            0 => &[],
            PARTIAL_JSON => values.bytes(layout.json_columns.div_ceil(8))?,
            options => return Err(DecodeError::Unknown("value options", options)),
        };
        Ok(Self {
            extents: layout.extents.iter(),
            present: presence.bitmap.as_deref().map(Bits::new),
            partial: Bits::new(partial),
            nulls: Bits::new(values.bytes(presence.null_bitmap_bytes as u64)?),
            values,
        })
    }

    #[inline]
    fn read(&mut self, extent: Extent) -> Result<Cell<'a>, DecodeError> {
        let is_partial = extent.is_json && self.partial.read();
        if self.present.as_mut().is_some_and(|present| !present.read()) {
            return Ok(Cell::Absent);
        }
        if self.nulls.read() {
            return Ok(Cell::Null);
        }
        let value = if extent.is_prefix {
            self.values.prefixed(extent.bytes)?
        } else {
            self.values.bytes(extent.bytes.into())?
        };
        Ok(if is_partial {
            Cell::JsonDiff(value)
        } else {
            Cell::Value(value)
        })
    }
}
