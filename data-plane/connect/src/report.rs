//! What a sink task says of single records, and what it writes to topics of its own. The runtime does the writing, so that
//! connectors know no Kafka client.

use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::error::{ConnectorError, Result};
use crate::record::{SinkPlace, Topic};

/// What Kafka had of a record, before converters and transforms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct OriginalRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Milliseconds since the epoch; `None` when the record has none.
    pub timestamp: Option<i64>,
    pub headers: Vec<(Arc<str>, Option<Bytes>)>,
}

/// Names a record that a sink task was given, so that the task can report it after `put` has returned. Cheap to clone and
/// to keep: it holds the consumed bytes only if the connector has a dead letter topic.
#[derive(Clone, Debug)]
pub struct RecordReference {
    place: SinkPlace,
    original: Option<Arc<OriginalRecord>>,
}

impl RecordReference {
    /// A record read at `place`; for the runtime and for tests, others call
    /// [`SinkRecord::reference`](crate::SinkRecord::reference).
    pub fn new(place: SinkPlace, original: Option<Arc<OriginalRecord>>) -> Self {
        Self { place, original }
    }

    /// Where it was read.
    pub fn place(&self) -> &SinkPlace {
        &self.place
    }

    /// What was read; `None` if nobody needs it.
    pub fn original(&self) -> Option<&Arc<OriginalRecord>> {
        self.original.as_ref()
    }
}

/// A record that a sink task could not write, and why.
#[derive(Debug)]
pub struct ReportedRecord {
    /// The record.
    pub record: RecordReference,
    /// What is wrong with it.
    pub error: ConnectorError,
    /// A setting of the connector leaves it out, so that `errors.tolerance` is not asked.
    pub left_out: bool,
}

/// A record for a topic of the sink's own, for example with what the other system answered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct TopicRecord {
    /// The topic, which is created if it is not there.
    pub topic: Topic,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Arc<str>, Option<Bytes>)>,
}

/// What a sink task has handed over since the runtime last looked.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Outgoing {
    /// Records that could not be written.
    pub reported: Vec<ReportedRecord>,
    /// Records for topics of the sink's own.
    pub records: Vec<TopicRecord>,
    /// The first reported error that may not be skipped. The task fails with it, and its record gets no dead letter.
    pub failure: Option<ConnectorError>,
}

impl Outgoing {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.reported.is_empty() && self.records.is_empty() && self.failure.is_none()
    }
}

/// Between a sink task and the runtime.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    tolerates_errors: bool,
    /// A std mutex: held for a push, never across an await.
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
            return Err(self.fail(|| located(record, &error)));
        }
        let refused = (!self.tolerates_errors).then(|| {
            ConnectorError::new(error.kind(), "Tolerance exceeded in error handler")
                .with_source(located(record, &error))
        });
        self.push(record, error, false);
        refused.map_or(Ok(()), Err)
    }

    /// Fails the task for a bad record that would be skipped without a trace.
    pub(crate) fn refuse_unrecorded(
        &self,
        record: &RecordReference,
        error: &ConnectorError,
    ) -> ConnectorError {
        self.fail(|| {
            let advice = "`errors.tolerance=all` skips a record that this sink cannot write only if \
                          `errors.deadletterqueue.topic.name` or `errors.log.enable` is set";
            ConnectorError::new(error.kind(), advice).with_source(located(record, error))
        })
    }

    /// The runtime gets its own copy of the error, so the task fails even if the plugin ignores the returned one.
    fn fail(&self, error: impl Fn() -> ConnectorError) -> ConnectorError {
        self.with(|outgoing| {
            outgoing.failure.get_or_insert_with(&error);
        });
        error()
    }

    pub(crate) fn push(&self, record: &RecordReference, error: ConnectorError, left_out: bool) {
        let record = record.clone();
        self.with(|outgoing| {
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

/// The error with the record's place, since the status shows nothing else of it.
fn located(record: &RecordReference, error: &ConnectorError) -> ConnectorError {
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
            "the record at offset {offset} of topic \"{topic}\", partition {partition}, could not be written: {chain}"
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
    fn a_record_that_is_not_tolerated_is_handed_over_and_named_in_the_error() {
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
    fn a_broken_pipeline_is_not_tolerated_and_gets_no_dead_letter() {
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
    fn a_tolerated_record_and_one_that_is_left_out_let_the_task_go_on() {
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
