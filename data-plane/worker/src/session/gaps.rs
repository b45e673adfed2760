//! Sends the queued gaps of this worker's units to the leader. It belongs to one session.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::GapScope;
use towpath_runtime::diagnostics::{GapGroup, GapQueue, GapReport};
use towpath_types::{Epoch, UnitId};
use towpath_wire::convert::{WireError, required_unit};
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::health::truncated;

/// The minimum time between two batches of reports, so that the losses of many partitions share a Raft write.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct GapReporter {
    queue: Arc<GapQueue>,
    /// The earliest time for the next batch.
    ready_at: Instant,
}

impl GapReporter {
    pub(super) fn new(queue: Arc<GapQueue>) -> Self {
        queue.resend_all();
        Self {
            queue,
            ready_at: Instant::now(),
        }
    }

    /// Waits until reports may be due, and returns them. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<FromWorker> {
        if self.ready_at > Instant::now() {
            tokio::time::sleep_until(self.ready_at).await;
        }
        self.queue.changed().await;
        self.ready_at = Instant::now() + BATCH_INTERVAL;
        self.take()
    }

    pub(super) fn take(&self) -> Vec<FromWorker> {
        self.queue.take_due().into_iter().map(encode).collect()
    }

    pub(super) fn handle(&self, response: v1::GapReportHandled) -> Result<(), WireError> {
        self.queue.mark_stored(&required_unit(response.unit)?);
        Ok(())
    }

    /// Returns all unconfirmed reports, because a stopping worker cannot wait for the responses to those in flight.
    pub(super) fn finish(self) -> Vec<FromWorker> {
        self.queue.resend_all();
        self.take()
    }
}

fn encode((unit, report): (UnitId, GapReport)) -> FromWorker {
    FromWorker::GapReport(v1::GapReport {
        unit: Some((&unit).into()),
        repaired: report.repaired.into_iter().map(encode_group).collect(),
        detected: report.detected.into_iter().map(encode_group).collect(),
        tracked: report.tracked.into_iter().map(encode_group).collect(),
        lists_all_tracked: report.lists_all_tracked,
        notes: report
            .notes
            .into_iter()
            .map(|(key, value)| v1::Note { key, value })
            .collect(),
        late_writer_epoch: report.late_writer_epoch.map(Epoch::get),
    })
}

fn encode_group((cause, GapGroup { finding, gaps }): (&str, GapGroup)) -> v1::GapGroup {
    let gap = |(scope, id): (GapScope, u64)| {
        let (name, partition) = scope.parts();
        let name = truncated(name).to_owned();
        v1::ReportedGap { name, partition, id }
    };
    v1::GapGroup {
        cause: cause.to_owned(),
        reason: Some(v1::HealthReason {
            code: finding.kind.code().to_owned(),
            message: truncated(&finding.message).to_owned(),
            fix: truncated(&finding.fix).to_owned(),
            key: finding.key,
            ..v1::HealthReason::default()
        }),
        gaps: gaps.into_iter().map(gap).collect(),
        is_being_repaired: finding.is_being_repaired,
        needs_resync: finding.needs_resync,
        is_for_mirrors: finding.is_for_mirrors,
    }
}
