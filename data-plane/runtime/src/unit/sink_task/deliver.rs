//! Takes a batch through the pipeline to `put`, and handles failures. While a record or the `put` waits for a retry,
//! the loop keeps polling the consumer.

use std::time::Duration;

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::error::Chain;
use towpath_connect::sink::SinkCalls;
use towpath_connect::{ConnectorError, Result};
use towpath_plugin_catalog::stages::Stage;
use tracing::{debug, info, warn};

use super::batch::{FIRST_PUT_RETRY, MAX_PUT_RETRY};
use super::beside::Beside;
use super::processing::{FailedRecord, Processing};
use super::side_output::locate;
use super::{MAX_POLL_WAIT, SinkLoop};
use crate::errors::{Disposition, Retries, decide};
use crate::pipeline::Failure;

impl SinkLoop {
    /// Converts the consumed records and puts them.
    pub(super) async fn begin_batch(&mut self, processing: &mut Processing) -> Result<()> {
        self.consumer.lag_gauge.begin_batch(self.batch.consumed().len());
        if self.notes.collect_losses(&mut self.consumer) {
            // Wait, with a timeout, until the loss is stored. A task that stores its own offsets would otherwise move
            // past the loss, and the next task could not detect it.
            let _is_stored = self.context.monitor.await_gaps_stored().await;
        }
        let count = self.batch.begin(&mut self.consumer.assignment);
        self.throttle.charge_records(count);
        self.throttle.charge_bytes(self.batch.sizes());
        self.context.monitor.meter.record_read(count, None);
        let consumed = self.batch.consumed().iter();
        self.context
            .monitor
            .meter
            .record_bytes(consumed.map(|record| [&record.key, &record.value]));
        if let Some(traces) = &mut self.traces {
            traces.mark_consumed();
        }
        let failed = self.batch.convert(processing, self.traces.as_deref_mut());
        self.topics.report(self.batch.positions(), &self.context);
        self.deliver(processing, failed).await
    }

    /// Retries the failed record and those after it, or puts the batch or its next part.
    pub(super) async fn retry_batch(&mut self, processing: &mut Processing) -> Result<()> {
        if self.batch.failed().is_some() {
            let failed = self.batch.convert_failed(processing, self.traces.as_deref_mut());
            if failed.is_some() {
                return self.deliver(processing, failed).await;
            }
            self.context.monitor.clear_wait();
        }
        let failed = self.batch.convert_rest(processing, self.traces.as_deref_mut());
        self.deliver(processing, failed).await
    }

    /// Converts the rest of the batch and puts it. `next` is the first failed record, if any. Each failed record is
    /// retried later, is skipped, or fails the task.
    async fn deliver(
        &mut self,
        processing: &mut Processing,
        mut next: Option<(FailedRecord, Failure)>,
    ) -> Result<()> {
        while let Some((mut failed, mut failure)) = next {
            if processing.pipeline.lookup(&failure, std::iter::empty()).is_some() {
                self.batch.keep(failed);
                return self.await_lookup(processing, failure).await;
            }

            let wait = failed.tries.next_wait(&self.policy);
            let retries = wait.map_or(Retries::UsedUp, |_| Retries::Left);
            match decide(
                failure.stage,
                failure.error.kind(),
                self.policy.tolerance_for(&failure.error),
                retries,
            ) {
                Disposition::Retry => {
                    let reason = locate(&failed.record, &failure).to_wait_reason();
                    self.context.monitor.set_waiting(&reason);
                    failed.reached = failure.reached.take();
                    self.batch.keep(failed);
                    return self.retry_after(wait.unwrap_or_default());
                }
                Disposition::Skip => self.side_output.skip(&failed.record, &failure).await?,
                Disposition::Fail => {
                    let error = self.side_output.fail(&failed.record, &failure).await?;
                    self.batch.keep(failed);
                    return self.fail_at_record(error).await;
                }
            }
            next = self.batch.convert_rest(processing, self.traces.as_deref_mut());
        }

        self.put(Some(processing)).await
    }

    /// Runs the converter lookups for all unconverted records, then schedules the retry of the failed one. The task
    /// stays in its consumer group however long the lookup takes.
    async fn await_lookup(&mut self, processing: &mut Processing, failure: Failure) -> Result<()> {
        let Some(mut lookup) = processing
            .pipeline
            .lookup(&failure, self.batch.records_to_prefetch())
        else {
            return self.retry_after(Duration::ZERO);
        };

        if let Some(failed) = self.batch.failed()
            && failed.tries.is_first_failure()
        {
            let reason = locate(&failed.record, &failure).to_wait_reason();
            self.context.monitor.set_waiting(&reason);
        }

        let stop = self.context.stop.clone();
        let mut answer = None;
        loop {
            self.housekeep().await?;
            // The failed record is gone if its partition was revoked or the task rewound to its last commit.
            if answer.is_some() || self.batch.failed().is_none() || stop.is_cancelled() {
                break;
            }
            self.retry_after(MAX_POLL_WAIT)?;
            let answered = async {
                tokio::select! {
                    given = &mut lookup => answer = Some(given),
                    () = stop.cancelled() => {}
                }
            };
            if let Some(event) = self.next_event(answered).await? {
                self.handle(event).await?;
            }
        }
        drop(lookup);

        let (Some(answer), Some(failed)) = (answer, self.batch.failed()) else {
            // Continue with the rest of the batch, unless a rewind has ended it.
            self.batch.continue_now();
            return Ok(());
        };

        let failure = locate(&failed.record, &failure);
        let monitor = &self.context.monitor;
        match failed.tries.after_lookup(answer, failure, &self.policy, monitor) {
            Ok(wait) => self.retry_after(wait),
            Err(error) => self.fail_at_record(error).await,
        }
    }

    /// Puts the records that precede the failed one, then returns the error that fails the task.
    async fn fail_at_record(&mut self, error: ConnectorError) -> Result<()> {
        self.batch.truncate_at_failed();
        if self.may_put().await? {
            let began = Instant::now();
            match self.call_put(None).await {
                Ok(()) => self.mark_delivered(began)?,
                Err(error) => {
                    warn!(error = %Chain(&error), "the sink did not accept the records before the failed one; they will be redelivered");
                }
            }
        }
        Err(error)
    }

    async fn call_put(&mut self, processing: Option<&mut Processing>) -> Result<()> {
        if let Some(traces) = &mut self.traces {
            traces.begin_writes();
        }
        // Do not convert ahead when tracing, because traces show when each stage ran, or under a rate limit, which
        // decides the size of the next batch only later.
        let is_first_put = !self.batch.is_waiting() && !self.batch.is_split();
        let is_plain = self.traces.is_none() && !self.throttle.is_limited() && is_first_put;
        let ahead = processing.filter(|_| is_plain);
        let beside = Beside {
            consumer: &mut self.consumer,
            side_output: &mut self.side_output,
            traces: self.traces.as_deref_mut(),
        };
        self.task.put(self.batch.records(), beside, ahead).await
    }

    /// Returns whether `put` may be called. A task that stores its own offsets commits them in `put`, so its earlier
    /// dead letters are flushed first, and a retry waits until the losses that the last attempt has found are stored.
    async fn may_put(&mut self) -> Result<bool> {
        if !self.task.requests.has_own_offsets() {
            return Ok(true);
        }

        if self.batch.is_waiting() {
            self.collect_gaps();
            if !self.context.monitor.await_gaps_stored().await {
                return Ok(false);
            }
        }
        self.side_output.flush().await
    }

    /// Hands the batch to the task. On a retriable error, keeps the batch and schedules a retry. `processing` may
    /// convert the next batch meanwhile.
    pub(super) async fn put(&mut self, processing: Option<&mut Processing>) -> Result<()> {
        if !self.may_put().await? {
            return self.retry_after(FIRST_PUT_RETRY);
        }
        let began = Instant::now();
        let part_size = self.growth.exceeded_default(self.batch.records().len());
        self.task.requests.set_large_batch(part_size.is_some());
        let put = self.call_put(processing).await;
        self.task.requests.set_large_batch(false);
        self.take_reported().await?;
        let Err(error) = put else {
            return self.mark_delivered(began);
        };

        self.growth.note_error();
        if let Some(part_size) = part_size {
            debug!(error = %Chain(&error), "the sink has declined a large batch; delivering it in parts");
            self.task.requests.take_timeout();
            self.batch.split(part_size);
            self.batch.continue_now();
            return Ok(());
        }

        let tolerance = self.policy.tolerance;
        if decide(Stage::TaskPut, error.kind(), tolerance, Retries::Left) != Disposition::Retry {
            return Err(error);
        }
        let is_first_failure = !self.batch.was_rejected();
        let wait = self.next_put_delay();
        self.context.monitor.meter.repeats.add(1);
        if is_first_failure {
            // Log once per outage, not once per attempt.
            warn!(error = %Chain(&error), "the sink cannot take records now; trying again until it can");
        }
        self.context.monitor.set_waiting(&error);
        self.retry_after(wait)
    }

    /// Returns the delay before `put` is retried: usually the timeout that the task requested. That is capped at the
    /// commit interval or `MAX_PUT_RETRY`, whichever is longer, since Kafka Connect retries by the next commit.
    fn next_put_delay(&mut self) -> Duration {
        let backoff = self.batch.put_backoff.next_wait();
        let commit_interval = self.context.environment.settings.offset_flush_interval;
        let longest = commit_interval.max(MAX_PUT_RETRY);

        match (self.task.requests.take_timeout(), self.task.calls) {
            (Some(requested), _) => requested.min(longest),
            (None, SinkCalls::Native) => backoff,
            // Wait until the next commit, because some Java sinks count their retries and expect one per commit
            // interval.
            (None, SinkCalls::KafkaConnect) => {
                let until_commit = self.commit_due_at.saturating_duration_since(Instant::now());
                until_commit.max(FIRST_PUT_RETRY)
            }
        }
    }

    /// Pauses all partitions and schedules a retry after `wait`.
    fn retry_after(&mut self, wait: Duration) -> Result<()> {
        if !self.batch.is_waiting() {
            self.consumer.pause_all()?;
        }
        self.batch.wait_until(Instant::now() + wait);
        Ok(())
    }

    /// Records the success of a `put` that started at `began`, which makes the batch's offsets committable.
    fn mark_delivered(&mut self, began: Instant) -> Result<()> {
        let count = self.batch.records().len();
        if count > 0 {
            self.context
                .monitor
                .meter
                .record_delivered(count, Some(began.elapsed()));
        }
        if let Some(traces) = &mut self.traces {
            traces.put(count, now() - began.elapsed());
        }
        self.growth.note_success(count, began.elapsed());
        self.context.monitor.note_put();
        if self.health.note_put() {
            self.notes.collect_plugin_findings(&self.task);
        }
        if self.batch.put_backoff.attempts() > 0 {
            info!("the task has resumed delivering records");
        }

        if let Some(positions) = self.batch.take_part() {
            self.consumer.assignment.record_delivered(&positions);
            self.context.monitor.clear_wait();
            self.batch.continue_now();
            return Ok(());
        }
        self.consumer.assignment.record_delivered(self.batch.positions());
        self.end_batch()
    }

    /// Returns to the idle state, and resumes the partitions if they were paused for a retry.
    pub(super) fn end_batch(&mut self) -> Result<()> {
        let was_waiting = self.batch.is_waiting();
        self.batch.end();
        if was_waiting {
            self.context.monitor.clear_wait();
            self.consumer.resume()?;
        }
        Ok(())
    }
}
