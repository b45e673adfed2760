//! Traces consumed records that carry a trace context, from consumption until the sink has written them.

use std::sync::Arc;
use std::time::SystemTime;

use towpath_clock::now;
use towpath_connect::report::Outgoing;
use towpath_connect::{SinkRecord, SinkTaskContext, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ConsumedRecord, GroupConsumer};
use towpath_telemetry::spans::{self, TraceContext};

use crate::pipeline::{Failure, SinkPipeline};
use crate::traces::{
    Consumed, Message, Period, StageFailure, StageTimes, TaskTraces, Writes, add_link, headers,
};
use crate::unit::TaskStart;
use crate::unit::supervise::UnitContext;

const NOT_TAKEN: spans::Failure<'static> = spans::Failure {
    kind: "not_taken",
    message: "not accepted by the task; it will be redelivered",
};
const TASK_FAILED: spans::Failure<'static> = spans::Failure {
    kind: "task_failed",
    message: "the task failed before the record was written; see the task's status",
};

/// The tracing state of a sink task. Dropping it ends the spans that are still open, even if the task is aborted.
pub(super) struct SinkTraces {
    task: TaskTraces,
    writes: Writes,
    polled_at: SystemTime,
    consumed_at: SystemTime,
    /// Records that `put` has not accepted yet.
    waiting: Vec<TracedRecord>,
    /// Records that `put` has accepted but whose offsets are not committed.
    uncommitted: Vec<TraceContext>,
    has_task_failed: bool,
}

struct TracedRecord {
    consumed: Consumed,
    stages: StageTimes,
    /// Whether the record reaches `put`. False if a transform dropped it or it could not be processed.
    is_passed_to_put: bool,
    /// Whether `put` has been called with the record.
    is_write_begun: bool,
    failed: Option<StageFailure>,
}

/// Creates the tracing state of a starting task and shares it with the plugin, or returns `None` if tracing is
/// disabled.
pub(super) fn for_task(
    context: &UnitContext,
    start: &TaskStart,
    plugin: &SinkTaskContext,
    consumer: &dyn GroupConsumer,
) -> Option<Box<SinkTraces>> {
    let exporter = context.environment.traces.as_ref();
    let mut task = TaskTraces::new(exporter, &context.spec.unit, &start.config)?;
    task.set_client("process", &consumer.identity());
    let writes = Writes::new(&task);
    plugin.set_tracer(Arc::new(writes.clone()));
    let now = now();
    Some(Box::new(SinkTraces {
        task,
        writes,
        polled_at: now,
        consumed_at: now,
        waiting: Vec::new(),
        uncommitted: Vec::new(),
        has_task_failed: false,
    }))
}

impl SinkTraces {
    /// Marks the start of a consumer poll.
    pub(super) fn mark_poll_start(&mut self) {
        self.polled_at = now();
    }

    /// Marks the arrival of records.
    pub(super) fn mark_consumed(&mut self) {
        self.consumed_at = now();
    }

    /// Runs a record through the pipeline, tracing it if it is sampled.
    pub(super) fn process(
        &mut self,
        pipeline: &mut SinkPipeline,
        consumed: &ConsumedRecord,
        records: &mut Vec<SinkRecord>,
    ) -> Result<(), Failure> {
        let Some(parent) = headers::from_kafka_headers(&consumed.headers).filter(TraceContext::is_sampled)
        else {
            return pipeline.process(consumed, records);
        };

        let mut stages = StageTimes::default();
        let before = records.len();
        let processed = pipeline.process_timed(consumed, records, &mut stages);

        self.waiting.push(TracedRecord {
            is_passed_to_put: records.len() > before,
            is_write_begun: false,
            failed: processed.as_ref().err().map(StageFailure::new),
            consumed: Consumed {
                message: Message {
                    context: parent.child(),
                    topic: Topic::clone(&consumed.topic),
                    since: self.consumed_at,
                    is_tombstone: consumed.value.is_none(),
                },
                partition: consumed.partition,
                offset: consumed.offset,
            },
            stages,
        });
        processed
    }

    /// Replaces the failure of the last processed record with the outcome of a retry.
    pub(super) fn retried(
        &mut self,
        consumed: &ConsumedRecord,
        failure: Option<&Failure>,
        is_passed_to_put: bool,
    ) {
        let last = self.waiting.last_mut();
        if let Some(record) = last.filter(|record| record.is(consumed)) {
            record.is_passed_to_put = is_passed_to_put;
            record.failed = failure.map(StageFailure::new);
        }
    }

    /// Starts the `write` spans of the batch. They include the retries of `put`.
    pub(super) fn begin_writes(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let waiting = self.waiting.iter_mut();
        self.writes.begin(waiting.filter_map(|record| {
            let is_first_put = !std::mem::replace(&mut record.is_write_begun, true);
            (is_first_put && record.is_passed_to_put).then_some(&record.consumed)
        }));
    }

    /// See [`Writes::take_outgoing`].
    pub(super) fn take_outgoing(&self, plugin: &SinkTaskContext) -> Outgoing {
        self.writes.take_outgoing(plugin)
    }

    /// See [`Writes::confirm`].
    pub(super) fn confirm_writes(&self, offsets: &TopicPartitionOffsets) {
        self.writes.confirm(offsets);
    }

    /// Records the spans for a batch of `records` records, whose successful `put` started at `began`.
    pub(super) fn put(&mut self, records: usize, began: SystemTime) {
        if self.waiting.is_empty() {
            return;
        }

        let put = Period::since(began);
        let mut links = Vec::new();
        for record in self.waiting.drain(..) {
            let context = &record.consumed.message.context;
            self.task.stages(context, record.stages, record.failed.as_ref());
            if record.is_passed_to_put {
                self.task.put(context, put);
            } else {
                self.task.child_span(context, "left out", Period::at(began));
            }
            let failure = record.failed.as_ref().map(StageFailure::to_span_failure);
            self.task.process(&record.consumed, put.to, failure);
            self.task.export();
            add_link(&mut self.uncommitted, context);
            add_link(&mut links, context);
        }

        let from = self.polled_at;
        let batch = self.task.batch(Period { from, ..put }, records, &links);
        let parts = [
            ("poll", from, self.consumed_at),
            ("process", self.consumed_at, began),
            ("put", began, put.to),
        ];
        for (part, from, to) in parts {
            self.task.child_span(&batch, part, Period { from, to });
        }
        self.task.export();
    }

    /// Records the span of an offset commit that started at `from`.
    pub(super) fn committed(&mut self, from: SystemTime) {
        self.task.committed(from, &mut self.uncommitted);
    }

    pub(super) fn mark_task_failed(&mut self) {
        self.has_task_failed = true;
    }

    /// Ends the open spans of partitions that are closed or rewound, and whose unwritten records will be redelivered.
    pub(super) fn abandon(&mut self, partitions: &[TopicPartition]) {
        self.abandon_if(|topic, number| {
            let mut partitions = partitions.iter();
            partitions.any(|partition| partition.partition == number && partition.topic == *topic)
        });
    }

    fn abandon_if(&mut self, is_selected: impl Fn(&Topic, i32) -> bool) {
        let task_failure = self.has_task_failed.then_some(TASK_FAILED);
        let abandoned = self.waiting.extract_if(.., |record| {
            is_selected(&record.consumed.message.topic, record.consumed.partition)
        });
        for record in abandoned {
            let failed = record.failed.as_ref();
            self.task
                .stages(&record.consumed.message.context, record.stages, failed);
            let failure = failed.map(StageFailure::to_span_failure).or(task_failure);
            self.task
                .process(&record.consumed, now(), Some(failure.unwrap_or(NOT_TAKEN)));
            self.task.export();
        }
        self.writes.abandon(is_selected, task_failure);
    }
}

impl Drop for SinkTraces {
    fn drop(&mut self) {
        self.has_task_failed |= std::thread::panicking();
        self.abandon_if(|_, _| true);
    }
}

impl TracedRecord {
    fn is(&self, record: &ConsumedRecord) -> bool {
        let Consumed {
            message,
            partition,
            offset,
        } = &self.consumed;
        *offset == record.offset && *partition == record.partition && message.topic == record.topic
    }
}
