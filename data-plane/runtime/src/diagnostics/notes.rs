//! Reads and writes a connector's notes: what its tasks remember in the control plane, in order to detect a loss after a
//! restart.

use std::collections::BTreeMap;

use super::UnitHistory;
use super::gap_queue::STORE_TIMEOUT;
use crate::offsets::OffsetStore;

impl UnitHistory {
    /// Returns `None` if the control plane is unavailable, or too old to store notes. Cancel safe.
    pub(crate) async fn read_notes(&self, store: &dyn OffsetStore) -> Option<BTreeMap<String, String>> {
        if !self.gap_queue.is_supported() {
            return None;
        }
        let connector = self.unit.connector_name();
        // Taken first, because they may be confirmed and leave the queue while the response is in flight.
        let queued = self.gap_queue.notes(connector);
        let read = tokio::time::timeout(STORE_TIMEOUT, store.read(connector.as_str())).await;
        let mut notes = read.ok()?.ok()?.notes?;
        notes.extend(queued);
        notes.retain(|_, value| !value.is_empty());
        Some(notes)
    }

    /// Queues changes, which are stored after the gaps that are queued so far. An empty value removes the note.
    pub(crate) fn set_notes(&self, changes: BTreeMap<String, String>) {
        if !changes.is_empty() {
            self.gap_queue
                .update(&self.unit, |report| report.notes.extend(changes));
        }
    }
}
