//! Takes a polled batch to the producer: processes each record, registers it with the tracker, and sends in order.

use std::time::{Duration, Instant};

use towpath_connect::{ConnectorError, Result, SourceRecord};
use towpath_kafka_api::{ClientError, OutgoingRecord, RecordProducer};

use super::SourceLoop;
use super::acknowledged::Acknowledged;
use super::pacing::size_of_record;
use super::polling::Polling;
use super::processing::{Attempt, Processed, Processing, Recovered, Unprocessed};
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

    /// Sends a batch, or only part of it if the task is stopping.
    pub(super) async fn dispatch(&mut self, records: Vec<SourceRecord>) -> Result<()> {
        let count = records.len();
        let mut dispatcher = self.dispatcher();

        let Some(traces) = dispatcher.traces.take() else {
            let converting = dispatcher.dispatch_with_hooks(records, &mut Untraced).await?;
            if let Some(helpers) = &mut self.helpers {
                helpers.demand.add(count, converting);
            }
            return Ok(());
        };

        traces.polled();
        let dispatched = dispatcher.dispatch_with_hooks(records, traces).await;
        traces.sent(count, &*dispatcher.sending.producer);
        dispatched.map(drop)
    }
}

impl Dispatcher<'_> {
    /// Returns how long the conversions took.
    async fn dispatch_with_hooks(
        &mut self,
        mut records: Vec<SourceRecord>,
        hooks: &mut impl TraceHooks,
    ) -> Result<Duration> {
        let began = Instant::now();
        self.topics.follow_resets(self.context);
        self.processing.begin_batch(&mut records);

        let mut outgoing = Vec::with_capacity(records.len());
        let mut records = records.into_iter();
        // Peeking at the record before taking it avoids a copy.
        while let Some(next) = records.as_slice().first() {
            let is_untraced = hooks.try_skip_tracing(next);
            if let Some(following) = &mut self.acknowledged.following {
                following.take_next();
            }

            let processed = if is_untraced {
                let Some(record) = records.next() else { break };
                self.processing.process(record)
            } else {
                let Some(record) = records.next() else { break };
                hooks.process(self.processing, record)
            };
            match processed {
                Ok(Some(processed)) => self.submit(processed, &mut outgoing, hooks)?,
                Ok(None) => self.skip_record(),
                Err(unprocessed) => {
                    if !self.recover(unprocessed, &mut outgoing, hooks).await? {
                        return Ok(Duration::ZERO);
                    }
                }
            }
        }

        let converting = began.elapsed();
        self.send(&outgoing).await.map(|_is_sent| converting)
    }

    /// Like [`SourceLoop::dispatch`], for a batch that has been converted. Returns whether all of it was sent.
    pub(super) async fn dispatch_attempts(&mut self, attempts: Vec<Attempt>) -> Result<bool> {
        self.topics.follow_resets(self.context);
        let mut outgoing = Vec::with_capacity(attempts.len());
        for attempt in attempts {
            match self.processing.accept(attempt) {
                Ok(Some(processed)) => self.submit(processed, &mut outgoing, &mut Untraced)?,
                Ok(None) => self.skip_record(),
                Err(unprocessed) => {
                    if !self.recover(unprocessed, &mut outgoing, &mut Untraced).await? {
                        return Ok(false);
                    }
                }
            }
        }
        self.send(&outgoing).await
    }

    /// Handles a failed record. Returns false if the task is stopping.
    async fn recover(
        &mut self,
        unprocessed: Box<Unprocessed>,
        outgoing: &mut Vec<OutgoingRecord>,
        hooks: &mut impl TraceHooks,
    ) -> Result<bool> {
        // Send the preceding records first, because recovering this one may take a while.
        if !self.send(&std::mem::take(outgoing)).await? {
            return Ok(false);
        }
        match self.processing.recover(unprocessed, self.context).await? {
            Recovered::Record(processed) => self.submit(*processed, outgoing, hooks)?,
            Recovered::Skipped => self.skip_record(),
            Recovered::Stopped => return Ok(false),
        }
        Ok(true)
    }

    fn skip_record(&mut self) {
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

    #[inline]
    fn submit(
        &mut self,
        processed: Processed,
        outgoing: &mut Vec<OutgoingRecord>,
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
