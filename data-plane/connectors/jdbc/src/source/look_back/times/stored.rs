//! The summaries of the window as an offset holds them: `SLICE_MS FLOOR NANOS/ID SLICE:COUNT:CHECKSUM ...`. `NANOS/ID` is
//! the last row that they include. Slices are counted from the floor, and checksums are hexadecimal.

use std::fmt;

use towpath_java_time::moment::Moment;

use super::Summary;
use crate::source::offset::Position;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) slice_ms: i64,
    pub(super) floor: i64,
    pub(super) newest: Position,
    pub(super) summaries: Vec<(i64, Summary)>,
}

impl Stored {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let slice_ms = words.next()?.parse().ok()?;
        let floor: i64 = words.next()?.parse().ok()?;

        let (nanos, id) = words.next()?.split_once('/')?;
        let nanos: i128 = nanos.parse().ok()?;
        let seconds = nanos.div_euclid(NANOS_PER_SECOND).try_into().ok()?;
        let newest = Position {
            timestamp: Some(Moment::new(
                seconds,
                nanos.rem_euclid(NANOS_PER_SECOND).try_into().ok()?,
            )),
            incrementing: id.parse().ok(),
        };

        let summary = |word: &str| {
            let mut parts = word.split(':');
            let index = floor.checked_add(parts.next()?.parse().ok()?)?;
            let count = parts.next()?.parse().ok()?;
            let checksum = u32::from_str_radix(parts.next()?, 16).ok()?;
            Some((index, Summary { count, checksum }))
        };
        let summaries = words.map(summary).collect::<Option<_>>()?;
        Some(Self {
            slice_ms,
            floor,
            newest,
            summaries,
        })
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.newest.timestamp.unwrap_or_default().total_nanos();
        write!(f, "{} {} {nanos}/", self.slice_ms, self.floor)?;
        if let Some(id) = self.newest.incrementing {
            write!(f, "{id}")?;
        }

        for (index, summary) in &self.summaries {
            write!(
                f,
                " {}:{}:{:x}",
                index - self.floor,
                summary.count,
                summary.checksum
            )?;
        }
        Ok(())
    }
}
