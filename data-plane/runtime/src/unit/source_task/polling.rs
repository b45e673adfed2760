//! Polls a source task, backs off after retriable errors, and tells when the task is between two reads.

use std::time::Duration;

use tokio::time::Instant;
use towpath_backoff::Backoff;
use towpath_connect::source::SourceActivity;
use towpath_connect::{Result, SourceRecord, SourceTask};
use towpath_plugin_catalog::stages::Stage;
use towpath_types::UnitState;
use tracing::warn;

use super::stopping::Stopping;
use crate::diagnostics::{FINDINGS_INTERVAL, Listing};
use crate::errors::{Disposition, Retries, Tolerance, decide};
use crate::meter::{Step, TaskMeter};
use crate::tracker::Committable;
use crate::unit::supervise::UnitContext;

/// The maximum duration of one `poll`. Commits, pauses and stops are handled between polls.
pub(super) const MAX_POLL_WAIT: Duration = Duration::from_secs(1);
/// The initial delay after a retriable `poll` error.
const FIRST_POLL_RETRY: Duration = Duration::from_millis(100);
/// The maximum delay after a retriable `poll` error.
const MAX_POLL_RETRY: Duration = Duration::from_secs(10);
/// How often a task that has reached the end of a run checks its delivery reports and its target state.
const END_OF_RUN_WAIT: Duration = Duration::from_millis(100);

pub(super) struct Polling {
    pub(super) task: Box<dyn SourceTask>,
    pub(super) stopping: Stopping,
    can_replay: bool,
    is_exactly_once: bool,
    is_shadow: bool,
    /// When a pause or a transaction began to wait for the pending read.
    awaited_since: Option<Instant>,
    /// The result of `SourceTask::take_offset` after the last poll. The loop takes it after every poll.
    pub(super) offset: Option<Committable>,
    /// Whether a rate limit holds back some of the polled records.
    pub(super) has_unsent: bool,
    /// The committed offsets that the task has not been notified of. `None` if no notification is due.
    deferred: Option<Vec<Committable>>,
    backoff: Backoff,
    /// Whether the last poll succeeded without records.
    was_empty: bool,
    /// Whether the last poll succeeded.
    has_polled: bool,
    findings_due_at: Instant,
}

impl Polling {
    pub(super) fn new(task: Box<dyn SourceTask>, context: &UnitContext) -> Self {
        // Restart the idle period, because an earlier task instance may have caught up without committing.
        context.requests.catch_up.restart_idle_period();
        let connector_config = &context.spec.connector_config;
        Self {
            stopping: Stopping::new(&*task, context),
            can_replay: task.can_replay(),
            is_exactly_once: context.environment.uses_transactions(connector_config),
            is_shadow: context.environment.settings.is_shadow,
            awaited_since: None,
            task,
            offset: None,
            has_unsent: false,
            deferred: None,
            backoff: Backoff::new(FIRST_POLL_RETRY, MAX_POLL_RETRY),
            was_empty: false,
            has_polled: false,
            findings_due_at: Instant::now(),
        }
    }

    /// Whether the task cannot replay, and may have read records that it has not returned yet.
    pub(super) fn has_pending_read(&self) -> bool {
        !self.can_replay && self.task.has_pending_read()
    }

    /// Whether a pause or the end of a transaction should wait for the pending read. The wait is limited, because some
    /// plugins block until their next record.
    pub(super) fn awaits_read(&mut self) -> bool {
        self.has_pending_read()
            && self.awaited_since.get_or_insert_with(Instant::now).elapsed() < self.stopping.timeout
    }

    /// Returns the task's effective state, given the `wanted` state. A task pauses only after its pending read.
    pub(super) fn state(&mut self, wanted: UnitState) -> UnitState {
        if wanted != UnitState::Running && self.awaits_read() {
            UnitState::Running
        } else {
            wanted
        }
    }

    pub(super) fn should_stop(&self) -> bool {
        let Stopping {
            request, deadline, ..
        } = &self.stopping;
        request.is_cancelled() && (deadline.is_cancelled() || !self.has_pending_read())
    }

    /// Notifies the task of committed offsets. Some tasks react by acknowledging everything that they have read, so the
    /// notification is deferred while records are unsent. As in Kafka Connect, a pending read defers the notification
    /// only with exactly-once, or while the task is stopping.
    pub(super) async fn notify_committed(&mut self, durable: &[Committable]) {
        // A shadow's records were not written, so its source must not discard them.
        if self.is_shadow {
            return;
        }

        let mut all = self.deferred.take().unwrap_or_default();
        all.retain(|(earlier, _)| durable.iter().all(|(partition, _)| partition != earlier));
        all.extend_from_slice(durable);

        let awaits_read =
            self.has_pending_read() && (self.is_exactly_once || self.stopping.request.is_cancelled());
        if self.has_unsent || awaits_read {
            self.deferred = Some(all);
        } else if let Err(error) = self.task.commit(&all).await {
            warn!(error = %towpath_connect::error::Chain(&error), "failed to notify the source of committed offsets");
        }
    }

    pub(super) fn has_deferred_commit(&self) -> bool {
        self.deferred.is_some()
    }

    /// Returns the next records, or `None` if there are none, the poll must be retried, or the task is stopping.
    ///
    /// # Errors
    /// When `poll` fails with an error that is not retriable.
    pub(super) async fn poll(
        &mut self,
        max_wait: Duration,
        meter: &TaskMeter,
        context: &UnitContext,
    ) -> Result<Option<Vec<SourceRecord>>> {
        let polled_task = self.has_polled.then_some(&*self.task);
        if context.requests.catch_up.has_reached_end(polled_task) {
            self.sleep(END_OF_RUN_WAIT).await;
            return Ok(None);
        }

        let _timer = meter.steps.time(Step::Read);
        let max_wait = context.requests.poll_wait(max_wait);
        let began = Instant::now();
        let polled = tokio::select! {
            biased;
            () = self.stopping.deadline.cancelled() => return Ok(None),
            polled = self.task.poll(max_wait) => polled,
        };

        if !self.has_pending_read() {
            self.awaited_since = None;
        }
        self.has_polled = polled.is_ok();
        self.note_activity(polled.as_ref().is_ok_and(Vec::is_empty), meter, context);
        self.update_findings(context);

        match polled {
            Ok(records) => {
                if self.backoff.attempts() > 0 {
                    context.monitor.clear_wait();
                    self.backoff.reset();
                }
                if self.task.has_urgent_gap() {
                    self.collect_findings(context);
                    // The records are sent even if the control plane is unavailable. The gap stays queued.
                    let _is_stored = context.monitor.await_gaps_stored().await;
                }

                self.offset = self.task.take_offset();
                if records.is_empty() {
                    return Ok(None);
                }
                meter.record_read(records.len(), Some(began.elapsed()));
                Ok(Some(records))
            }
            Err(error)
                if decide(Stage::TaskPoll, error.kind(), Tolerance::None, Retries::Left)
                    == Disposition::Retry =>
            {
                let wait = self.backoff.next_wait();
                meter.repeats.add(1);
                context.monitor.set_waiting(&error);
                // Log once per outage, not once per attempt.
                if self.backoff.attempts() == 1 {
                    let chain = towpath_connect::error::Chain(&error);
                    warn!(error = %chain, "the source cannot be polled now; trying again until it can");
                }
                self.sleep(wait).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Sleeps, unless the task is asked to stop.
    async fn sleep(&mut self, duration: Duration) {
        let sleep = tokio::time::sleep(duration);
        self.stopping.request.run_until_cancelled(sleep).await;
    }

    fn update_findings(&mut self, context: &UnitContext) {
        let now = Instant::now();
        if now >= self.findings_due_at {
            self.findings_due_at = now + FINDINGS_INTERVAL;
            self.collect_findings(context);
        }
    }

    pub(super) fn collect_findings(&self, context: &UnitContext) {
        // Mark the list as partial while some records may never be sent, because a repair is not finished until they
        // are.
        let listing = if !self.has_polled || self.has_unsent || context.stop.is_cancelled() {
            Listing::Partial
        } else if context.requests.catch_up.is_source_commit_due() {
            Listing::Final
        } else {
            Listing::Complete
        };
        context.monitor.set_listed_findings(self.task.findings(), listing);
    }

    /// Tracks the idle period of a run. Only consecutive empty polls of one task instance count.
    fn note_activity(&mut self, is_empty: bool, meter: &TaskMeter, context: &UnitContext) {
        context.monitor.note_poll(is_empty, || self.task.activity());
        let catch_up = &context.requests.catch_up;
        let was_empty = std::mem::replace(&mut self.was_empty, is_empty);
        if !(was_empty && is_empty) {
            catch_up.restart_idle_period();
        }
        if is_empty {
            let activity = || match meter.source_progress().and_then(|progress| progress.snapshot) {
                Some(_) => SourceActivity::Busy("taking a snapshot"),
                None => self.task.activity(),
            };
            catch_up.note_empty_poll(activity, || self.task.findings());
        }
    }
}
