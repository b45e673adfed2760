//! What a capture does about changes that it cannot read: a lost position, an unlogged restore, or a predecessor whose
//! offset it lacks.

use std::mem;

use towpath_cdc::SnapshotWhen;
use towpath_cdc::auto_backfill::incomplete_copy;
use towpath_cdc::snapshot::Progress;
use towpath_cdc::validation::limit_start_checks;
use towpath_connect::{Finding, Gap, GapScope};
use towpath_mysql_history::Writers;
use tracing::warn;

use super::{Capture, Pending, Phase};
use crate::restores::Listing;
use crate::stream::start::{snapshot_advice, unread};

impl Capture {
    /// Gives up the position. `snapshot` is `None` if the new snapshot reads no rows.
    pub(super) fn start_over(&mut self, reason: &str, snapshot: Option<Progress>) {
        warn!(reason, "the stored position is unavailable; starting over");
        let requests = &mut self.records.common.requests;
        if snapshot.is_some() {
            requests.mark_snapshot_repeated();
        }
        if !self.recovery.is_enabled() {
            requests.report_lost_changes(self.records.position.to_string());
        }
        (self.snapshot, self.pending, self.is_in_snapshot) = (snapshot, Some(Pending::Snapshot), true);
    }

    /// Call this when the task starts without an offset. The schema history shows whether the topics have earlier records.
    pub(super) async fn check_predecessor(&mut self) {
        let mode = self.settings.common.snapshot.mode;
        if !mode.streams || mode.when == SnapshotWhen::Always {
            return;
        }
        let mut writers = Writers::None;
        // A first start does not depend on the history's consumer.
        limit_start_checks(async {
            match self.schemas.writers().await {
                Ok(found) => writers = found,
                Err(error) => warn!(%error, "cannot check whether this connector replaces another"),
            }
        })
        .await;
        if writers != Writers::None && self.snapshot.is_some() {
            self.records.common.requests.mark_snapshot_repeated();
        }
        let truncates = self.recovery.is_enabled() && self.snapshot.is_some();
        let is_replacement =
            writers == Writers::Other || (writers == Writers::Unnamed && self.settings.behavior_version >= 2);
        if is_replacement && !truncates {
            let missed = if self.snapshot.is_some() {
                "deletes"
            } else {
                "changes"
            };
            let message = format!(
                "the topics lack the {missed} since an earlier connector with this `topic.prefix` stopped, because this \
                 one started without its offset"
            );
            let gap = Gap::new(GapScope::Connector, self.records.position.to_string());
            self.handover = Some(incomplete_copy(message, "").with_gaps("handover", [gap]));
        }
    }

    /// Compares the server's latest listings with what the stream has read.
    pub(in crate::task) async fn check_restores(&mut self, listing: Option<Listing>) {
        if let Some(listing) = listing {
            self.records.restores.receive(listing);
        }
        let (Phase::Streaming(stream, _), true) = (&self.phase, self.records.restores.is_waiting()) else {
            return;
        };
        let mut restores = mem::take(&mut self.records.restores);
        restores.compare(&|end| stream.has_read(end, &self.records), &|purged| {
            unread(purged, &self.records.position, &self.settings)
        });
        let recovers = self.settings.common.snapshot.mode.recovers;
        let must_reconnect = restores.missed.take_if(|_| recovers).is_some();
        self.records.restores = restores;
        if must_reconnect {
            // The next connection finds the position unavailable, and starts over.
            mem::replace(&mut self.phase, Phase::Disconnected).close().await;
        }
    }

    pub(super) fn missed_transactions(&self) -> Option<Finding> {
        let message = format!(
            "the server has applied the transactions {} without logging them, as in a restore, so their changes are \
             missing and the task will fail when it reconnects",
            self.records.restores.missed.as_ref()?
        );
        Some(incomplete_copy(
            message,
            &format!(
                "when the restore has finished, {}",
                snapshot_advice(&self.settings)
            ),
        ))
    }
}
