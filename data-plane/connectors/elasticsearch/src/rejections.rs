//! Handles records that cannot be written. Settings such as `behavior.on.malformed.documents` decide whether to skip
//! the record or fail the task. Either way, the record is reported to the runtime's error handling (`errors.*`).

use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, RecordReference, Result, SinkTaskContext};
use tracing::debug;

use crate::config::{OnRejection, Settings};

const MALFORMED_ADVICE: &str = "change the document or the index's mapping, or set `behavior.on.malformed.documents` to `warn` to skip such records";

/// Applies the configured behavior to records that cannot be written.
#[derive(Clone, Debug)]
pub(crate) struct RejectionHandler {
    context: SinkTaskContext,
    malformed: OnRejection,
    conflict: OnRejection,
    invalid: OnRejection,
    /// Whether topics are subscribed by pattern, which may match topics that the user did not intend.
    topics_by_pattern: bool,
    reports_null_values: bool,
}

impl RejectionHandler {
    pub(crate) fn new(context: SinkTaskContext, settings: &Settings) -> Self {
        Self {
            context,
            malformed: settings.malformed,
            conflict: settings.conflict,
            invalid: settings.invalid,
            topics_by_pattern: settings.topics_by_pattern,
            reports_null_values: settings.reports_null_values,
        }
    }

    /// Handles a record that cannot be converted to a document.
    ///
    /// # Errors
    /// Returns an error if the task must fail.
    pub(crate) fn invalid(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        self.decide(self.invalid, record, error)
    }

    /// Handles a document that the search engine cannot index.
    ///
    /// # Errors
    /// Returns an error if the task must fail.
    pub(crate) fn malformed(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        if self.invalid == OnRejection::Warn
            || matches!(self.malformed, OnRejection::Ignore | OnRejection::Warn)
        {
            return self.decide(OnRejection::Warn, record, error);
        }
        let error = ConnectorError::new(error.kind(), format!("{}; {MALFORMED_ADVICE}", Chain(&error)));
        self.decide(self.malformed, record, error)
    }

    /// Handles a record whose index accepts no documents at all. As in the Java connectors, `errors.tolerance` does not
    /// skip such a record; only `behavior.on.malformed.documents` does.
    ///
    /// # Errors
    /// Returns an error if the task must fail.
    pub(crate) fn unusable_index(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        match self.malformed {
            OnRejection::Ignore | OnRejection::Warn => self.decide(self.malformed, record, error),
            OnRejection::Unset | OnRejection::Fail => Err(task_failure(record, &error)),
        }
    }

    /// Handles a record for whose topic no index can be named or created.
    ///
    /// # Errors
    /// Returns an error if the task must fail.
    pub(crate) fn invalid_name(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        let behavior = if self.topics_by_pattern {
            OnRejection::Warn
        } else {
            OnRejection::Fail
        };
        self.decide(behavior, record, error)
    }

    /// Handles a record whose document ID is already used by another record's document.
    ///
    /// # Errors
    /// Returns an error if the task must fail.
    pub(crate) fn conflict(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        if self.conflict == OnRejection::Ignore {
            let place = record.place();
            debug!(topic = %place.topic, partition = place.partition, offset = place.offset, error = %Chain(&error), "record skipped");
            return Ok(());
        }
        self.decide(self.conflict, record, error)
    }

    pub(crate) fn has_conflict_behavior(&self) -> bool {
        self.conflict != OnRejection::Unset
    }

    /// Reports an ignored tombstone only if there is a dead letter topic, since logging each would flood the log.
    pub(crate) fn empty(&self, record: &RecordReference) {
        if self.reports_null_values && record.original().is_some() {
            let error = "the record has no value, and `behavior.on.null.values` is `ignore`";
            self.context.leave_out(record, ConnectorError::data(error));
        }
    }

    /// Skips a record regardless of the configuration.
    pub(crate) fn leave_out(&self, record: &RecordReference, error: ConnectorError) {
        self.context.leave_out(record, error);
    }

    /// Returns the error that fails the task, regardless of `errors.tolerance`. As in the Java connector, the record is
    /// still reported, so it reaches the dead letter queue.
    fn fatal(&self, record: &RecordReference, error: ConnectorError) -> ConnectorError {
        let failure = task_failure(record, &error);
        self.context.report(record, error).err().unwrap_or(failure)
    }

    fn decide(&self, behavior: OnRejection, record: &RecordReference, error: ConnectorError) -> Result<()> {
        match behavior {
            OnRejection::Ignore | OnRejection::Warn => {
                self.context.leave_out(record, error);
                Ok(())
            }
            // With a dead letter topic, a skipped record is preserved, so let `errors.tolerance` decide. Without one,
            // skipping would lose the record, so fail.
            OnRejection::Unset if record.original().is_some() => self.context.report_or_fail(record, error),
            OnRejection::Unset | OnRejection::Fail => Err(self.fatal(record, error)),
        }
    }
}

/// The error that fails the task at this record. The record is not reported.
pub(crate) fn task_failure(record: &RecordReference, error: &ConnectorError) -> ConnectorError {
    let place = record.place();
    let text = format!(
        "the record at offset {} of topic \"{}\", partition {}, could not be written: {}",
        place.offset,
        place.topic,
        place.partition,
        Chain(error)
    );
    ConnectorError::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use towpath_connect::{ConfigMap, ConnectRecord, OriginalRecord, SinkRecord, TimestampType, Value};

    use super::*;
    use towpath_search_client::flavour::Flavour;

    fn rejections(tolerates: bool, keys: &[(&str, &str)]) -> RejectionHandler {
        let mut config: ConfigMap = [("connection.url", "http://h:1")].into_iter().collect();
        for &(key, value) in keys {
            config.insert(key, value);
        }
        let settings = Settings::read(Flavour::Confluent, &config).unwrap();
        RejectionHandler::new(
            SinkTaskContext::new("c", 0)
                .tolerating_errors(tolerates)
                .keeping_reports(true),
            &settings,
        )
    }

    fn record(has_dead_letters: bool) -> RecordReference {
        let record = ConnectRecord::of_value("t".into(), None, Value::Null);
        let record = SinkRecord::new(record, 0, 3, TimestampType::CreateTime);
        if has_dead_letters {
            return record
                .with_original(Arc::new(OriginalRecord::default()))
                .reference();
        }
        record.reference()
    }

    fn goes_on(rejections: &RejectionHandler, has_dead_letters: bool) -> bool {
        let outcome = rejections.malformed(&record(has_dead_letters), ConnectorError::external("no number"));
        let reported = rejections.context.take_outgoing().reported;
        assert_eq!(reported.len(), 1, "it is reported whatever becomes of it");
        outcome.is_ok()
    }

    #[test]
    fn malformed_document_goes_to_the_dlq_when_errors_are_tolerated() {
        assert!(goes_on(&rejections(true, &[]), true));
        assert!(!goes_on(&rejections(false, &[]), true));
        assert!(!goes_on(&rejections(true, &[]), false), "it would be lost");
        let fails = [("behavior.on.malformed.documents", "fail")];
        assert!(!goes_on(&rejections(true, &fails), true), "the user has said so");
        let warns = [("behavior.on.malformed.documents", "warn")];
        assert!(goes_on(&rejections(false, &warns), false));
    }

    #[test]
    fn skip_hint_is_omitted_when_malformed_documents_are_already_skipped() {
        let advice = |keys: &[(&str, &str)]| {
            let rejections = rejections(false, keys);
            rejections
                .malformed(&record(false), ConnectorError::external("no number"))
                .ok();
            rejections.context.take_outgoing().reported[0].error.to_string()
        };
        assert!(advice(&[]).ends_with("to skip such records"));
        assert_eq!(
            advice(&[("behavior.on.malformed.documents", "warn")]),
            "no number"
        );
    }
}
