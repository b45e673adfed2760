//! Restarts a task whose current run cannot continue: a dependency was unavailable at startup, another run fenced it
//! (by group membership or transactional id), or its producer is no longer usable.
//!
//! After fencing, only the control plane knows which of the two runs is stale. So the task restarts only once the
//! control plane confirms that it is still assigned to this worker.

use std::time::Duration;

use futures::future::BoxFuture;
use towpath_backoff::Backoff;
use towpath_connect::{ConnectorError, ErrorKind, Result};
use tracing::warn;

use super::supervise::UnitContext;
use super::task_start::StartRetry;
use crate::errors::is_interrupted;
use crate::offsets::OffsetCommit;
use crate::offsets::topics::retry_backoff;

/// The initial delay before a fenced task restarts.
const FIRST_RESTART: Duration = Duration::from_millis(100);
/// The maximum delay before a fenced task restarts.
const MAX_RESTART: Duration = Duration::from_secs(10);

/// How a run of a task ended before it was asked to stop.
pub(super) enum Ended {
    /// A dependency was temporarily unavailable at startup.
    NotStarted(ConnectorError),
    /// Another run has fenced this one, or the task's Kafka client is no longer usable.
    Restart(ConnectorError),
    Failed(ConnectorError),
}

impl From<ConnectorError> for Ended {
    fn from(error: ConnectorError) -> Self {
        Self::Failed(error)
    }
}

/// Runs a task, and restarts it after a transient start failure, or after fencing if it is still assigned to this
/// worker.
pub(super) async fn run_with_restarts<'a>(
    context: &'a UnitContext,
    kind: &str,
    version: &'static str,
    run_once: impl Fn() -> BoxFuture<'a, Result<(), Ended>>,
) -> Result<()> {
    let stop = context.stop.clone();
    let mut backoff = Backoff::new(FIRST_RESTART, MAX_RESTART);
    let mut start = StartRetry::new(version);

    loop {
        let began = tokio::time::Instant::now();
        let commits = context.monitor.meter.commits.get();
        let cause = match run_once().await {
            Ok(()) => return Ok(()),
            Err(Ended::NotStarted(_)) if stop.is_cancelled() => return Ok(()),
            Err(Ended::NotStarted(error)) => {
                let wait = start.next_wait(&error, context);
                tokio::select! { () = tokio::time::sleep(wait) => {}, () = stop.cancelled() => return Ok(()) }
                continue;
            }
            Err(Ended::Restart(error) | Ended::Failed(error)) if stop.is_cancelled() => {
                warn!(error = %towpath_connect::error::Chain(&error), "the task ended with an error while stopping; uncommitted records will be read again");
                return Ok(());
            }
            Err(Ended::Failed(error)) if is_interrupted(&error) => {
                // Reset the backoff if the task committed or ran for a while, so that only a crash loop increases it.
                if context.monitor.meter.commits.get() > commits || began.elapsed() > MAX_RESTART {
                    start.reset();
                }
                let wait = start.after_interruption(&error, context);
                tokio::select! { () = tokio::time::sleep(wait) => {}, () = stop.cancelled() => return Ok(()) }
                context.monitor.clear_wait();
                continue;
            }
            Err(Ended::Failed(error)) => return Err(error),
            Err(Ended::Restart(cause)) => cause,
        };

        start.reset();
        if began.elapsed() > MAX_RESTART {
            backoff.reset();
        }

        warn!(error = %towpath_connect::error::Chain(&cause), "the task needs a new Kafka client; restarting if it is still assigned to this worker");
        tokio::select! {
            confirmed = confirm_assignment(context, kind, Vec::new()) => confirmed?,
            () = stop.cancelled() => return Ok(()),
        }
        tokio::select! { () = tokio::time::sleep(backoff.next_wait()) => {}, () = stop.cancelled() => return Ok(()) }
        // Clear the wait state that the previous run's clients set, because the new clients would not clear it.
        context.monitor.clear_wait();
    }
}

/// Waits until the control plane confirms that this run is still the assigned one. The control plane also records
/// `topics`, if any, as the run's offsets topics. Waits while the control plane is unavailable.
///
/// # Errors
/// When the task has been revoked from this worker.
pub(super) async fn confirm_assignment(context: &UnitContext, kind: &str, topics: Vec<String>) -> Result<()> {
    let unit = &context.spec.unit;
    let mut backoff = retry_backoff();
    loop {
        // Ask with an empty commit, which the control plane rejects if this run's epoch is stale.
        let nothing = OffsetCommit {
            unit: unit.clone(),
            epoch: context.spec.epoch,
            offsets: Vec::new(),
            in_kafka: topics.clone(),
            without_transactions: false,
        };
        match context.environment.offsets.commit(nothing).await {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Retriable => {
                if backoff.attempts() == 0 {
                    warn!(error = %towpath_connect::error::Chain(&error), "waiting for the control plane to confirm this task's assignment");
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
            Err(error) => {
                let what = format!(
                    "Cannot start {kind} task {unit} as it has already been revoked from this worker"
                );
                return Err(ConnectorError::external(what).with_source(error));
            }
        }
    }
}
