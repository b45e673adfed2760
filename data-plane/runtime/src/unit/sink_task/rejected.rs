//! Logs and counts the records that a sink task cannot process or write, and sends them to the dead letter topic.

use std::sync::Arc;

use tokio::time::Instant;
use towpath_connect::report::ReportedRecord;
use towpath_connect::{ConnectorError, OriginalRecord, Result};
use towpath_kafka_api::ConsumedRecord;
use towpath_plugin_catalog::stages::Stage;
use tracing::warn;

use super::SinkLoop;
use super::deliver::named;
use super::topic_writer::NotWritten;
use crate::diagnostics::{RecordOutcome, RecordSource};
use crate::errors::{RecordFailure, Tolerance};
use crate::pipeline::Failure;

/// The class name in the dead letters of records that `put` reported.
const SINK_TASK: &str = "org.apache.kafka.connect.sink.SinkTask";

impl SinkLoop {
    /// Reports a record that a converter or transform could not process. Unless it is tolerated, returns the error that
    /// fails the task.
    pub(super) async fn reject(
        &mut self,
        consumed: &ConsumedRecord,
        failure: &Failure,
        is_tolerated: bool,
    ) -> Result<Option<ConnectorError>> {
        let original = self.dead_letters.is_some().then(|| original_of(consumed));
        let failure = named(consumed, failure);
        self.give_up(&failure, original.as_ref(), is_tolerated).await?;
        Ok((!is_tolerated).then(|| failure.to_task_error()))
    }

    /// Handles the errant records that the task has reported since the last call, and sends the records that it has
    /// written.
    ///
    /// # Errors
    /// When a reported record is not tolerated.
    pub(super) async fn take_reported(&mut self) -> Result<()> {
        let outgoing = self.requests.take_outgoing();
        let mut refused = outgoing.failure;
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
            let is_tolerated = left_out || self.policy.tolerance == Tolerance::All;
            self.give_up(&failure, record.original().map(Arc::as_ref), is_tolerated)
                .await?;
            if is_tolerated {
                self.meter.given_back.add(1);
            } else {
                refused.get_or_insert_with(|| failure.to_task_error());
            }
        }
        for record in outgoing.records {
            let written = self.writer.write_own(record).await;
            written.map_err(|error| self.not_written(error))?;
        }
        refused.map_or(Ok(()), Err)
    }

    async fn give_up(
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
            let about = format!("the dead letter of {failure}");
            let written = self.writer.write(about, dead_letter).await;
            written.map_err(|error| self.not_written(error))?;
        }
        Ok(())
    }

    /// Flushes the dead letters and the task's own records, waiting up to `offset.flush.timeout.ms`. Offsets may be
    /// committed only if this returns `true`.
    pub(super) async fn flush_writes(&mut self) -> Result<bool> {
        let deadline = Instant::now() + self.context.environment.settings.offset_flush_timeout;
        let written = self.writer.written_by(deadline).await;
        let written = written.map_err(|error| self.not_written(error))?;
        if !written {
            warn!("dead letters are not acknowledged yet; offsets are committed when they are");
        }
        Ok(written)
    }

    fn not_written(&mut self, failed: NotWritten) -> ConnectorError {
        if self.dead_letters.is_some() {
            self.meter.lost_dead_letters.add(1);
        }
        let cause = self.consumer_error(failed.error);
        let topic = self.dead_letters.as_ref().map_or("", |topic| topic.name());
        let what = format!(
            "{} could not be written; nothing is committed past it. Check the topic (dead letters go to \
             \"{topic}\"), its `max.message.bytes`, and the producer's `max.request.size` and ACLs",
            failed.about
        );
        ConnectorError::new(cause.kind(), what).with_source(cause)
    }
}

/// Returns a record's consumed bytes without copying them.
pub(super) fn original_of(consumed: &ConsumedRecord) -> OriginalRecord {
    OriginalRecord {
        key: consumed.key.clone(),
        value: consumed.value.clone(),
        timestamp: consumed.timestamp,
        headers: consumed.headers.clone(),
    }
}
