//! Wraps the calls to the plugin's sink task. A call may take minutes, so the wrapper meanwhile keeps the consumer in
//! its group, reports the slow call, and updates the status if the user pauses the task.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{
    ErrorKind, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets,
};
use tracing::warn;

use super::consumer::Consumer;
use super::ordered_copy;
use super::processing::Processing;
use crate::diagnostics::{NO_PROGRESS_AFTER, NoProgress};
use crate::offsets::topics::retry_backoff;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::Activity;

/// The interval between keepalives during a call. It is well below any usable `max.poll.interval.ms`.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// What the sink does during each call, for the `no-progress` finding.
const OPENING: &str = "opening its partitions";
const WRITING: &str = "writing one batch (`put`)";
const FLUSHING: &str = "flushing for a commit (`preCommit`)";
/// How long a flush may take before it counts as no progress. Some sinks write a whole commit interval's records then.
const SLOW_FLUSH_AFTER: Duration = Duration::from_secs(30);
const CLOSING: &str = "closing its partitions";

pub(super) struct Task {
    plugin: Box<dyn SinkTask>,
    /// The context through which the plugin makes requests.
    pub(super) requests: SinkTaskContext,
    pub(super) activity: Activity,
    context: UnitContext,
}

impl Task {
    pub(super) fn new(
        plugin: Box<dyn SinkTask>,
        requests: SinkTaskContext,
        context: &UnitContext,
        version: &'static str,
    ) -> Self {
        Self {
            plugin,
            requests,
            activity: Activity::begin(version),
            context: context.clone(),
        }
    }

    /// Calls `open`, retrying while the external system is unavailable. Returns `false` if the task is stopping.
    pub(super) async fn open(
        &mut self,
        partitions: &[TopicPartition],
        consumer: &mut Consumer,
    ) -> Result<bool> {
        let mut backoff = retry_backoff();
        loop {
            let call = self.plugin.open(partitions);
            let error = match with_keepalive(call, OPENING, consumer, &mut self.activity, &self.context).await
            {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::Retriable => error,
                Err(error) => return Err(error),
            };
            if backoff.attempts() == 0 {
                warn!(error = %Chain(&error), "the sink cannot open its partitions now; trying again until it can");
            }
            self.context.history.set_waiting(&error);
            let pause = tokio::time::timeout(backoff.next_wait(), self.context.stop.cancelled());
            let stopped = with_keepalive(pause, OPENING, consumer, &mut self.activity, &self.context).await;
            if stopped.is_ok() {
                return Ok(false);
            }
        }
        if backoff.attempts() > 0 {
            self.context.history.clear_wait();
        }
        Ok(true)
    }

    /// Calls `put`. While that waits, `ahead` converts the next batch.
    pub(super) async fn put(
        &mut self,
        records: &[SinkRecord],
        consumer: &mut Consumer,
        ahead: Option<&mut Processing>,
    ) -> Result<()> {
        let mut call = self.plugin.put(records);
        if let Some(processing) = ahead {
            tokio::select! {
                biased;
                outcome = &mut call => return outcome,
                () = processing.convert_ahead(consumer) => {}
            }
        }
        with_keepalive(call, WRITING, consumer, &mut self.activity, &self.context).await
    }

    pub(super) async fn pre_commit(
        &mut self,
        delivered: &TopicPartitionOffsets,
        consumer: &mut Consumer,
    ) -> Result<TopicPartitionOffsets> {
        let call = self.plugin.pre_commit(delivered);
        let written = with_keepalive(call, FLUSHING, consumer, &mut self.activity, &self.context).await;
        self.context.history.set_flush_error(written.as_ref().err());
        written
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.plugin.findings();
        findings.extend(ordered_copy::outdated_leader(&self.context));
        findings
    }

    pub(super) async fn close(&mut self, partitions: &[TopicPartition], consumer: &mut Consumer) {
        let call = self.plugin.close(partitions);
        with_keepalive(call, CLOSING, consumer, &mut self.activity, &self.context).await;
    }

    /// Closes the remaining partitions and stops the task. No keepalive is needed, because the consumer leaves next.
    pub(super) async fn stop(&mut self, partitions: &[TopicPartition]) {
        self.plugin.close(partitions).await;
        self.plugin.stop().await;
    }
}

async fn with_keepalive<T>(
    call: impl Future<Output = T>,
    doing: &'static str,
    consumer: &mut Consumer,
    activity: &mut Activity,
    context: &UnitContext,
) -> T {
    tokio::select! {
        // Poll the call first, so that no timer is created if it returns immediately.
        biased;
        outcome = call => outcome,
        never = keep_alive(doing, consumer, activity, context) => match never {},
    }
}

async fn keep_alive(
    doing: &'static str,
    consumer: &mut Consumer,
    activity: &mut Activity,
    context: &UnitContext,
) -> Infallible {
    let began = Instant::now();
    let limit = if doing == FLUSHING {
        SLOW_FLUSH_AFTER
    } else {
        NO_PROGRESS_AFTER
    };
    let mut shown = None;
    loop {
        tokio::time::sleep(KEEPALIVE_INTERVAL).await;
        consumer.keep_alive();
        if began.elapsed() >= limit && !ordered_copy::shows_progress(context) {
            context
                .history
                .note_no_progress(NoProgress::SlowCall(doing), consumer.assignment.topics());
        }
        // Report a pause only after the graceful timeout, because PAUSED normally means that everything is flushed.
        if began.elapsed() >= context.environment.settings.graceful_timeout {
            activity.report_while_busy(&mut shown, context);
        }
    }
}
