//! When each stopping unit is aborted if it has not ended yet. Thousands of units can stop at once, so no operation
//! scans all of them.

use std::collections::{BTreeSet, HashMap};

use tokio::time::Instant;
use towpath_types::UnitId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Deadline {
    pub(super) at: Instant,
    pub(super) limit: Limit,
}

/// What limits the time that a unit has to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    GracefulTimeout,
    Lease,
}

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_unit: HashMap<UnitId, Deadline>,
    by_time: BTreeSet<(Deadline, UnitId)>,
}

impl Deadlines {
    pub(super) fn insert(&mut self, unit: &UnitId, deadline: Deadline) {
        self.remove(unit);
        self.by_unit.insert(unit.clone(), deadline);
        self.by_time.insert((deadline, unit.clone()));
    }

    /// Replaces the unit's deadline, if it has a later one.
    pub(super) fn shorten(&mut self, unit: &UnitId, deadline: Deadline) {
        if self.by_unit.get(unit).is_some_and(|current| deadline < *current) {
            self.insert(unit, deadline);
        }
    }

    pub(super) fn remove(&mut self, unit: &UnitId) {
        if let Some((unit, deadline)) = self.by_unit.remove_entry(unit) {
            self.by_time.remove(&(deadline, unit));
        }
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.by_time.first().map(|(deadline, _)| deadline.at)
    }

    pub(super) fn pop_overdue(&mut self, now: Instant) -> Option<(UnitId, Limit)> {
        self.next().filter(|at| *at <= now)?;
        let (deadline, unit) = self.by_time.pop_first()?;
        self.by_unit.remove(&unit);
        Some((unit, deadline.limit))
    }
}
