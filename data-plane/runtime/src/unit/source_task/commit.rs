//! Schedules the offset commits of a source task and enforces their timeout.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{SourceTask, SourceTaskContext};
use tracing::warn;

use super::super::supervise::UnitContext;
use super::offsets::SourceOffsets;
use crate::meter::{Step, TaskMeter};
use crate::offsets::RetainedOffsets;
use crate::tracker::{Committable, Tracker};

pub(super) struct Committer {
    offsets: Arc<SourceOffsets>,
    interval: Duration,
    timeout: Duration,
    due_at: Instant,
    meter: Arc<TaskMeter>,
    /// The offsets of the commit in progress. Kept here so that they survive if the task is aborted during the commit.
    in_flight: Vec<Committable>,
    retained: RetainedOffsets,
    requests: SourceTaskContext,
    /// The number of records that the task had read when it requested a commit.
    requested_after: Option<u64>,
    /// The number of records read before this run. Set only if the first records of this run must be committed at once.
    read_at_start: Option<u64>,
}

impl Committer {
    pub(super) fn new(
        context: &UnitContext,
        offsets: Arc<SourceOffsets>,
        requests: SourceTaskContext,
        task: &dyn SourceTask,
    ) -> Self {
        // Commit early if the task cannot replay, because the first commit opens the offsets topic, which is slow. That
        // delay must not fall on the final commit: a plugin with its own buffer loses whatever arrives between its last
        // `poll` and `stop`.
        let commits_early = !task.can_replay() && context.environment.offsets_in_kafka.is_some();
        let settings = context.environment.settings;
        Self {
            offsets,
            interval: settings.offset_flush_interval,
            timeout: settings.offset_flush_timeout,
            due_at: Instant::now() + settings.offset_flush_interval,
            meter: Arc::clone(&context.monitor.meter),
            in_flight: Vec::new(),
            retained: context.retained.clone(),
            requests,
            requested_after: None,
            read_at_start: commits_early.then(|| context.monitor.meter.read.get()),
        }
    }

    pub(super) fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Handles the task's commit request: makes a commit due once the records read before the request are acknowledged.
    /// All polled records must have been sent before this call.
    pub(super) fn follow_task_request(&mut self, unacknowledged: usize) {
        let read = self.meter.read.get();
        if self.read_at_start.take_if(|at_start| read > *at_start).is_some() {
            self.requests.request_commit();
        }

        // Take a new request only when none is pending, so that frequent requests cannot postpone the commit.
        if self.requested_after.is_none() && self.requests.take_commit_request() {
            self.requested_after = Some(read);
        }
        if self
            .requested_after
            .take_if(|after| *after + unacknowledged as u64 <= read)
            .is_some()
        {
            self.due_at = Instant::now();
        }
    }

    /// Commits the acknowledged offsets and returns them once they are durable. The list is empty if none had advanced.
    /// Returns `None` if the commit failed or did not reach the offsets topic, in which case
    /// the next commit retries them.
    pub(super) async fn commit(&mut self, tracker: &mut Tracker) -> Option<Vec<Committable>> {
        self.in_flight = tracker.take_committable();
        let committed = if self.in_flight.is_empty() {
            true
        } else {
            let _timer = self.meter.steps.time(Step::Write);
            let began = Instant::now();
            let is_done = self.store(&self.in_flight).await;
            self.meter.committed(began.elapsed(), is_done);
            is_done
        };
        let offsets = std::mem::take(&mut self.in_flight);
        // As in Kafka Connect, the interval starts when the previous commit ends.
        self.due_at = Instant::now() + self.interval;
        if committed {
            // The offsets are durable at this point, so the source may be notified.
            return Some(offsets);
        }
        tracker.put_back(offsets);
        None
    }

    /// Retains the acknowledged but uncommitted offsets, so that they can be committed after the task has ended.
    pub(super) fn retain(&mut self, tracker: &mut Tracker) {
        tracker.put_back(std::mem::take(&mut self.in_flight));
        let offsets = tracker.take_committable();
        if !offsets.is_empty() {
            self.retained.retain(self.offsets.to_commit(&offsets, Vec::new()));
        }
    }

    async fn store(&self, offsets: &[Committable]) -> bool {
        match tokio::time::timeout(self.timeout, self.offsets.commit(offsets)).await {
            Ok(Ok(is_complete)) => is_complete,
            Ok(Err(error)) => {
                warn!(error = %towpath_connect::error::Chain(&error), "source offsets were not committed; trying again");
                false
            }
            Err(_elapsed) => {
                warn!(
                    timeout_ms = self.timeout.as_millis(),
                    "source offsets were not committed in time; trying again"
                );
                false
            }
        }
    }
}
