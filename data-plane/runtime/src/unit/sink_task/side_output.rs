//! Handles a sink task's output other than `put`. Failed records are logged, counted and sent to the dead letter topic.
//! Records that the sink itself produces are sent to their Kafka topics.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::report::{Outgoing, ReportedRecord};
use towpath_connect::{ConnectorError, OriginalRecord, Result};
use towpath_kafka_api::{ClientError, ConsumedRecord};
use towpath_plugin_catalog::stages::Stage;
use tracing::warn;

use super::topic_writer::{TopicWriter, WriteError, WriteTarget};
use crate::dead_letters::DeadLetterTopic;
use crate::diagnostics::{RecordOutcome, RecordSource};
use crate::errors::{RecordFailure, RecordReporter, Tolerance};
use crate::meter::TaskMeter;
use crate::pipeline::{ErrorPolicy, Failure, place_of};
use crate::unit::supervise::UnitContext;
use crate::unit::{TaskStart, client_error};

/// The class name in the dead letters of records that the task reported as errant.
const SINK_TASK: &str = "org.apache.kafka.connect.sink.SinkTask";

pub(super) struct SideOutput {
    tolerance: Tolerance,
    reporter: RecordReporter,
    dead_letters: Option<DeadLetterTopic>,
    writer: TopicWriter,
    /// `offset.flush.timeout.ms`.
    flush_timeout: Duration,
    meter: Arc<TaskMeter>,
    /// An error that occurred during a call of the task. The next [`Self::write`] returns it.
    postponed: Option<ConnectorError>,
    has_failed_record: bool,
    needs_restart: bool,
}

impl SideOutput {
    pub(super) fn new(
        context: &UnitContext,
        start: &TaskStart,
        policy: &ErrorPolicy,
        dead_letters: Option<DeadLetterTopic>,
    ) -> Self {
        Self {
            tolerance: policy.tolerance,
            reporter: RecordReporter::new(policy, Arc::clone(&context.monitor)),
            dead_letters,
            writer: TopicWriter::new(context, start),
            flush_timeout: context.environment.settings.offset_flush_timeout,
            meter: Arc::clone(&context.monitor.meter),
            postponed: None,
            has_failed_record: false,
            needs_restart: false,
        }
    }

    /// Reports a record that a converter or transform could not process, and that is skipped.
    pub(super) async fn skip(&mut self, consumed: &ConsumedRecord, failure: &Failure) -> Result<()> {
        let original = self.dead_letters.is_some().then(|| original_of(consumed));
        self.report(&locate(consumed, failure), original.as_ref(), true)
            .await
    }

    /// Reports a record that a converter or transform could not process, and returns the error that fails the task.
    pub(super) async fn fail(
        &mut self,
        consumed: &ConsumedRecord,
        failure: &Failure,
    ) -> Result<ConnectorError> {
        // A bug or configuration error is not the record's fault, so write no dead letter.
        let original = (!failure.error.kind().breaks_pipeline()).then(|| original_of(consumed));
        let failure = locate(consumed, failure);
        self.report(&failure, original.as_ref(), false).await?;
        Ok(failure.to_task_error())
    }

    /// Handles the errant records that the task has reported, and sends the records that it has written.
    ///
    /// # Errors
    /// When a reported record is not tolerated, or a write has failed.
    pub(super) async fn write(&mut self, outgoing: Outgoing) -> Result<()> {
        self.has_failed_record |= !outgoing.failed_at.is_empty();
        let mut refused = self.postponed.take().or(outgoing.failure);
        for reported in outgoing.reported {
            let ReportedRecord {
                record,
                error,
                left_out,
                ..
            } = reported;
            let failure = RecordFailure {
                stage: Stage::TaskPut,
                class: SINK_TASK,
                error: &error,
                origin: RecordSource::Sink(record.place().clone()),
            };

            let is_tolerated = left_out || self.tolerance == Tolerance::All;
            self.report(&failure, record.original().map(Arc::as_ref), is_tolerated)
                .await?;
            if is_tolerated {
                self.meter.skipped_after_put.add(1);
            } else {
                refused.get_or_insert_with(|| failure.to_task_error());
            }
        }

        for record in outgoing.records {
            let written = self.writer.write_own(record).await;
            written.map_err(|error| self.write_error(error))?;
        }

        refused.map_or(Ok(()), Err)
    }

    /// Logs and counts a failed record. Also writes `original`, if given, to the dead letter topic, if configured.
    async fn report(
        &mut self,
        failure: &RecordFailure<'_>,
        original: Option<&OriginalRecord>,
        is_tolerated: bool,
    ) -> Result<()> {
        let dead_letter = self.dead_letters.as_ref().zip(original);
        let dead_letter = dead_letter.map(|(topic, original)| topic.sink_record(original, failure));
        let outcome = match (is_tolerated, &dead_letter) {
            (false, _) => RecordOutcome::Failed,
            (true, Some(_)) => RecordOutcome::DeadLetter,
            (true, None) => RecordOutcome::Skipped,
        };

        self.reporter.report(failure, outcome);
        if is_tolerated {
            self.meter.skipped.add(1);
        }

        if let Some(dead_letter) = dead_letter {
            let about = WriteTarget::DeadLetter {
                topic: Arc::clone(&dead_letter.topic),
                record: failure.to_string(),
            };
            let written = self.writer.write(about, dead_letter).await;
            written.map_err(|error| self.write_error(error))?;
        }
        Ok(())
    }

    /// Flushes the dead letters and the task's own records, waiting up to `offset.flush.timeout.ms`. Offsets may be
    /// committed only if this returns `true`.
    pub(super) async fn flush(&mut self) -> Result<bool> {
        let written = self.writer.flush_until(Instant::now() + self.flush_timeout).await;
        let written = written.map_err(|error| self.write_error(error))?;
        if !written {
            warn!("dead letters are not acknowledged yet; offsets are committed when they are");
        }
        Ok(written)
    }

    /// Fails the task with `error` once its current call has returned.
    pub(super) fn fail_after_call(&mut self, error: ConnectorError) {
        self.postponed = Some(error);
    }

    /// Returns the reason why Kafka is not accepting the dead letters or the task's own records, if any. Such a stall
    /// blocks the task's commits.
    pub(super) fn stall(&self) -> Option<String> {
        self.writer.stall()
    }

    /// Whether the task has reported a record with an error that is not tolerated.
    pub(super) fn has_failed_record(&self) -> bool {
        self.has_failed_record
    }

    /// Whether a write has failed in a way that a new producer may fix.
    pub(super) fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    fn write_error(&mut self, failed: WriteError) -> ConnectorError {
        self.needs_restart |= matches!(failed.error, ClientError::RestartTask(_));
        let cause = client_error(failed.error);
        let (record, hint) = match failed.about {
            WriteTarget::DeadLetter { topic, record } => (
                format!("the dead letter of {record}"),
                format!(" (dead letters go to \"{topic}\")"),
            ),
            WriteTarget::Own { topic } => (format!("a record for topic \"{topic}\""), String::new()),
        };
        let what = format!(
            "{record} could not be written; nothing is committed past it. Check the topic{hint}, its \
             `max.message.bytes`, and the producer's `max.request.size` and ACLs"
        );
        ConnectorError::new(cause.kind(), what).with_source(cause)
    }
}

/// Combines a failure with the record's position.
pub(super) fn locate<'a>(record: &ConsumedRecord, failure: &'a Failure) -> RecordFailure<'a> {
    RecordFailure {
        stage: failure.stage,
        class: failure.class,
        error: &failure.error,
        origin: RecordSource::Sink(place_of(record)),
    }
}

/// Returns a record's consumed bytes without copying them.
pub(super) fn original_of(consumed: &ConsumedRecord) -> OriginalRecord {
    OriginalRecord {
        key: consumed.key.clone(),
        value: consumed.value.clone(),
        timestamp: consumed.timestamp,
        headers: consumed.headers.to_vec(),
    }
}
