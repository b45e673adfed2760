//! Remembers what a poll may have missed. The position is a high-water mark, but rows do not arrive in order: clocks
//! differ, applications take IDs in blocks, and replicas lag. So each poll also looks for late rows below the position.

mod ids;
mod times;

use std::sync::Arc;

use towpath_connect::{OffsetMap, OffsetValue, Value};

use super::keys::choices::Mode;
use super::offset::{LOOK_BACK, Position};
use super::settings::Settings;
pub(crate) use ids::MissingIds;
pub(crate) use times::RecentRows;

/// The rows below the position that have, or have not, been sent.
#[derive(Debug, Default)]
pub(crate) enum LookBack {
    #[default]
    Off,
    Ids(MissingIds),
    Times(Box<RecentRows>),
}

impl LookBack {
    /// Continues from a stored offset. One without [`LOOK_BACK`] means that every row below it has been sent.
    pub(crate) fn new(settings: &Settings, offset: &OffsetMap, is_exactly_once: bool) -> Self {
        let progress = &settings.progress;
        let position = Position::from_map(offset);
        let stored = match offset.get(LOOK_BACK) {
            Some(OffsetValue::String(text)) => text,
            _ => "",
        };

        match progress.mode {
            _ if progress.look_back.is_zero() => Self::Off,
            Mode::Bulk => Self::Off,
            Mode::Incrementing => {
                let last = position.incrementing.or(progress.initial_incrementing);
                Self::Ids(MissingIds::new(last, stored))
            }
            Mode::Timestamp | Mode::TimestampIncrementing => {
                let options = times::Options::new(settings, is_exactly_once);
                Self::Times(Box::new(RecentRows::new(options, position, stored)))
            }
        }
    }

    /// Records that a row is sent.
    #[inline]
    pub(crate) fn add(&mut self, row: Position, values: &[Value]) {
        match (self, row.incrementing) {
            (Self::Ids(ids), Some(id)) => ids.add(id),
            (Self::Times(rows), _) => rows.add(row, values),
            _ => {}
        }
    }

    /// Returns the value of [`LOOK_BACK`]. It is also right for the offsets of new rows that were added earlier, so a
    /// batch of new rows shares one.
    pub(crate) fn text(&mut self) -> Option<Arc<str>> {
        match self {
            Self::Off => None,
            Self::Ids(ids) => ids.text(),
            Self::Times(rows) => rows.text(),
        }
    }
}
