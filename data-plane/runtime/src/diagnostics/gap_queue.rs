//! The gaps that the control plane has not stored yet. The queue belongs to the worker, so a gap outlasts its task and
//! the session with a leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_connect::{Finding, GapScope};
use towpath_types::{ConnectorName, Epoch, UnitId};

/// The maximum number of gaps in one list of a report, so that the report fits into a message. If a cause's gaps exceed
/// the limit, they are merged into one gap that covers the whole connector.
pub(super) const MAX_REPORTED_GAPS: usize = 5_000;
/// The maximum number of units with a queued report. Reports accumulate only while no leader stores them.
const MAX_UNITS: usize = 10_000;
/// How long a task waits for the control plane to store gaps or return notes. A sink does not otherwise depend on the
/// control plane.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// The gaps that have one cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GapGroup {
    /// The finding, without its gaps and with its secrets masked.
    pub finding: Finding,
    /// The ID of each gap's occurrence.
    pub gaps: BTreeMap<GapScope, u64>,
}

/// A unit's gaps by cause. `gaps.proto` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GapReport {
    pub repaired: BTreeMap<&'static str, GapGroup>,
    pub detected: BTreeMap<&'static str, GapGroup>,
    pub tracked: BTreeMap<&'static str, GapGroup>,
    pub lists_all_tracked: bool,
    pub notes: BTreeMap<String, String>,
    pub late_writer_epoch: Option<Epoch>,
}

#[derive(Debug, Default)]
pub struct GapQueue {
    /// A std mutex: never held across an await.
    units: Mutex<HashMap<UnitId, Entry>>,
    due: Notify,
    stored: Notify,
}

#[derive(Debug, Default)]
struct Entry {
    report: GapReport,
    /// The number of sent reports without a response.
    in_flight: usize,
    is_changed_since_sent: bool,
    /// When the first detected gap was queued. A task might not find such a gap again.
    detected_at: Option<Instant>,
}

impl GapQueue {
    /// Marks all queued reports to be resent, because reports sent in an earlier session get no response.
    pub fn resend_all(&self) {
        self.lock().values_mut().for_each(|entry| entry.in_flight = 0);
        self.due.notify_one();
    }

    /// Waits until a report may be due. Cancel safe.
    pub async fn changed(&self) {
        self.due.notified().await;
    }

    /// Returns the reports to send. Each stays queued until [`Self::mark_stored`] confirms it. A changed report is
    /// sent without waiting for the previous response, because it must precede both the unit's next commit and the
    /// report that the unit has ended.
    pub fn take_due(&self) -> Vec<(UnitId, GapReport)> {
        let mut units = self.lock();
        let due = units
            .iter_mut()
            .filter(|(_, entry)| entry.in_flight == 0 || entry.is_changed_since_sent);
        due.map(|(unit, entry)| {
            entry.in_flight += 1;
            entry.is_changed_since_sent = false;
            (unit.clone(), entry.report.clone())
        })
        .collect()
    }

    /// Records that the leader has stored a report of the unit.
    pub fn mark_stored(&self, unit: &UnitId) {
        let mut units = self.lock();
        if let Some(entry) = units.get_mut(unit) {
            entry.in_flight = entry.in_flight.saturating_sub(1);
            if entry.in_flight == 0 && !entry.is_changed_since_sent {
                units.remove(unit);
            } else {
                self.due.notify_one();
            }
        }
        self.stored.notify_waiters();
    }

    pub(super) fn is_waiting(&self, unit: &UnitId) -> bool {
        self.lock().contains_key(unit)
    }

    /// Returns the unconfirmed changes of a connector's notes.
    pub(super) fn notes(&self, connector: &ConnectorName) -> BTreeMap<String, String> {
        let units = self.lock();
        let own = units
            .iter()
            .filter(|(unit, _)| unit.connector_name() == connector);
        own.flat_map(|(_, entry)| entry.report.notes.clone()).collect()
    }

    pub(super) fn update(&self, unit: &UnitId, change: impl FnOnce(&mut GapReport)) {
        let mut units = self.lock();
        if units.len() >= MAX_UNITS {
            units.retain(|_, entry| entry.in_flight > 0 || entry.detected_at.is_some());
        }
        if units.len() >= MAX_UNITS && !units.contains_key(unit) {
            tracing::error!("too many losses await the control plane, so this one is not stored");
            return;
        }
        let entry = units.entry(unit.clone()).or_default();
        change(&mut entry.report);
        bound(&mut entry.report.detected);
        bound(&mut entry.report.tracked);
        entry.is_changed_since_sent = true;
        if !entry.report.detected.is_empty() {
            entry.detected_at.get_or_insert_with(Instant::now);
        }
        self.due.notify_one();
    }

    pub(super) async fn await_stored(&self, unit: &UnitId) -> bool {
        loop {
            let stored = self.stored.notified();
            let Some(detected_at) = self.lock().get(unit).and_then(|entry| entry.detected_at) else {
                return true;
            };
            if tokio::time::timeout_at(detected_at + STORE_TIMEOUT, stored)
                .await
                .is_err()
            {
                return false;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, Entry>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bound(groups: &mut BTreeMap<&'static str, GapGroup>) {
    let mut room = MAX_REPORTED_GAPS;
    for group in groups.values_mut() {
        if group.gaps.len() > room {
            let id = group.gaps.values().copied().fold(0, u64::wrapping_add);
            group.gaps = BTreeMap::from([(GapScope::Connector, id)]);
        }
        room = room.saturating_sub(group.gaps.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_report_is_sent_at_once_and_needs_its_own_confirmation() {
        let queue = GapQueue::default();
        let unit = UnitId::task(&"c".parse().unwrap(), 0);
        for value in ["1", "2"] {
            queue.update(&unit, |report| {
                report.notes.extend([("k".to_owned(), value.to_owned())]);
            });
            assert_eq!(queue.take_due()[0].1.notes["k"], value);
        }

        for is_waiting in [true, false] {
            queue.mark_stored(&unit);
            assert_eq!((queue.is_waiting(&unit), queue.take_due().len()), (is_waiting, 0));
        }
    }
}
