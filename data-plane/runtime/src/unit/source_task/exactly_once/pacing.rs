//! Sends a polled batch in parts under a rate limit. One transaction for the whole batch could expire, and would reach
//! `read_committed` consumers as a burst. So each part is committed, and ends where the source could resume. If
//! reaching that point exceeds the limit, the task compensates by waiting afterwards, outside the part's transaction.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_connect::SourceRecord;
use towpath_types::UnitState;

use super::ExactlyOnceLoop;
use crate::unit::rerun::Ended;
use crate::unit::source_task::pacing::Parts;
use crate::unit::source_task::polling::MAX_POLL_WAIT;
use crate::unit::task_start::Activity;

/// The shortest wait. It keeps a task from spinning when its commit interval has ended and it has nothing to commit.
const MIN_WAIT: Duration = Duration::from_millis(100);

impl ExactlyOnceLoop {
    pub(super) async fn send_in_parts(
        &mut self,
        records: Vec<SourceRecord>,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let mut parts = Parts::new(records);
        self.polling.has_unsent = parts.remaining() > 0;
        while parts.remaining() > 0 && !stop.is_cancelled() {
            let Some(count) = self.next_part(parts.remaining(), stop).await? else {
                continue;
            };
            let part = parts.take_resumable(count);
            self.throttle.charge_records(part.len() - count);
            self.send_now(part, stop).await?;
            self.polling.has_unsent = parts.remaining() > 0;
            if parts.remaining() > 0 && !stop.is_cancelled() && self.boundary.is_reached() {
                self.commit(stop).await?;
            }
        }
        Ok(())
    }

    /// Returns how many records may be sent now, or `None` after waiting for the limit or for the end of a pause.
    async fn next_part(
        &mut self,
        remaining: usize,
        stop: &CancellationToken,
    ) -> Result<Option<usize>, Ended> {
        if self.polling.stopping.request.is_cancelled() {
            // Exceeding the limit once is better than losing records that the task cannot replay.
            return Ok(Some(remaining));
        }

        let state = Activity::wanted(&mut self.context);
        let is_running = state == UnitState::Running;
        if !is_running {
            if self.boundary.is_connector_defined() {
                // Send the rest of the batch, because the task must commit before it pauses, and only the connector may
                // end the transaction.
                return Ok(Some(remaining));
            }
            self.commit(stop).await?;
        }
        self.activity.report(state, &self.context);
        self.handle_requests(state, stop).await?;
        self.copies.send_if_due();
        if is_running && let Some(count) = self.throttle.take_records(remaining) {
            return Ok(Some(count));
        }
        // Commit before waiting for the rate limit, because the wait can outlast the transaction timeout.
        let is_open = self.transaction.is_open() && !self.boundary.is_connector_defined();
        if is_open && self.boundary.is_reached() {
            self.commit(stop).await?;
        }
        let ready = self.throttle.ready();
        let ready = tokio::time::timeout(self.boundary.max_wait(MAX_POLL_WAIT).max(MIN_WAIT), ready);
        tokio::select! { _ = ready, if is_running => {}, () = self.wait_while_paused() => {} }
        Ok(None)
    }
}
