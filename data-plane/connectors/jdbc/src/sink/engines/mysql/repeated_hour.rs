//! Finds TIMESTAMP values in the hour that the session's time zone repeats when daylight saving time (DST) ends.
//!
//! The server converts every value through the session's local time, so it would store two such instants as the same
//! value. For these rows, the sink temporarily sets the session's zone to a fixed offset. To find them, it queries the
//! server, since only the server knows the rules of its zone.

use std::collections::HashMap;

use super::literals::Literals;
use crate::sink::cell::Cell;
use crate::sink::store::{Part, Step};

/// Switches the session to its current UTC offset, which leaves `NOW()` in defaults and triggers unchanged.
pub(super) const FIX_OFFSET: &str = "SET @towpath_time_zone = @@session.time_zone; SET time_zone = \
     CONCAT(IF(NOW() < UTC_TIMESTAMP(), '', '+'), TIME_FORMAT(TIMEDIFF(NOW(), UTC_TIMESTAMP()), '%H:%i'))";
pub(super) const RESTORE_ZONE: &str = "SET time_zone = @towpath_time_zone";

/// The length of a cached time slot: 15 minutes, because DST transitions fall on quarter hours.
const SLOT_SECONDS: i64 = 900;
/// The cache is cleared above this many slots (about three years).
const MAX_SLOTS: usize = 100_000;

/// Caches, for each 15-minute slot, whether the session's local time converts back to a different instant.
#[derive(Debug)]
pub(super) struct RepeatedHours {
    literals: Literals,
    slots: HashMap<i64, bool>,
}

impl RepeatedHours {
    pub(super) fn new(literals: Literals) -> Self {
        Self {
            literals,
            slots: HashMap::new(),
        }
    }

    /// Returns the slots of these rows that are not cached yet.
    pub(super) fn unknown_slots(&mut self, parts: &[Part]) -> Vec<i64> {
        if self.slots.len() > MAX_SLOTS {
            self.slots.clear();
        }
        let mut unknown = Vec::new();
        for part in parts {
            let used = part
                .rows
                .clone()
                .flat_map(|row| slots(self.literals, &part.step, row));
            unknown.extend(used.filter(|slot| !self.slots.contains_key(slot)));
        }
        unknown.sort_unstable();
        unknown.dedup();
        unknown
    }

    /// Builds a query that returns 1 for each ambiguous slot. `CONCAT` forces a conversion to local time text.
    pub(super) fn query(slots: &[i64]) -> String {
        let columns = slots.iter().map(|slot| {
            let seconds = slot * SLOT_SECONDS + 1;
            format!("UNIX_TIMESTAMP(CONCAT(FROM_UNIXTIME({seconds}))) <> {seconds}")
        });
        format!("SELECT {}", columns.collect::<Vec<_>>().join(","))
    }

    pub(super) fn learn(&mut self, slots: &[i64], answers: &[String]) {
        let answers = answers.iter().map(|answer| answer == "1");
        self.slots.extend(slots.iter().copied().zip(answers));
    }

    pub(super) fn affect(&self, step: &Step, row: usize) -> bool {
        slots(self.literals, step, row).any(|slot| self.slots.get(&slot) == Some(&true))
    }
}

fn slots(literals: Literals, step: &Step, row: usize) -> impl Iterator<Item = i64> {
    let cells = step.row(row).iter().zip(&step.target.columns);
    cells.filter_map(move |(cell, column)| match cell {
        Cell::Moment(moment, _) if literals.writes_instant(column) => {
            Some(moment.seconds().div_euclid(SLOT_SECONDS))
        }
        _ => None,
    })
}
