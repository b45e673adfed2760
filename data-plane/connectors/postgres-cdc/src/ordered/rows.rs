//! Encodes the server's rows as the stream's cells.

use bytes::BufMut;
use towpath_cdc::TextMask;
use towpath_copy::cells;
use towpath_postgres_wire::Cell;

/// What happens to the cells of one column.
#[derive(Clone)]
pub(super) enum Treatment {
    Keep,
    Skip,
    Mask(TextMask),
}

#[derive(Clone)]
pub(crate) struct RowEncoder(Vec<Treatment>);

impl RowEncoder {
    pub(super) fn new(treatments: Vec<Treatment>) -> Self {
        Self(treatments)
    }

    /// Appends one row.
    #[inline]
    pub(crate) fn encode<'a>(&self, row: impl Iterator<Item = Cell<'a>>, out: &mut impl BufMut) {
        for (treatment, cell) in self.0.iter().zip(row) {
            let text = if let Cell::Text(text) = cell {
                Some(text)
            } else {
                None
            };
            match treatment {
                Treatment::Skip => {}
                _ if matches!(cell, Cell::Unchanged) => cells::Cell::Unchanged.write(out),
                Treatment::Keep => cells::Cell::from(text).write(out),
                Treatment::Mask(mask) => cells::Cell::from(mask.apply(text).as_deref()).write(out),
            }
        }
    }
}
