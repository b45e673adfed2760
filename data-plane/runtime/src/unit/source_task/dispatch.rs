//! Takes a polled batch to the producer: converts each record, registers it with the tracker, and sends in order.

use std::time::{Duration, Instant};

use towpath_connect::{ConnectorError, Result, SourceRecord};
use towpath_kafka_api::{ClientError, OutgoingRecord, RecordProducer};

use super::SourceLoop;
use super::acknowledged::Acknowledged;
use super::conversion::{Input, Output, TaskParts, convert};
use super::pacing::size_of_record;
use super::polling::Polling;
use super::processing::{Processed, Processing, Unprocessed};
use super::sending::Sending;
use super::topics::TaskTopics;
use super::traced::{SourceTraces, TraceHooks, Untraced};
use crate::limits::Throttle;
use crate::tracker::MAX_QUEUES;
use crate::unit::supervise::UnitContext;

/// The parts of the loop that send records. They can work while the task is being polled.
pub(super) struct Dispatcher<'l> {
    pub(super) context: &'l UnitContext,
    pub(super) processing: &'l mut Processing,
    pub(super) acknowledged: &'l mut Acknowledged,
    throttle: &'l mut Throttle,
    sending: &'l mut Sending<dyn RecordProducer>,
    topics: &'l mut TaskTopics,
    traces: Option<&'l mut SourceTraces>,
}

impl SourceLoop {
    /// Sends a polled batch, or only part of it if the task is stopping.
    pub(super) async fn dispatch(&mut self, records: Vec<SourceRecord>) -> Result<()> {
        match self.take_helpers() {
            None if !self.throttle.is_limited() => self.send_now(records).await,
            None => Box::pin(self.send_in_parts(records)).await,
            Some(helpers) => Box::pin(self.copy_backlog(helpers, records)).await,
        }
    }

    /// Converts records on the task's own thread and sends them, whatever the rate limit.
    pub(super) async fn send_now(&mut self, records: Vec<SourceRecord>) -> Result<()> {
        let count = records.len();
        let mut dispatcher = self.dispatcher();

        let Some(traces) = dispatcher.traces.take() else {
            let converting = dispatcher.convert_and_send(records, &mut Untraced).await?;
            if let Some(helpers) = &mut self.helpers {
                helpers.demand.add(count, converting.unwrap_or_default());
            }
            return Ok(());
        };

        traces.polled();
        let sent = dispatcher.convert_and_send(records, traces).await;
        traces.sent(count, &*dispatcher.sending.producer);
        sent.map(drop)
    }

    pub(super) fn split(&mut self) -> (&mut Polling, Dispatcher<'_>) {
        let dispatcher = Dispatcher {
            context: &self.context,
            processing: &mut self.processing,
            acknowledged: &mut self.acknowledged,
            throttle: &mut self.throttle,
            sending: &mut self.sending,
            topics: &mut self.topics,
            traces: self.traces.as_mut(),
        };
        (&mut self.polling, dispatcher)
    }

    pub(super) fn dispatcher(&mut self) -> Dispatcher<'_> {
        self.split().1
    }
}

impl Dispatcher<'_> {
    /// Returns how long the conversions took, or `None` if the task is stopping and has not sent all records.
    pub(super) async fn convert_and_send(
        &mut self,
        inputs: Vec<impl Input>,
        hooks: &mut impl TraceHooks,
    ) -> Result<Option<Duration>> {
        let began = Instant::now();
        let mut outgoing = Vec::with_capacity(inputs.len());
        if !convert(self, inputs, &mut outgoing, hooks).await? {
            return Ok(None);
        }
        let converting = began.elapsed();

        let is_sent = self.send(&outgoing).await?;
        Ok(is_sent.then_some(converting))
    }

    /// Writes dead letters for records that Kafka rejected. Their offsets are not committed until the dead letters are
    /// acknowledged.
    pub(super) async fn dead_letter_rejected(&mut self) -> Result<()> {
        if self.acknowledged.refused.is_empty() {
            return Ok(());
        }
        let refused = std::mem::take(&mut self.acknowledged.refused);
        let mut dead_letters = Vec::with_capacity(refused.len());
        for refused in &refused {
            self.processing.outcomes.report_dead_letter(refused);
            dead_letters.extend(self.processing.dead_letter_for(refused));
            self.acknowledged.dead_letters.insert(refused.token);
        }
        self.send(&dead_letters).await.map(drop)
    }

    /// Returns whether all records were sent. Only a stopping task sends fewer without an error.
    async fn send(&mut self, outgoing: &[OutgoingRecord]) -> Result<bool> {
        if outgoing.is_empty() || !self.topics.create(self.context).await? {
            return Ok(outgoing.is_empty());
        }

        let acknowledged = &mut *self.acknowledged;
        let outcomes = &self.processing.outcomes;
        self.throttle.charge_bytes(outgoing.iter().map(size_of_record));
        let sent = self
            .sending
            .send(outgoing, &outcomes.meter, &self.context.stop, |delivery| {
                acknowledged.take(delivery, outcomes);
                acknowledged.has_failed()
            })
            .await;

        let sent = sent.map_err(|error| {
            self.acknowledged.needs_restart |= matches!(error, ClientError::RestartTask(_));
            ConnectorError::external("Unrecoverable exception trying to send")
                .with_source(crate::unit::client_error(error))
        })?;
        self.settle().map(|()| sent == outgoing.len())
    }

    /// Handles the available delivery reports.
    ///
    /// # Errors
    /// When a record was not written and the failure is not tolerated.
    pub(super) fn settle(&mut self) -> Result<()> {
        let acknowledged = &mut *self.acknowledged;
        let outcomes = &self.processing.outcomes;
        self.sending
            .settle(|delivery| acknowledged.take(delivery, outcomes));

        acknowledged.tracker.release_barriers();
        acknowledged.count(&outcomes.meter);
        acknowledged.end_spans(self.traces.as_deref_mut());

        if acknowledged.tracker.in_flight() == 0 || self.topics.has_unreported() {
            self.topics.report(self.context, outcomes.meter.delivered.get());
        }
        self.acknowledged.check()
    }
}

impl Output for Dispatcher<'_> {
    type Batch = Vec<OutgoingRecord>;
    type Error = ConnectorError;

    #[inline]
    fn parts(&mut self) -> TaskParts<'_> {
        TaskParts {
            context: self.context,
            processing: self.processing,
            topics: self.topics,
            following: self.acknowledged.following.as_deref_mut(),
        }
    }

    #[inline]
    fn push(
        &mut self,
        processed: Processed,
        outgoing: &mut Self::Batch,
        hooks: &mut impl TraceHooks,
    ) -> Result<()> {
        let Processed {
            mut record,
            source_partition,
            source_offset,
            is_dead_letter,
            original,
        } = processed;

        record.token = self
            .acknowledged
            .tracker
            .submit(source_partition.as_ref(), source_offset)
            .ok_or_else(|| {
                ConnectorError::external(format!(
                    "the task has unacknowledged records of more than {MAX_QUEUES} source partitions: make it return fewer \
                     records per poll"
                ))
            })?;

        if let Some(following) = &mut self.acknowledged.following {
            following.mark_sent(record.token, &record.topic);
        }
        if let Some(original) = original {
            self.acknowledged.originals.insert(record.token, original);
        }
        if is_dead_letter {
            self.acknowledged.dead_letters.insert(record.token);
        } else {
            self.topics.note(&record.topic);
        }

        if hooks.is_tracing() {
            hooks.begin_send(
                self.acknowledged.add_traced(record.token),
                &mut record,
                is_dead_letter,
            );
        }

        outgoing.push(record);
        Ok(())
    }

    fn skip(&mut self, _outgoing: &mut Self::Batch) {
        let tracker = &mut self.acknowledged.tracker;
        // Track a filtered record's offset too, so that it is committed only after the preceding records.
        if let Some((partition, offset)) = self.processing.filtered.take()
            && let Some(token) = tracker.submit(partition.as_ref(), offset)
        {
            tracker.acknowledge(token);
        }
        if let Some(following) = &self.acknowledged.following {
            following.mark_skipped();
        }
    }

    /// Sends the preceding records, so that they do not wait for the failed one.
    async fn before_recovery(&mut self, _: &Unprocessed, outgoing: &mut Self::Batch) -> Result<bool> {
        self.send(&std::mem::take(outgoing)).await
    }
}
