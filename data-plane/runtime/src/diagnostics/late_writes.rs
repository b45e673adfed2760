//! Reports a source task that wrote after its lease had ended, as on a suspended or isolated worker. Its records may have
//! landed after those of its successor. Only the leader knows whether there is one.

use std::sync::Weak;

use tokio::time::Instant;

use super::{Diagnostics, UnitHistory};

impl Diagnostics {
    /// Records that the lease has expired, and that other workers may run the current units after `end`.
    pub fn mark_lease_lost(&self, end: Instant) {
        for history in self.lock().values().filter_map(Weak::upgrade) {
            history.lock().lease_end = Some(end);
        }
    }
}

impl UnitHistory {
    /// Called when a task that Kafka does not fence ends, with the last time at which it had records in flight.
    pub(crate) fn check_last_write(&self, at: Instant) {
        // A report that waits for the end of an upgrade could be mistaken for one about a later move.
        if self.lock().lease_end.is_some_and(|end| at >= end) && self.gap_queue.is_supported() {
            let epoch = self.spec.get().map(|spec| spec.epoch);
            self.gap_queue
                .update(&self.unit, |report| report.late_writer_epoch = epoch);
        }
    }
}
