//! The two steps in which a source task stops. After the request, no new poll begins. After the deadline, the task also
//! discards the records that it cannot send at once.
//!
//! For a task that can replay, both steps happen at the same time. Any other task would lose the discarded records, so
//! it gets `task.shutdown.graceful.timeout.ms` to finish its poll and send them, as in Kafka Connect.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_connect::SourceTask;

use crate::unit::supervise::UnitContext;

#[derive(Clone)]
pub(super) struct Stopping {
    pub(super) request: CancellationToken,
    /// The stop token of the task's loop.
    pub(super) deadline: CancellationToken,
    pub(super) timeout: Duration,
}

impl Stopping {
    pub(super) fn new(task: &dyn SourceTask, context: &UnitContext) -> Self {
        let can_replay = task.can_replay();
        context.loses_unsent_records.store(!can_replay, Ordering::Relaxed);

        let deadline = if can_replay {
            context.stop.clone()
        } else {
            CancellationToken::new()
        };
        Self {
            request: context.stop.clone(),
            deadline,
            timeout: context.environment.settings.graceful_timeout,
        }
    }

    /// Runs the task's loop, and enforces the deadline. If the loop ends after a stop request, also cancels `deadline`.
    pub(super) async fn run<T>(&self, task_loop: impl Future<Output = T>) -> T {
        let outcome = tokio::select! {
            biased;
            outcome = task_loop => outcome,
            never = self.enforce_deadline() => match never {},
        };

        if self.request.is_cancelled() {
            self.deadline.cancel();
        }
        outcome
    }

    async fn enforce_deadline(&self) -> Infallible {
        self.request.cancelled().await;
        tokio::time::sleep(self.timeout).await;
        self.deadline.cancel();
        std::future::pending().await
    }
}
