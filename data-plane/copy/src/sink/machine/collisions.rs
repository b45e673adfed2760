//! Remembers the tables whose merged changes have violated a unique index that a user added. Merging reorders changes
//! and drops intermediate values, so it can violate an index that each of the source's changes satisfies.

use std::time::Duration;

use foldhash::HashMap;
use tokio::time::Instant;

use crate::sink::target::{Place, Role};

/// How long a table's changes stay unmerged after a collision. Unmerged changes are slower, but each collision costs a
/// rollback.
const UNMERGED_FOR: Duration = Duration::from_secs(60);

/// The time of each table's recent collision. It is neither stored nor rolled back.
#[derive(Debug, Default)]
pub(super) struct Collisions {
    times: HashMap<u64, Instant>,
}

impl Collisions {
    /// Whether the table's changes must be applied one by one.
    pub(super) fn keeps_order(&self, place: &Place) -> bool {
        place.role == Role::Visible && self.times.contains_key(&place.number)
    }

    /// Records a collision. Returns whether the changes were merged, so that a retry may succeed.
    pub(super) fn record(&mut self, number: u64, now: Instant) -> bool {
        self.times.insert(number, now).is_none()
    }

    /// Lets the changes of tables without a recent collision be merged again. Call it between transactions.
    pub(super) fn expire(&mut self, now: Instant) {
        self.times.retain(|_, at| now < *at + UNMERGED_FOR);
    }
}
