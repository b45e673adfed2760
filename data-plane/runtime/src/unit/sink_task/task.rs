//! Wraps the calls to the plugin's sink task. A call may take minutes, so the wrapper meanwhile keeps the consumer in
//! its group, writes the dead letters that the task waits for, reports the slow call, and updates the status if the
//! user pauses the task.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::sink::SinkCalls;
use towpath_connect::{
    ErrorKind, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets,
};
use towpath_types::UnitState;
use tracing::warn;

use super::beside::{Beside, FlushRequest, flush_requests};
use super::ordered_copy;
use super::processing::Processing;
use crate::diagnostics::{NO_PROGRESS_AFTER, NoProgress};
use crate::meter::Step;
use crate::offsets::topics::retry_backoff;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::Activity;

/// The interval between keepalives during a call. It is well below any usable `max.poll.interval.ms`.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// Descriptions of the sink's calls, for the `no-progress` finding.
const OPENING: &str = "opening its partitions";
const WRITING: &str = "writing one batch (`put`)";
const FLUSHING: &str = "flushing for a commit (`preCommit`)";
/// How long a flush may take before it counts as no progress. Some sinks write a whole commit interval's records in one
/// flush.
const SLOW_FLUSH_AFTER: Duration = Duration::from_secs(30);
const CLOSING: &str = "closing its partitions";
const STOPPING: &str = "stopping";

pub(super) struct Task {
    plugin: Box<dyn SinkTask>,
    pub(super) calls: SinkCalls,
    /// The context through which the plugin makes requests.
    pub(super) requests: SinkTaskContext,
    pub(super) activity: Activity,
    flush_requests: mpsc::Receiver<FlushRequest>,
    context: UnitContext,
}

/// Keeps the consumer in its group and writes dead letters while a call to the plugin is in progress.
struct Attendant<'t> {
    beside: Beside<'t>,
    requests: &'t SinkTaskContext,
    activity: &'t mut Activity,
    flush_requests: &'t mut mpsc::Receiver<FlushRequest>,
    context: &'t UnitContext,
}

impl Task {
    pub(super) fn new(
        plugin: Box<dyn SinkTask>,
        requests: SinkTaskContext,
        context: &UnitContext,
        version: &'static str,
    ) -> Self {
        Self {
            calls: plugin.calls(),
            plugin,
            flush_requests: flush_requests(&requests),
            requests,
            activity: Activity::begin(version),
            context: context.clone(),
        }
    }

    fn split<'t>(&'t mut self, beside: Beside<'t>) -> (&'t mut dyn SinkTask, Attendant<'t>) {
        let attendant = Attendant {
            beside,
            requests: &self.requests,
            activity: &mut self.activity,
            flush_requests: &mut self.flush_requests,
            context: &self.context,
        };
        (&mut *self.plugin, attendant)
    }

    /// Calls `open`, retrying while the external system is unavailable. Returns `false` if the task is stopping.
    pub(super) async fn open(&mut self, partitions: &[TopicPartition], beside: Beside<'_>) -> Result<bool> {
        let (plugin, mut attendant) = self.split(beside);
        let context = attendant.context;
        let mut backoff = retry_backoff();
        loop {
            let error = match attendant.attend(plugin.open(partitions), OPENING).await {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::Retriable => error,
                Err(error) => return Err(error),
            };

            if backoff.attempts() == 0 {
                warn!(error = %Chain(&error), "the sink cannot open its partitions now; trying again until it can");
            }
            context.monitor.set_waiting(&error);
            let pause = tokio::time::timeout(backoff.next_wait(), context.stop.cancelled());
            if attendant.attend(pause, OPENING).await.is_ok() {
                return Ok(false);
            }
        }

        if backoff.attempts() > 0 {
            context.monitor.clear_wait();
        }
        Ok(true)
    }

    /// Calls `put`. While that waits, `ahead` converts the next batch.
    pub(super) async fn put(
        &mut self,
        records: &[SinkRecord],
        beside: Beside<'_>,
        ahead: Option<&mut Processing>,
    ) -> Result<()> {
        let _timer = self.context.monitor.meter.steps.time(Step::Write);
        let (plugin, mut attendant) = self.split(beside);
        let mut call = plugin.put(records);

        if let Some(processing) = ahead {
            tokio::select! {
                biased;
                outcome = &mut call => return outcome,
                () = processing.convert_ahead(attendant.beside.consumer) => {}
            }
        }

        attendant.attend(call, WRITING).await
    }

    pub(super) async fn pre_commit(
        &mut self,
        delivered: &TopicPartitionOffsets,
        beside: Beside<'_>,
    ) -> Result<TopicPartitionOffsets> {
        let (plugin, mut attendant) = self.split(beside);
        let written = attendant.attend(plugin.pre_commit(delivered), FLUSHING).await;
        self.context.monitor.set_flush_error(written.as_ref().err());
        written
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        self.plugin.findings()
    }

    pub(super) async fn close(&mut self, partitions: &[TopicPartition], beside: Beside<'_>) -> Result<()> {
        let (plugin, mut attendant) = self.split(beside);
        attendant.attend(plugin.try_close(partitions), CLOSING).await
    }

    pub(super) async fn stop(&mut self, beside: Beside<'_>) {
        let (plugin, mut attendant) = self.split(beside);
        attendant.attend(plugin.stop(), STOPPING).await;
    }
}

impl Attendant<'_> {
    async fn attend<T>(&mut self, call: impl Future<Output = T>, doing: &'static str) -> T {
        let _timer = self.context.monitor.meter.steps.time(Step::Write);
        let mut call = pin!(call);
        let began = Instant::now();
        let mut keepalive_at = began + KEEPALIVE_INTERVAL;
        let mut shown = None;

        loop {
            tokio::select! {
                // Poll the call first, so that no timer is registered if it returns immediately.
                biased;
                outcome = &mut call => return outcome,
                () = tokio::time::sleep_until(keepalive_at) => {
                    self.keep_alive(doing, began.elapsed(), &mut shown);
                    keepalive_at = Instant::now() + KEEPALIVE_INTERVAL;
                }
                Some(request) = self.flush_requests.recv() => {
                    Box::pin(self.beside.answer(request, self.requests)).await;
                }
            }
        }
    }

    /// Keeps the consumer in its group, and reports a call that has taken too long. `shown` is the state last reported
    /// during this call.
    fn keep_alive(&mut self, doing: &'static str, elapsed: Duration, shown: &mut Option<UnitState>) {
        let consumer = &mut *self.beside.consumer;
        let context = self.context;
        consumer.keep_alive();

        let limit = if doing == FLUSHING {
            SLOW_FLUSH_AFTER
        } else {
            NO_PROGRESS_AFTER
        };
        if elapsed >= limit && !ordered_copy::shows_progress(context) {
            context
                .monitor
                .note_no_progress(NoProgress::SlowCall(doing), consumer.assignment.topics());
        }

        // Report a pause only after the graceful timeout, because PAUSED normally means that everything is flushed.
        if elapsed >= context.environment.settings.graceful_timeout {
            self.activity.report_while_busy(shown, context);
        }
    }
}
