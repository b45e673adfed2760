//! Converts consumed records and delivers them to `put`. While a record or batch waits for a retry, the partitions are
//! paused to preserve order, and the loop keeps polling the consumer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use std::vec::Drain;

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::{Result, SinkRecord, TopicPartition};
use towpath_kafka_api::ConsumedRecord;
use towpath_plugin_catalog::stages::Stage;
use tracing::{info, warn};

use super::super::client_error;
use super::SinkLoop;
use super::rejected::original_of;
use super::slow_call::with_keepalive;
use crate::diagnostics::{RecordOutcome, RecordSource};
use crate::errors::{Disposition, RecordFailure, Retries, decide};
use crate::pipeline::{Failure, Reached, SinkPipeline, place_of};
use crate::unit::tries::Tries;

/// A record that failed and the records after it.
#[derive(Default)]
pub(super) struct Unprocessed {
    /// The records in order. If `retry` is set, it refers to the first one.
    pub(super) records: VecDeque<ConsumedRecord>,
    pub(super) retry: Option<Retry>,
    /// The converters have already seen all the records, so their lookups have been requested together.
    pub(super) lookups_prefetched: bool,
}

impl Unprocessed {
    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.retry = None;
    }
}

/// The retry state of a record.
#[derive(Debug)]
pub(super) struct Retry {
    reached: Option<Box<Reached>>,
    pub(super) tries: Tries,
}

impl Retry {
    fn first() -> Self {
        Self {
            reached: None,
            tries: Tries::begin(),
        }
    }
}

impl SinkLoop {
    /// Converts the consumed records and puts them.
    pub(super) async fn process(&mut self, pipeline: &mut SinkPipeline) -> Result<()> {
        self.take_positions();
        self.records.clear();
        self.records.reserve(self.consumed.len());
        pipeline.begin_batch(&self.consumed);
        let mut consumed = std::mem::take(&mut self.consumed);
        let mut records = consumed.drain(..);
        // Drop each consumed record right after converting it, while it is still in the CPU cache.
        let failed = if self.traces.is_none() {
            records.find_map(|record| self.convert(pipeline, record))
        } else {
            self.convert_all_traced(pipeline, &mut records)
        };
        self.unprocessed.records.extend(records);
        self.unprocessed.lookups_prefetched = false;
        self.consumed = consumed;
        self.report_topics();
        match failed {
            Some((record, failure)) => self.recover(pipeline, record, failure, Retry::first()).await,
            None => self.put().await,
        }
    }

    /// Retries the failed record and those after it, or the `put` of the whole batch.
    pub(super) async fn try_again(&mut self, pipeline: &mut SinkPipeline) -> Result<()> {
        if let Some(retry) = self.unprocessed.retry.take()
            && let Some(record) = self.unprocessed.records.pop_front()
        {
            self.meter.retries.add(1);
            let before = self.records.len();
            let Retry { reached, mut tries } = retry;
            if let Err(failure) = pipeline.process_again(&record, reached, &mut self.records) {
                tries.add();
                let retry = Retry { reached: None, tries };
                return self.recover(pipeline, record, failure, retry).await;
            }
            self.converted(&record, before);
            if let Some(traces) = &mut self.traces {
                traces.recovered(&record, self.records.len() > before);
            }
            self.context.history.clear_wait();
        }
        match self.convert_rest(pipeline) {
            Some((record, failure)) => self.recover(pipeline, record, failure, Retry::first()).await,
            None => self.put().await,
        }
    }

    /// Returns the record with its failure if it cannot be processed.
    fn convert(
        &mut self,
        pipeline: &mut SinkPipeline,
        consumed: ConsumedRecord,
    ) -> Option<(ConsumedRecord, Failure)> {
        self.convert_by(consumed, |consumed, records| pipeline.process(consumed, records))
    }

    /// Converts records until one fails. Only records with headers can be traced, so the others take the untraced path.
    fn convert_all_traced(
        &mut self,
        pipeline: &mut SinkPipeline,
        records: &mut Drain<'_, ConsumedRecord>,
    ) -> Option<(ConsumedRecord, Failure)> {
        loop {
            let rest = records.as_slice().iter();
            let plain = rest.take_while(|record| record.headers.is_empty()).count();
            let failed = if plain > 0 {
                records
                    .take(plain)
                    .find_map(|record| self.convert(pipeline, record))
            } else {
                self.convert_traced(pipeline, records.next()?)
            };
            if failed.is_some() {
                return failed;
            }
        }
    }

    /// Like [`Self::convert`], for a task with tracing enabled.
    fn convert_traced(
        &mut self,
        pipeline: &mut SinkPipeline,
        consumed: ConsumedRecord,
    ) -> Option<(ConsumedRecord, Failure)> {
        let Some(mut traces) = self.traces.take() else {
            return self.convert(pipeline, consumed);
        };
        let failed = self.convert_by(consumed, |consumed, records| {
            traces.process(pipeline, consumed, records)
        });
        self.traces = Some(traces);
        failed
    }

    #[inline]
    fn convert_by(
        &mut self,
        consumed: ConsumedRecord,
        run: impl FnOnce(&ConsumedRecord, &mut Vec<SinkRecord>) -> Result<(), Failure>,
    ) -> Option<(ConsumedRecord, Failure)> {
        let before = self.records.len();
        match run(&consumed, &mut self.records) {
            Ok(()) => {
                self.converted(&consumed, before);
                None
            }
            Err(failure) => Some((consumed, failure)),
        }
    }

    fn converted(&mut self, consumed: &ConsumedRecord, before: usize) {
        if self.records.len() == before {
            self.meter.filtered.add(1);
        } else if self.dead_letters.is_some() {
            let original = Arc::new(original_of(consumed));
            let record = self.records.pop().map(|record| record.with_original(original));
            self.records.extend(record);
        }
    }

    fn convert_rest(&mut self, pipeline: &mut SinkPipeline) -> Option<(ConsumedRecord, Failure)> {
        while let Some(record) = self.unprocessed.records.pop_front() {
            let failed = self.convert_traced(pipeline, record);
            if failed.is_some() {
                return failed;
            }
        }
        None
    }

    /// Handles a record that could not be processed: retries it later, skips it, or fails the task.
    async fn recover(
        &mut self,
        pipeline: &mut SinkPipeline,
        mut record: ConsumedRecord,
        mut failure: Failure,
        mut retry: Retry,
    ) -> Result<()> {
        loop {
            if pipeline.lookup(&failure, std::iter::empty()).is_some() {
                self.unprocessed.records.push_front(record);
                self.unprocessed.retry = Some(retry);
                return self.await_lookup(pipeline, failure).await;
            }
            let wait = retry.tries.next_wait(&self.policy);
            let retries = wait.map_or(Retries::UsedUp, |_| Retries::Left);
            let tolerance = self.policy.tolerance;
            match decide(failure.stage, failure.error.kind(), tolerance, retries) {
                Disposition::Retry => {
                    let reason = named(&record, &failure).to_wait_reason();
                    self.context.history.set_waiting(&reason);
                    retry.reached = failure.reached.take();
                    self.unprocessed.records.push_front(record);
                    self.unprocessed.retry = Some(retry);
                    return self.wait(wait.unwrap_or_default());
                }
                Disposition::Skip => {
                    self.reject(&record, &failure, true).await?;
                }
                Disposition::Fail => return self.fail_with(record, &failure).await,
            }
            match self.convert_rest(pipeline) {
                Some(next) => (record, failure) = next,
                None => return self.put().await,
            }
            retry = Retry::first();
        }
    }

    /// Fails the task because of this record.
    async fn fail_with(&mut self, record: ConsumedRecord, failure: &Failure) -> Result<()> {
        let error = if failure.error.kind().breaks_pipeline() {
            // Nothing is wrong with the record, so it gets no dead letter.
            let failure = named(&record, failure);
            self.reporter.report(&failure, RecordOutcome::Failed);
            Some(failure.to_task_error())
        } else {
            self.reject(&record, failure, false).await?
        };
        self.unprocessed.records.push_front(record);
        self.put_preceding_records().await?;
        error.map_or(Ok(()), Err)
    }

    /// Puts the records that precede the first unprocessed one, before that record fails the task.
    pub(super) async fn put_preceding_records(&mut self) -> Result<()> {
        for unread in &self.unprocessed.records {
            if let Some(next) = self.positions.get_mut(&partition_of(unread)) {
                *next = unread.offset.min(*next);
            }
        }
        self.unprocessed.clear();
        if !self.may_put().await? {
            return Ok(());
        }
        let began = Instant::now();
        match self.call_put().await {
            Ok(()) => self.delivered_batch(began),
            Err(error) => {
                warn!(error = %towpath_connect::error::Chain(&error), "the sink did not accept the records before the failed one; they will be redelivered");
                Ok(())
            }
        }
    }

    /// A task that stores its own offsets commits them in `put`, so all earlier dead letters must be acknowledged
    /// first.
    async fn may_put(&mut self) -> Result<bool> {
        Ok(!self.requests.has_own_offsets() || self.flush_writes().await?)
    }

    async fn call_put(&mut self) -> Result<()> {
        let call = self.task.put(&self.records);
        with_keepalive(call, &mut *self.consumer, &mut self.activity, &self.context).await
    }

    /// Hands the batch to the task. On a retriable error, keeps the batch, pauses the partitions and schedules a retry.
    pub(super) async fn put(&mut self) -> Result<()> {
        if !self.may_put().await? {
            return self.wait(super::FIRST_PUT_RETRY);
        }
        let began = Instant::now();
        let put = self.call_put().await;
        self.take_reported().await?;
        let Err(error) = put else {
            return self.delivered_batch(began);
        };
        let tolerance = self.policy.tolerance;
        if decide(Stage::TaskPut, error.kind(), tolerance, Retries::Left) != Disposition::Retry {
            return Err(error);
        }
        let wait = self.retry_pause();
        self.meter.repeats.add(1);
        if self.retry_at.is_none() {
            // Log once per outage, not once per attempt.
            let chain = towpath_connect::error::Chain(&error);
            warn!(error = %chain, "the sink cannot take records now; trying again until it can");
        }
        self.context.history.set_waiting(&error);
        self.wait(wait)
    }

    /// Returns the delay before `put` is retried. A sink that counts its attempts relies on the timeout it requested.
    /// Kafka Connect retries no later than the next commit, so a timeout longer than the commit interval may be
    /// shortened.
    fn retry_pause(&mut self) -> Duration {
        let backoff = self.put_backoff.next_wait();
        let commit_interval = self.context.environment.settings.offset_flush_interval;
        let longest = commit_interval.max(super::MAX_PUT_RETRY);
        self.requests
            .take_timeout()
            .map_or(backoff, |requested| requested.min(longest))
    }

    /// Pauses all partitions and schedules a retry after `wait`.
    pub(super) fn wait(&mut self, wait: Duration) -> Result<()> {
        if self.retry_at.is_none() {
            let all = self.assigned.partitions();
            self.consumer.pause(&all).map_err(client_error)?;
        }
        self.retry_at = Some(Instant::now() + wait);
        Ok(())
    }

    /// Records the success of a `put` that started at `began`.
    fn delivered_batch(&mut self, began: Instant) -> Result<()> {
        if !self.records.is_empty() {
            self.meter
                .was_delivered(self.records.len(), Some(began.elapsed()));
        }
        if let Some(traces) = &mut self.traces {
            traces.put(self.records.len(), now() - began.elapsed());
        }
        for (partition, next) in std::mem::take(&mut self.positions) {
            if let Some(state) = self.assigned.by_partition.get_mut(&partition) {
                state.delivered = Some(next);
            }
        }
        self.records.clear();
        if self.retry_at.take().is_some() {
            self.context.history.clear_wait();
            if self.put_backoff.attempts() > 0 {
                info!("the task has resumed delivering records");
            }
            self.put_backoff.reset();
            self.resume_wanted()?;
        }
        Ok(())
    }

    /// Records each partition's next offset, and the offset at which consumption started. A partition's records are in
    /// order and usually contiguous.
    fn take_positions(&mut self) {
        self.positions.clear();
        let same = |a: &ConsumedRecord, b: &ConsumedRecord| a.partition == b.partition && a.topic == b.topic;
        for run in self.consumed.chunk_by(same) {
            let [first, ..] = run else { continue };
            let partition = partition_of(first);
            if let Some(state) = self.assigned.by_partition.get_mut(&partition) {
                state.start.get_or_insert(first.offset);
            }
            let next = run.last().map_or(first.offset, |last| last.offset) + 1;
            self.positions.insert(partition, next);
        }
    }

    fn report_topics(&mut self) {
        let reports = &self.context.environment.reports;
        let news = self.assigned.new_topics(&self.positions, reports.topic_resets());
        if !news.is_empty() {
            reports.topics(&self.context.spec.unit, news);
        }
    }
}

pub(super) fn partition_of(record: &ConsumedRecord) -> TopicPartition {
    TopicPartition {
        topic: record.topic.clone(),
        partition: record.partition,
    }
}

/// Combines a failure with the record's position.
pub(super) fn named<'a>(record: &ConsumedRecord, failure: &'a Failure) -> RecordFailure<'a> {
    RecordFailure {
        stage: failure.stage,
        class: failure.class,
        error: &failure.error,
        origin: RecordSource::Sink(place_of(record)),
    }
}

/// Discards the records of partitions that are no longer assigned.
pub(super) fn forget_records(
    unprocessed: &mut Unprocessed,
    records: &mut Vec<SinkRecord>,
    is_gone: impl Fn(&towpath_connect::Topic, i32) -> bool,
) {
    records.retain(|record| !is_gone(record.original_topic(), record.original_partition()));
    let first = unprocessed.records.front();
    if first.is_some_and(|record| is_gone(&record.topic, record.partition)) {
        unprocessed.retry = None;
    }
    unprocessed
        .records
        .retain(|record| !is_gone(&record.topic, record.partition));
}
