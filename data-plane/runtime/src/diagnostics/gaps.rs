//! Finds what has changed in the gaps of a unit's findings, and queues that for the control plane.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_config::secrets::{SecretScope, masked};
use towpath_connect::{Finding, FindingKind, Gap, GapScope, GapState, Gaps, Severity};
use towpath_types::{Epoch, UnitId};

use super::gap_queue::{MAX_REPORTED_GAPS, STORE_TIMEOUT};
use super::{GapGroup, GapQueue};
use crate::offsets::OffsetStore;

/// The minimum time between two reports that neither add a gap nor remove a cause, so that a repair does not cause a
/// Raft write for every table.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

type Groups = BTreeMap<&'static str, GapGroup>;

/// What a list of findings says about the tracked gaps that it omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// The list says nothing about them, because the task is starting, paused, failing or stopping.
    Partial,
    /// The omitted gaps are repaired.
    Complete,
    /// Like `Complete`, at the end of a run, whose result must not wait for `PROGRESS_INTERVAL`.
    Final,
}

/// What a unit has queued, so that it need not be queued again every second.
#[derive(Debug, Default)]
pub(super) struct QueuedGaps {
    /// The IDs of the detected and the repaired gaps in the plugin's last findings, with whether they are repaired.
    events: HashSet<(u64, bool)>,
    tracked: Groups,
    /// When `tracked` was queued, if it is complete.
    listed_at: Option<Instant>,
}

impl QueuedGaps {
    fn is_outdated(&self, tracked: &Groups, listing: Listing) -> bool {
        let has_new = tracked.iter().any(|(cause, group)| {
            let known = self.tracked.get(cause);
            group.gaps.iter().any(
                |(scope, id)| match known.and_then(|known| known.gaps.get(scope)) {
                    // A new occurrence of a known gap is reported later, unless this may be the task's last report.
                    Some(known) => known != id && listing == Listing::Partial,
                    None => true,
                },
            )
        });

        match (listing, self.listed_at) {
            (Listing::Partial, _) => has_new,
            (_, None) => true,
            (Listing::Complete, Some(at)) if at.elapsed() < PROGRESS_INTERVAL => {
                has_new || tracked.len() < self.tracked.len()
            }
            (Listing::Complete | Listing::Final, Some(_)) => *tracked != self.tracked,
        }
    }
}

/// Returns the gaps of a finding, or `None` if it has none that the control plane should store.
pub(super) fn stored_gaps(finding: &Finding) -> Option<&Gaps> {
    let gaps = finding.gaps.as_ref().filter(|gaps| !gaps.items.is_empty())?;
    (finding.severity > Severity::Notice || gaps.state == GapState::Repaired).then_some(gaps)
}

/// Queues what the control plane stores for one unit: its gaps, its late writes, and its connector's notes. Notes are
/// what tasks remember in order to detect a loss after a restart.
///
/// Invariant: the texts of a queued finding have their secrets masked.
#[derive(Debug)]
pub(super) struct GapReporter {
    unit: UnitId,
    gap_queue: Arc<GapQueue>,
}

impl GapReporter {
    pub(super) fn new(unit: UnitId, gap_queue: Arc<GapQueue>) -> Self {
        Self { unit, gap_queue }
    }

    /// Whether a report of the unit is still queued.
    pub(super) fn is_waiting(&self) -> bool {
        self.gap_queue.is_waiting(&self.unit)
    }

    pub(super) async fn await_stored(&self) -> bool {
        self.gap_queue.await_stored(&self.unit).await
    }

    pub(super) async fn read_notes(&self, store: &dyn OffsetStore) -> Option<BTreeMap<String, String>> {
        let connector = self.unit.connector_name();
        // The queued notes are read first, because they may leave the queue while the response is in flight.
        let queued = self.gap_queue.notes(connector);
        let read = tokio::time::timeout(STORE_TIMEOUT, store.read(connector.as_str())).await;

        let mut notes = read.ok()?.ok()?.notes;
        notes.extend(queued);
        notes.retain(|_, value| !value.is_empty());
        Some(notes)
    }

    pub(super) fn set_notes(&self, changes: BTreeMap<String, String>) {
        if !changes.is_empty() {
            self.gap_queue
                .update(&self.unit, |report| report.notes.extend(changes));
        }
    }

    /// Reports a source task that wrote after its lease had ended, as on a suspended or isolated worker. Its records
    /// may have landed after those of the task that replaced it. Only the leader knows whether the task was replaced.
    pub(super) fn report_late_write(&self, epoch: Option<Epoch>) {
        self.gap_queue
            .update(&self.unit, |report| report.late_writer_epoch = epoch);
    }

    pub(super) fn queue_plugin_gaps(&self, queued: &mut QueuedGaps, findings: &[Finding], listing: Listing) {
        let known = std::mem::take(&mut queued.events);
        let mut tracked = Groups::new();
        for finding in findings {
            let Some(gaps) = stored_gaps(finding) else {
                continue;
            };
            if gaps.state == GapState::Tracked {
                let group = tracked
                    .entry(gaps.cause)
                    .or_insert_with(|| self.empty_group(finding));
                group.gaps.extend(identified(gaps));
                continue;
            }

            let is_repaired = gaps.state == GapState::Repaired;
            let mut new: BTreeMap<_, _> = identified(gaps).collect();
            queued.events.extend(new.values().map(|id| (*id, is_repaired)));
            new.retain(|_, id| !known.contains(&(*id, is_repaired)));
            self.queue_events(finding, gaps, new);
        }

        let is_outage = findings
            .iter()
            .any(|finding| finding.kind == FindingKind::Unavailable);
        let listing = if is_outage { Listing::Partial } else { listing };
        if queued.is_outdated(&tracked, listing) {
            let is_complete = listing != Listing::Partial;
            self.gap_queue.update(&self.unit, |report| {
                report.tracked.clone_from(&tracked);
                report.lists_all_tracked = is_complete;
            });
            queued.tracked = tracked;
            queued.listed_at = is_complete.then(Instant::now);
        }
    }

    pub(super) fn queue_detected_gaps(&self, finding: &Finding) {
        if let Some(gaps) = stored_gaps(finding) {
            self.queue_events(finding, gaps, identified(gaps).collect());
        }
    }

    fn queue_events(&self, finding: &Finding, gaps: &Gaps, new: BTreeMap<GapScope, u64>) {
        if new.is_empty() {
            return;
        }

        let mut group = self.empty_group(finding);
        self.gap_queue.update(&self.unit, |report| {
            let (groups, limit) = if gaps.state == GapState::Repaired {
                if let Some(detected) = report.detected.get_mut(gaps.cause) {
                    detected.gaps.retain(|scope, _| !new.contains_key(scope));
                }
                (&mut report.repaired, MAX_REPORTED_GAPS)
            } else {
                // Set no limit here, because no loss may be dropped. The queue merges the gaps that exceed its own
                // limit.
                (&mut report.detected, usize::MAX)
            };

            group.gaps = groups
                .remove(gaps.cause)
                .map(|earlier| earlier.gaps)
                .unwrap_or_default();
            let room = limit.saturating_sub(group.gaps.len());
            group.gaps.extend(new.into_iter().take(room));
            groups.insert(gaps.cause, group);
        });
    }

    /// Returns a group for the finding, with no gaps yet. Invariant 8: secrets are masked here, because the report may
    /// be sent after the unit has ended.
    fn empty_group(&self, finding: &Finding) -> GapGroup {
        let scope = SecretScope::connector(self.unit.connector_name().as_str());
        let mut finding = finding.clone();
        finding.gaps = None;
        scope.enter(|| {
            finding.message = masked(&finding.message).into_owned();
            finding.fix = masked(&finding.fix).into_owned();
        });
        GapGroup {
            finding,
            gaps: BTreeMap::new(),
        }
    }
}

fn identified(gaps: &Gaps) -> impl Iterator<Item = (GapScope, u64)> {
    gaps.items
        .iter()
        .map(|gap| (gap.scope.clone(), id(gaps.cause, gap)))
}

/// Returns a gap's ID, an FNV-1a hash. IDs are stored, so changing the hash function would reopen acknowledged gaps
/// after an upgrade.
fn id(cause: &str, gap: &Gap) -> u64 {
    let (name, partition) = gap.scope.parts();
    let text = format!("{cause}\0{name}\0{}\0{}", partition.unwrap_or(-1), gap.occurrence);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
