//! Applies a source task's transforms and converters, and handles the records on which they fail.

use std::sync::Arc;
use std::time::Duration;

use towpath_config::handling::Handling;
use towpath_connect::{
    ConnectRecord, ConnectorError, ErrorKind, OffsetMap, Result, SourceRecord, SourceTask, Topic,
};
use towpath_kafka_api::OutgoingRecord;
use towpath_plugin_catalog::stages::Stage;

use crate::dead_letters::{DeadLetterTopic, JsonForm};
use crate::diagnostics::{RecordOutcome, RecordSource, UnitMonitor};
use crate::errors::{Disposition, RecordFailure, RecordReporter, Retries, decide};
use crate::meter::{Step, TaskMeter};
use crate::pipeline::{ErrorPolicy, Failure, PRODUCER, SourcePipeline, Spent};
use crate::tracker::SourcePlace;
use crate::unit::Environment;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;
use crate::unit::tries::Tries;

/// A record that is ready for the producer, with the data needed to handle its delivery report.
#[derive(Debug)]
pub(super) struct Processed {
    /// The serialized record. The caller must set its token.
    pub(super) record: OutgoingRecord,
    pub(super) source_partition: Option<Arc<OffsetMap>>,
    pub(super) source_offset: Option<OffsetMap>,
    /// Whether `record` is the dead letter for a record that could not be processed.
    pub(super) is_dead_letter: bool,
    /// The record as polled, in case Kafka rejects it. Kept only if there is a dead letter topic.
    pub(super) original: Option<Box<ConnectRecord>>,
}

/// The result of a record's first pass through a pipeline, which has had no effect on the task yet.
pub(super) enum Attempt {
    Ready(Processed),
    Filtered(SourcePlace),
    Failed(Box<Unprocessed>),
}

impl Attempt {
    #[inline(always)]
    fn new(
        pipeline: &mut SourcePipeline,
        keeps_original: bool,
        source: SourceRecord,
        run: impl FnOnce(&mut SourcePipeline, ConnectRecord) -> Result<Option<OutgoingRecord>, Failure>,
    ) -> Self {
        let SourceRecord {
            record,
            source_partition,
            source_offset,
        } = source;
        let original = keeps_original.then(|| Box::new(record.clone()));
        let topic = pipeline.has_transforms().then(|| Arc::clone(&record.topic));

        match run(pipeline, record) {
            Ok(Some(record)) => Self::Ready(Processed {
                record,
                source_partition,
                source_offset,
                is_dead_letter: false,
                original,
            }),
            Ok(None) => Self::Filtered((source_partition, source_offset)),
            Err(failure) => Self::Failed(Box::new(Unprocessed {
                failure,
                topic,
                original,
                source_partition,
                source_offset,
            })),
        }
    }

    /// Runs all records through the pipeline. `pipeline` must be stateless, because it sees the records after a
    /// failed one before the failed one is retried.
    pub(super) fn all(
        pipeline: &mut SourcePipeline,
        keeps_originals: bool,
        records: Vec<SourceRecord>,
        mut dispose: impl FnMut(Spent),
    ) -> Vec<Self> {
        let attempt = |source| {
            let run = |pipeline: &mut SourcePipeline, record| pipeline.process_with(record, &mut dispose);
            Self::new(pipeline, keeps_originals, source, run)
        };
        records.into_iter().map(attempt).collect()
    }
}

/// The outcome for a record whose first processing attempt failed.
#[derive(Debug)]
pub(super) enum Recovered {
    /// The successfully retried record, or its dead letter.
    Record(Box<Processed>),
    Skipped,
    /// The task is stopping before the outcome is known. Neither this record nor later ones may be sent.
    Stopped,
}

pub(super) struct Processing {
    pipeline: SourcePipeline,
    pub(super) outcomes: Outcomes,
    dead_letters: Option<DeadLetters>,
    commits_filtered_offsets: bool,
    /// The source position of the record that a transform has just dropped, if its offset must be committed.
    pub(super) filtered: Option<SourcePlace>,
}

/// Counts and reports the outcomes of a task's records.
pub(super) struct Outcomes {
    pub(super) policy: ErrorPolicy,
    handling: Handling,
    pub(super) meter: Arc<TaskMeter>,
    reporter: RecordReporter,
}

struct DeadLetters {
    topic: DeadLetterTopic,
    json: JsonForm,
}

/// A record that could not be processed.
pub(super) struct Unprocessed {
    failure: Failure,
    /// The record's topic before the transforms, for error reports when a failed transform did not return the record.
    topic: Option<Topic>,
    /// The record as polled. Kept only if there is a dead letter topic.
    original: Option<Box<ConnectRecord>>,
    source_partition: Option<Arc<OffsetMap>>,
    source_offset: Option<OffsetMap>,
}

pub(super) fn new_pipeline(environment: &Environment, start: &TaskStart) -> Result<SourcePipeline> {
    let pipeline = environment.plugins.source_pipeline_for(start.pipeline_owner());
    let mut pipeline = pipeline.map_err(ConnectorError::from)?;
    if ErrorPolicy::from_config(&start.config).retries() {
        pipeline.keep_records();
    }
    if let Some(tenant) = &environment.tenant {
        pipeline.restrict_to(Arc::clone(tenant));
    }
    Ok(pipeline)
}

impl Processing {
    /// Builds the pipeline of a starting task, and creates its dead letter topic if one is configured.
    ///
    /// # Errors
    /// `Config` when a plugin cannot be used. Also fails when the dead letter topic cannot be created.
    pub(super) async fn prepare(context: &UnitContext, start: &TaskStart) -> Result<Self> {
        let environment = &context.environment;
        let mut pipeline = new_pipeline(environment, start)?;
        pipeline.time_transforms(&context.monitor.meter.steps);
        let policy = ErrorPolicy::from_config(&start.config);

        let topic = DeadLetterTopic::open(start, &*environment.clients).await?;
        let dead_letters = match topic {
            Some(topic) => Some(DeadLetters {
                topic,
                json: JsonForm::new(&environment.plugins.set.current())?,
            }),
            None => None,
        };

        Ok(Self {
            pipeline,
            outcomes: Outcomes {
                policy,
                handling: context.handling,
                meter: Arc::clone(&context.monitor.meter),
                reporter: RecordReporter::new(&policy, Arc::clone(&context.monitor)),
            },
            dead_letters,
            commits_filtered_offsets: false,
            filtered: None,
        })
    }

    /// See [`SourcePipeline::linked_task`].
    pub(super) fn linked_task(&self) -> Option<Box<dyn SourceTask>> {
        self.pipeline.linked_task()
    }

    pub(super) fn is_stateless(&self) -> bool {
        self.pipeline.is_stateless()
    }

    /// Whether each record keeps its original for a dead letter.
    pub(super) fn keeps_originals(&self) -> bool {
        self.dead_letters.is_some()
    }

    /// Announces a batch to the pipeline. Must be called before its records are processed.
    pub(super) fn begin_batch(&mut self, records: &mut [SourceRecord]) {
        if self.dead_letters.is_some() {
            self.pipeline.begin_batch(records, |content| content.clone());
        } else {
            self.pipeline.begin_batch(records, std::mem::take);
        }
    }

    /// Reads the task's options for offsets, metrics and timestamps. Must be called after the task has started.
    pub(super) fn begin(&mut self, task: &dyn SourceTask) {
        self.commits_filtered_offsets = task.commits_filtered_offsets();
        self.outcomes.meter.set_source_metrics(task.metrics());
        if task.stamps_with_now() {
            self.pipeline.use_client_timestamps();
        }
    }

    /// Processes a record, or returns `None` if a transform drops it. Pass failures to [`Self::recover`]. This is not
    /// async, so that records are not moved in and out of futures.
    #[inline]
    pub(super) fn process(&mut self, source: SourceRecord) -> Result<Option<Processed>, Box<Unprocessed>> {
        self.process_by(source, SourcePipeline::process)
    }

    /// Like [`Self::process`], but uses `run` to call the pipeline.
    #[inline]
    pub(super) fn process_by(
        &mut self,
        source: SourceRecord,
        run: impl FnOnce(&mut SourcePipeline, ConnectRecord) -> Result<Option<OutgoingRecord>, Failure>,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        let attempt = Attempt::new(&mut self.pipeline, self.dead_letters.is_some(), source, run);
        self.accept(attempt)
    }

    /// Runs a batch through the pipeline. Pass each result to [`Self::accept`], in order.
    pub(super) fn attempt_all(&mut self, records: Vec<SourceRecord>) -> Vec<Attempt> {
        let _timer = self.outcomes.meter.steps.time(Step::Process);
        Attempt::all(&mut self.pipeline, self.dead_letters.is_some(), records, drop)
    }

    /// Turns an attempt into the result that [`Self::process`] would return, and counts the record if it was filtered.
    #[inline(always)]
    pub(super) fn accept(&mut self, attempt: Attempt) -> Result<Option<Processed>, Box<Unprocessed>> {
        match attempt {
            Attempt::Ready(processed) => Ok(Some(processed)),
            Attempt::Filtered(place) => {
                self.filter(place);
                Ok(None)
            }
            Attempt::Failed(unprocessed) => Err(unprocessed),
        }
    }

    /// Handles a record that could not be processed: retries it, turns it into a dead letter, skips it, or fails the
    /// task.
    ///
    /// # Errors
    /// When the failure is not tolerated.
    pub(super) async fn recover(
        &mut self,
        mut unprocessed: Box<Unprocessed>,
        context: &UnitContext,
    ) -> Result<Recovered> {
        let mut tries = Tries::begin();
        loop {
            let next = tokio::select! {
                biased;
                next = self.next_try(&unprocessed, &mut tries, &context.monitor) => next?,
                () = context.stop.cancelled() => return Ok(Recovered::Stopped),
            };
            let Some(wait) = next else { break };
            let Some(reached) = unprocessed.failure.reached.take() else {
                break;
            };

            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = context.stop.cancelled() => return Ok(Recovered::Stopped),
            }

            self.outcomes.meter.retries.add(1);
            match self.pipeline.process_again(*reached) {
                Ok(record) => {
                    context.monitor.clear_wait();
                    return Ok(self.recovered(record, *unprocessed));
                }
                Err(again) => unprocessed.failure = again,
            }
            tries.add();
        }

        context.monitor.clear_wait();
        Ok(self.give_up(*unprocessed))
    }

    /// Returns the delay before the record is retried, or `None` if it is skipped. If the converter needs a lookup,
    /// waits for that first. Cancel-safe.
    async fn next_try(
        &mut self,
        unprocessed: &Unprocessed,
        tries: &mut Tries,
        monitor: &UnitMonitor,
    ) -> Result<Option<Duration>> {
        let failure = &unprocessed.failure;
        let policy = self.outcomes.policy;
        if let Some(lookup) = self.pipeline.lookup(failure) {
            if tries.is_first_failure() {
                monitor.set_waiting(&unprocessed.to_record_failure().to_wait_reason());
            }
            let answer = lookup.await;
            let next = tries.after_lookup(answer, unprocessed.to_record_failure(), &policy, monitor);
            return next.map(Some);
        }

        let wait = tries.next_wait(&policy);
        let retries = wait.map_or(Retries::UsedUp, |_| Retries::Left);
        let tolerance = policy.tolerance_for(&failure.error);
        match decide(failure.stage, failure.error.kind(), tolerance, retries) {
            Disposition::Fail => Err(self.refuse(unprocessed)),
            Disposition::Skip => Ok(None),
            Disposition::Retry => {
                monitor.set_waiting(&failure.error);
                Ok(Some(wait.unwrap_or_default()))
            }
        }
    }

    fn filter(&mut self, place: SourcePlace) {
        self.outcomes.meter.filtered.add(1);
        if self.commits_filtered_offsets && place.1.is_some() {
            self.filtered = Some(place);
        }
    }

    fn recovered(&mut self, record: Option<OutgoingRecord>, unprocessed: Unprocessed) -> Recovered {
        let Some(record) = record else {
            self.filter((unprocessed.source_partition, unprocessed.source_offset));
            return Recovered::Skipped;
        };
        Recovered::Record(Box::new(Processed {
            record,
            source_partition: unprocessed.source_partition,
            source_offset: unprocessed.source_offset,
            is_dead_letter: false,
            original: unprocessed.original,
        }))
    }

    fn refuse(&self, unprocessed: &Unprocessed) -> ConnectorError {
        let failure = unprocessed.to_record_failure();
        self.outcomes.reporter.report(&failure, RecordOutcome::Failed);
        failure.to_task_error()
    }

    fn give_up(&mut self, unprocessed: Unprocessed) -> Recovered {
        let failure = unprocessed.to_record_failure();
        self.outcomes.meter.skipped.add(1);
        let (Some(dead_letters), Some(original)) = (&mut self.dead_letters, &unprocessed.original) else {
            self.outcomes.reporter.report(&failure, RecordOutcome::Skipped);
            return Recovered::Skipped;
        };

        self.outcomes.reporter.report(&failure, RecordOutcome::DeadLetter);
        let record = dead_letters
            .topic
            .source_record(dead_letters.json.serialize(original), &failure);
        Recovered::Record(Box::new(Processed {
            record,
            source_partition: unprocessed.source_partition,
            source_offset: unprocessed.source_offset,
            is_dead_letter: true,
            original: None,
        }))
    }
}

impl Processing {
    /// Builds the dead letter for a record that Kafka rejected.
    pub(super) fn dead_letter_for(&mut self, refused: &RejectedRecord) -> Option<OutgoingRecord> {
        let dead_letters = self.dead_letters.as_mut()?;
        let failure = refused.to_record_failure();
        let mut dead_letter = dead_letters
            .topic
            .source_record(dead_letters.json.serialize(&refused.original), &failure);
        dead_letter.token = refused.token;
        Some(dead_letter)
    }
}

/// A record that Kafka rejected permanently, in a task that tolerates errors.
pub(super) struct RejectedRecord {
    pub(super) token: u64,
    pub(super) error: ConnectorError,
    pub(super) original: Box<ConnectRecord>,
    pub(super) place: SourcePlace,
}

impl RejectedRecord {
    fn to_record_failure(&self) -> RecordFailure<'_> {
        let topic = Some(Arc::clone(&self.original.topic));
        produce_failure(&self.error, topic, self.place.clone())
    }
}

fn produce_failure(error: &ConnectorError, topic: Option<Topic>, place: SourcePlace) -> RecordFailure<'_> {
    let (partition, offset) = place;
    RecordFailure {
        stage: Stage::KafkaProduce,
        class: PRODUCER,
        error,
        origin: RecordSource::Source {
            topic,
            partition,
            offset,
        },
    }
}

impl Outcomes {
    /// Reports a record that Kafka rejected and that is skipped.
    pub(super) fn report_skipped(&self, error: &ConnectorError, place: SourcePlace) {
        self.meter.skipped.add(1);
        self.reporter
            .report(&produce_failure(error, None, place), RecordOutcome::Skipped);
    }

    /// Reports a record that Kafka rejected and that goes to the dead letter topic.
    pub(super) fn report_dead_letter(&self, refused: &RejectedRecord) {
        self.meter.skipped.add(1);
        self.reporter
            .report(&refused.to_record_failure(), RecordOutcome::DeadLetter);
    }

    /// Reports a rejected record that is not tolerated, and returns the error that fails the task.
    pub(super) fn refuse(&self, error: &ConnectorError, place: SourcePlace) -> ConnectorError {
        let failure = produce_failure(error, None, place);
        self.reporter.report(&failure, RecordOutcome::Failed);
        if self.handling.has_encoded_batches {
            return failure.to_refused_batch_error();
        }
        failure.to_task_error()
    }
}

impl Unprocessed {
    /// Returns whether the error is retriable, so that recovery may take a while.
    pub(super) fn may_wait(&self) -> bool {
        self.failure.error.kind() == ErrorKind::Retriable
    }

    fn to_record_failure(&self) -> RecordFailure<'_> {
        let reached = self.failure.reached.as_ref().map(|reached| reached.topic());
        let topic = reached.or(self.topic.as_ref());
        RecordFailure {
            stage: self.failure.stage,
            class: self.failure.class,
            error: &self.failure.error,
            origin: RecordSource::Source {
                topic: topic.cloned(),
                partition: self.source_partition.clone(),
                offset: self.source_offset.clone(),
            },
        }
    }
}
