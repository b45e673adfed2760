//! Traces a source task's records from the poll until Kafka acknowledges them. Without an exporter, the loop uses the
//! no-op [`Untraced`].

use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

use towpath_clock::now;
use towpath_connect::source::Position;
use towpath_connect::{SourceRecord, Topic};
use towpath_kafka_api::{ClientIdentity, OutgoingRecord, RecordProducer};
use towpath_telemetry::spans::{Failure, TraceContext};

use super::processing::{Processed, Processing, Unprocessed};
use crate::traces::outbox::OutboxRows;
use crate::traces::{Message, Period, StageFailure, StageTimes, TaskTraces, add_link, headers};
use crate::unit::TaskStart;
use crate::unit::supervise::UnitContext;

/// Tracing hooks that are called while a batch is prepared for Kafka.
pub(super) trait TraceHooks {
    /// Counts the record as not sampled and returns `true`, if that can be decided without reading its headers. The caller
    /// then processes it directly, which avoids a copy.
    fn try_skip_tracing(&mut self, record: &SourceRecord) -> bool;

    /// Processes a record that may be traced.
    fn process(
        &mut self,
        processing: &mut Processing,
        record: SourceRecord,
    ) -> Result<Option<Processed>, Box<Unprocessed>>;

    /// Whether the last processed record is traced.
    fn is_tracing(&self) -> bool;

    /// Called when the last processed record is traced and ready to send. `number` identifies it until Kafka has
    /// responded.
    fn begin_send(&mut self, number: u64, record: &mut OutgoingRecord, is_dead_letter: bool);
}

/// Disables tracing.
pub(super) struct Untraced;

impl TraceHooks for Untraced {
    #[inline]
    fn try_skip_tracing(&mut self, _record: &SourceRecord) -> bool {
        true
    }

    #[inline]
    fn process(
        &mut self,
        processing: &mut Processing,
        record: SourceRecord,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        processing.process(record)
    }

    #[inline]
    fn is_tracing(&self) -> bool {
        false
    }

    fn begin_send(&mut self, _number: u64, _record: &mut OutgoingRecord, _is_dead_letter: bool) {}
}

pub(super) struct SourceTraces {
    task: TaskTraces,
    /// Set if every record must be checked for a trace context after its transforms.
    outbox: Option<OutboxRows>,
    polled: Period,
    /// The identity in the task's span attributes.
    producer: Option<ClientIdentity>,
    current: Option<CurrentRecord>,
    /// Records that Kafka has not acknowledged, by number.
    in_flight: BTreeMap<u64, Message>,
    /// The traced records of the current batch.
    batch: Vec<TraceContext>,
    /// Acknowledged records whose offsets are not committed.
    uncommitted: Vec<TraceContext>,
}

/// The traced record that is being processed.
struct CurrentRecord {
    /// The parent of the record's other spans.
    poll: TraceContext,
    stages: StageTimes,
    /// The failure of the first attempt, which a retry may still overcome.
    failed: Option<StageFailure>,
}

/// Creates the tracing state of a starting task, or returns `None` if tracing is disabled.
pub(super) fn for_task(context: &UnitContext, start: &TaskStart) -> Option<SourceTraces> {
    let exporter = context.environment.traces.as_ref();
    let task = TaskTraces::new(exporter, &context.spec.unit, &start.config)?;
    Some(SourceTraces::new(task, OutboxRows::from_config(&start.config)))
}

impl SourceTraces {
    fn new(task: TaskTraces, outbox: Option<OutboxRows>) -> Self {
        Self {
            task,
            outbox,
            polled: Period::at(now()),
            producer: None,
            current: None,
            in_flight: BTreeMap::new(),
            batch: Vec::new(),
            uncommitted: Vec::new(),
        }
    }

    /// Marks the start of a poll.
    pub(super) fn mark_poll_start(&mut self) {
        self.polled.from = now();
    }

    /// Marks the end of a poll that returned records.
    pub(super) fn polled(&mut self) {
        self.polled.to = now();
    }

    /// Records the spans for a batch of `records` records that was handed to `producer`.
    pub(super) fn sent(&mut self, records: usize, producer: &(impl RecordProducer + ?Sized)) {
        self.end_skipped();
        if self.batch.is_empty() {
            return;
        }
        let identity = producer.identity();
        if self.producer.as_ref() != Some(&identity) {
            self.task.set_client("send", &identity);
            self.producer = Some(identity);
        }
        let whole = Period::since(self.polled.from);
        let batch = self.task.batch(whole, records, &self.batch);
        self.task.child_span(&batch, "poll", self.polled);
        let from = self.polled.to;
        self.task
            .child_span(&batch, "process and send", Period { from, ..whole });
        self.task.export();
        self.batch.clear();
    }

    pub(super) fn are_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Ends a record's span after its delivery report, which has no position if Kafka rejected the record.
    pub(super) fn delivered(&mut self, number: u64, position: Option<Position>) {
        match self.in_flight.remove(&number) {
            Some(message) if position.is_some() => self.succeed(&message, position),
            Some(message) => self.fail(&message, "refused", "Kafka has not written the record"),
            None => {}
        }
    }

    /// Ends the spans of all in-flight records after their transaction was aborted.
    pub(super) fn aborted(&mut self) {
        for (_, message) in std::mem::take(&mut self.in_flight) {
            self.fail(&message, "aborted", "the connector has aborted the transaction");
        }
    }

    /// Ends the spans of all in-flight records after their transaction was committed. `positions` is keyed by number.
    pub(super) fn transaction_committed(&mut self, positions: &HashMap<u64, Position>) {
        for (number, message) in std::mem::take(&mut self.in_flight) {
            self.succeed(&message, positions.get(&number).copied());
        }
    }

    /// Records the span of an offset commit that started at `from`.
    pub(super) fn committed(&mut self, from: SystemTime) {
        self.task.committed(from, &mut self.uncommitted);
    }

    /// Ends the spans of unacknowledged records when the task ends. Those records will be read again.
    pub(super) fn end(mut self) {
        for (_, message) in std::mem::take(&mut self.in_flight) {
            self.fail(&message, "unanswered", "not acknowledged when the task ended");
        }
    }

    fn succeed(&mut self, record: &Message, position: Option<Position>) {
        self.task.send(record, position, now(), None);
        self.task.export();
        add_link(&mut self.uncommitted, &record.context);
    }

    fn fail(&mut self, record: &Message, kind: &str, message: &str) {
        self.task
            .send(record, None, now(), Some(Failure { kind, message }));
        self.task.export();
    }

    // Marked cold, so that the path for unsampled records stays short enough to be inlined.
    #[cold]
    fn process_sampled(
        &mut self,
        processing: &mut Processing,
        source: SourceRecord,
        context: Option<TraceContext>,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        let mut stages = StageTimes::default();
        let mut failed = None;
        let processed = processing.process_by(source, |pipeline, record| {
            let processed = pipeline.process_timed(record, &mut stages);
            processed.inspect_err(|failure| failed = Some(StageFailure::new(failure)))
        });

        // A transform may have added a trace context, for example from a column of an outbox table.
        let ready = processed.as_ref().ok().and_then(Option::as_ref);
        let context = match ready.and_then(|ready| headers::from_kafka_headers(&ready.record.headers)) {
            Some(found) => found.is_sampled().then(|| found.child()),
            None => context,
        };
        let Some(context) = context else {
            return processed;
        };

        self.task.poll(&context, self.polled);
        add_link(&mut self.batch, &context);
        self.current = Some(CurrentRecord {
            poll: context,
            stages,
            failed,
        });
        processed
    }

    /// Ends the trace of the previous record if it was dropped by a transform or could not be processed.
    #[cold]
    fn end_skipped(&mut self) {
        if let Some(CurrentRecord { poll, stages, failed }) = self.current.take() {
            self.task.stages(&poll, stages, failed.as_ref());
            self.task.child_span(&poll, "left out", Period::at(now()));
            self.task.export();
        }
    }
}

impl TraceHooks for SourceTraces {
    #[inline]
    fn try_skip_tracing(&mut self, source: &SourceRecord) -> bool {
        let may_have_context = self.outbox.is_some() || !source.record.headers.is_empty();
        !may_have_context && self.current.is_none() && self.task.skips_next()
    }

    #[inline(never)]
    fn process(
        &mut self,
        processing: &mut Processing,
        source: SourceRecord,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        if self.current.is_some() {
            self.end_skipped();
        }
        let context = match self.outbox {
            Some(OutboxRows::WithContext) => None,
            Some(OutboxRows::All) | None => self.task.begin_trace(&source.record.headers),
        };
        if context.is_none() && self.outbox.is_none() {
            return processing.process(source);
        }
        self.process_sampled(processing, source, context)
    }

    #[inline]
    fn is_tracing(&self) -> bool {
        self.current.is_some()
    }

    #[cold]
    fn begin_send(&mut self, number: u64, record: &mut OutgoingRecord, is_dead_letter: bool) {
        let Some(CurrentRecord { poll, stages, failed }) = self.current.take() else {
            return;
        };
        let failed = failed.filter(|_| is_dead_letter);
        self.task.stages(&poll, stages, failed.as_ref());
        self.task.export();
        let message = Message {
            context: poll.child(),
            topic: Topic::clone(&record.topic),
            since: now(),
            is_tombstone: record.value.is_none(),
        };
        headers::write(&message.context, record);
        self.in_flight.insert(number, message);
    }
}
