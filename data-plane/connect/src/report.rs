//! Errant records that a sink task reports, and records that the task writes to its own topics. The runtime produces
//! both to Kafka, so that connectors do not need a Kafka client.

use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::error::{ConnectorError, Result};
use crate::record::{SinkPlace, Topic};

/// A record as consumed from Kafka, before converters and transforms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct OriginalRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Milliseconds since the epoch; `None` when the record has none.
    pub timestamp: Option<i64>,
    pub headers: Vec<(Arc<str>, Option<Bytes>)>,
}

/// A handle to a sink record, which lets a task report the record after `put` has returned. The handle is cheap to
/// clone and keep, because it holds the consumed bytes only if the connector has a dead letter topic.
#[derive(Clone, Debug)]
pub struct RecordReference {
    place: SinkPlace,
    original: Option<Arc<OriginalRecord>>,
}

impl RecordReference {
    /// Creates a reference to the record consumed at `place`. Intended for the runtime and tests; plugins call
    /// [`SinkRecord::reference`](crate::SinkRecord::reference).
    pub fn new(place: SinkPlace, original: Option<Arc<OriginalRecord>>) -> Self {
        Self { place, original }
    }

    /// The topic, partition and offset that the record was consumed from.
    pub fn place(&self) -> &SinkPlace {
        &self.place
    }

    /// The raw Kafka record, or `None` if it is not needed for a dead letter topic.
    pub fn original(&self) -> Option<&Arc<OriginalRecord>> {
        self.original.as_ref()
    }
}

/// A record that a sink task could not write, with the reason.
#[derive(Debug)]
pub struct ReportedRecord {
    /// The record that failed.
    pub record: RecordReference,
    /// The reason it failed.
    pub error: ConnectorError,
    /// Whether a connector setting skipped the record (`SinkTaskContext::leave_out`). If so, `errors.tolerance` does
    /// not apply.
    pub left_out: bool,
}

/// A record that a sink writes to one of its own topics, for example to publish the external system's response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct TopicRecord {
    /// The topic, which is created if it does not exist.
    pub topic: Topic,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Arc<str>, Option<Bytes>)>,
}

/// The error reports and records that a sink task has queued since the runtime last collected them.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Outgoing {
    /// Records that could not be written.
    pub reported: Vec<ReportedRecord>,
    /// Records for the sink's own topics.
    pub records: Vec<TopicRecord>,
    /// The first reported error that cannot be tolerated. This error fails the task, and the record that caused it is
    /// not sent to the dead letter topic.
    pub failure: Option<ConnectorError>,
    /// The positions of all reported records that fail the task. No offset may be committed past them.
    pub failed_at: Vec<SinkPlace>,
}

impl Outgoing {
    /// Whether there are no reports, no records and no failure.
    pub fn is_empty(&self) -> bool {
        self.reported.is_empty() && self.records.is_empty() && self.failure.is_none()
    }
}

/// The queue through which a sink task passes error reports and records to the runtime.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    tolerates_errors: bool,
    /// The queued items. A std mutex is sufficient, because it is never held across an await.
    outgoing: Arc<Mutex<Outgoing>>,
}

impl Outbox {
    pub(crate) fn tolerating(tolerates_errors: bool) -> Self {
        Self {
            tolerates_errors,
            outgoing: Arc::default(),
        }
    }

    pub(crate) fn tolerates_errors(&self) -> bool {
        self.tolerates_errors
    }

    pub(crate) fn report(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        if error.kind().breaks_pipeline() {
            return Err(self.fail(record, || with_record_position(record, &error)));
        }
        let refused = (!self.tolerates_errors).then(|| {
            ConnectorError::new(error.kind(), "Tolerance exceeded in error handler")
                .with_source(with_record_position(record, &error))
        });
        self.push(record, error, false);
        refused.map_or(Ok(()), Err)
    }

    /// Fails the task for a bad record that would be skipped without a dead letter or a log entry.
    pub(crate) fn refuse_unrecorded(
        &self,
        record: &RecordReference,
        error: &ConnectorError,
    ) -> ConnectorError {
        self.fail(record, || {
            let advice = "`errors.tolerance=all` skips a record that this sink cannot write only if \
                          `errors.deadletterqueue.topic.name` or `errors.log.enable` is set";
            ConnectorError::new(error.kind(), advice).with_source(with_record_position(record, error))
        })
    }

    /// Stores the error for the runtime and returns a copy, so the task fails even if the plugin ignores the result.
    fn fail(&self, record: &RecordReference, error: impl Fn() -> ConnectorError) -> ConnectorError {
        self.with(|outgoing| {
            outgoing.failure.get_or_insert_with(&error);
            outgoing.failed_at.push(record.place().clone());
        });
        error()
    }

    pub(crate) fn push(&self, record: &RecordReference, error: ConnectorError, left_out: bool) {
        let record = record.clone();
        self.with(|outgoing| {
            if !left_out && !self.tolerates_errors {
                outgoing.failed_at.push(record.place().clone());
            }
            outgoing.reported.push(ReportedRecord {
                record,
                error,
                left_out,
            });
        });
    }

    pub(crate) fn write(&self, record: TopicRecord) {
        self.with(|outgoing| outgoing.records.push(record));
    }

    pub(crate) fn take(&self) -> Outgoing {
        self.with(mem::take)
    }

    fn with<R>(&self, f: impl FnOnce(&mut Outgoing) -> R) -> R {
        f(&mut self.outgoing.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Adds the record's topic, partition and offset to the error, because the task status does not otherwise identify the
/// record.
fn with_record_position(record: &RecordReference, error: &ConnectorError) -> ConnectorError {
    let SinkPlace {
        topic,
        partition,
        offset,
        ..
    } = record.place();
    let chain = crate::error::Chain(error);
    ConnectorError::new(
        error.kind(),
        format!(
            "topic \"{topic}\": {chain} (the record at offset {offset} of topic \"{topic}\", partition {partition}, could not be written)"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::TimestampType;
    use crate::sink::SinkTaskContext;

    fn record() -> RecordReference {
        let place = SinkPlace {
            topic: "orders".into(),
            partition: 2,
            offset: 17,
            timestamp_type: TimestampType::CreateTime,
        };
        RecordReference::new(place, None)
    }

    #[test]
    fn untolerated_record_is_reported_and_the_error_names_its_offset() {
        let context = SinkTaskContext::new("c", 0);
        let error = context
            .report(&record(), ConnectorError::data("no number"))
            .unwrap_err();
        let text = crate::error::Chain(&error).to_string();
        assert!(
            text.contains("offset 17 of topic \"orders\", partition 2") && text.contains("no number"),
            "{text}"
        );
        assert_eq!(context.take_outgoing().reported.len(), 1);
    }

    #[test]
    fn config_error_is_neither_tolerated_nor_dead_lettered() {
        let context = SinkTaskContext::new("c", 0)
            .tolerating_errors(true)
            .keeping_reports(true);
        let error = context.report(&record(), ConnectorError::config("no such table"));
        assert!(error.unwrap_err().message().contains("no such table"));
        let outgoing = context.take_outgoing();
        assert!(outgoing.reported.is_empty() && outgoing.failure.is_some());
    }

    #[test]
    fn report_or_fail_needs_a_dead_letter_topic_or_the_error_log() {
        for keeps_reports in [false, true] {
            let context = SinkTaskContext::new("c", 0)
                .tolerating_errors(true)
                .keeping_reports(keeps_reports);
            let outcome = context.report_or_fail(&record(), ConnectorError::data("no number"));
            let outgoing = context.take_outgoing();
            assert_eq!(outcome.is_ok(), keeps_reports);
            assert_eq!(outgoing.failure.is_none(), keeps_reports);
            assert_eq!(outgoing.reported.len(), usize::from(keeps_reports));
        }
    }

    #[test]
    fn tolerated_and_skipped_records_are_reported_without_failing_the_task() {
        let context = SinkTaskContext::new("c", 0).tolerating_errors(true);
        context
            .report(&record(), ConnectorError::data("no number"))
            .unwrap();
        let strict = SinkTaskContext::new("c", 0);
        strict.leave_out(&record(), ConnectorError::data("no number"));
        assert!(!context.take_outgoing().reported[0].left_out);
        assert!(strict.take_outgoing().reported[0].left_out);
        assert!(strict.take_outgoing().is_empty());
    }
}
