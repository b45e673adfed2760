//! Reports records that could not be processed: in the log, in the task's monitor, and as the task's failure. A record
//! is identified by its position, never by its key or value.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use towpath_clock::now;
use towpath_connect::error::{Chain, Interruption};
use towpath_connect::{ConnectorError, ErrorKind, OffsetMap};
use towpath_plugin_catalog::stages::Stage;
use tracing::error;

use super::is_interrupted;
use crate::diagnostics::{RecordError, RecordOutcome, RecordSource, UnitMonitor};
use crate::pipeline::ErrorPolicy;

/// A record that could not be processed.
#[derive(Debug)]
pub(crate) struct RecordFailure<'a> {
    pub(crate) stage: Stage,
    /// The class of the converter, transform or task that failed.
    pub(crate) class: &'a str,
    pub(crate) error: &'a ConnectorError,
    pub(crate) origin: RecordSource,
}

impl RecordFailure<'_> {
    /// Returns the error that fails the task when bad records are not tolerated.
    pub(crate) fn to_task_error(&self) -> ConnectorError {
        if self.error.is_outage() {
            return self.with_advice("");
        }
        self.with_advice(&self.bad_record_advice())
    }

    /// Returns the error that fails the source of an ordered copy when Kafka refuses a record.
    pub(crate) fn to_refused_batch_error(&self) -> ConnectorError {
        self.with_advice(
            ". The topic needs `cleanup.policy=delete`, and a `max.message.bytes` above the source's \
             `copy.record.max.bytes`. Correct that, and restart the task",
        )
    }

    fn with_advice(&self, advice: &str) -> ConnectorError {
        if is_interrupted(self.error) {
            // Keep an `Interruption` as the cause, so that the task restarts instead of failing.
            return ConnectorError::external(format!(
                "{}a record could not be processed in {}",
                self.prefix(),
                self.class
            ))
            .with_source(Interruption(Chain(self.error).to_string()));
        }

        let kind = self.error.kind();
        let cause = self.prefix() + &self.cause();
        let place = format!("{self} ({} in {})", self.stage.name(), self.class);
        let error = match kind {
            // The trace ends with the cause. The verdict code recognizes the preceding line by its last words, and
            // skips that line.
            ErrorKind::Config => ConnectorError::new(
                kind,
                format!("the task stopped at {place}, but not because of that record"),
            )
            .with_source(ConnectorError::new(
                kind,
                format!("{cause}. Correct that, and restart the task"),
            )),
            ErrorKind::Bug => ConnectorError::new(kind, format!("{cause}. It failed for {place}")),
            ErrorKind::Data | ErrorKind::External | ErrorKind::Retriable => {
                ConnectorError::new(kind, format!("{cause}{advice}. It failed for {place}"))
            }
        };
        ConnectorError::external("Tolerance exceeded in error handler").with_source(error)
    }

    /// Returns the start of every message, which names the topic. The record's position goes at the end of the message
    /// instead, because a source offset can be longer than a whole verdict.
    fn prefix(&self) -> String {
        let topic = match &self.origin {
            RecordSource::Sink(place) => Some(&place.topic),
            RecordSource::Source { topic, .. } => topic.as_ref(),
        };
        // Omit the topic for a producer's error, which already begins with it.
        let topic = topic.filter(|_| self.stage != Stage::KafkaProduce);
        topic.map_or_else(String::new, |topic| format!("topic \"{topic}\": "))
    }

    fn cause(&self) -> String {
        Chain(self.error).to_string().trim_end_matches('.').to_owned()
    }

    /// Returns advice for a bad record. If a converter failed, the advice starts with the converter: the usual cause is
    /// a topic in another format or a new schema, and `errors.tolerance=all` would then skip every record.
    fn bad_record_advice(&self) -> String {
        const SKIP: &str = "set `errors.tolerance=all` to skip such records and `errors.deadletterqueue.topic.name` to keep them";
        let converter = match self.stage {
            Stage::KeyConverter => Some("key.converter"),
            Stage::ValueConverter => Some("value.converter"),
            Stage::HeaderConverter => Some("header.converter"),
            Stage::TaskPoll
            | Stage::TaskPut
            | Stage::Transformation
            | Stage::KafkaProduce
            | Stage::KafkaConsume => None,
        };

        match (converter, &self.origin) {
            (Some(key), RecordSource::Sink(_)) => format!(
                ". Change `{key}` or its settings to match the topic's format. Only if the topic's other records are \
                 readable, {SKIP}"
            ),
            (Some(key), RecordSource::Source { .. }) => format!(
                ". Restart the task once `{key}` can write the record. Do not tolerate the error if the schema causes it, \
                 because every record with that schema would be skipped"
            ),
            (None, _) => format!(". Correct the record, or {SKIP}"),
        }
    }

    /// Returns the error that fails the task when a converter's lookup service does not respond.
    pub(crate) fn to_lookup_error(&self, cause: ConnectorError, hint: &str) -> ConnectorError {
        ConnectorError::external(format!(
            "{}a lookup by {} failed{hint}. No record was skipped, and the task stopped at {self}",
            self.prefix(),
            self.class
        ))
        .with_source(cause)
    }

    /// Returns the reason why the task is waiting, including the record's position.
    pub(crate) fn to_wait_reason(&self) -> ConnectorError {
        let prefix = self.prefix();
        let cause = self.cause();
        ConnectorError::new(
            self.error.kind(),
            format!("{prefix}{cause}; {self} cannot be processed now; trying again"),
        )
    }
}

/// Identifies the record and the part of it that failed.
impl fmt::Display for RecordFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.stage {
            Stage::KeyConverter => "the key of ",
            Stage::ValueConverter => "the value of ",
            Stage::HeaderConverter => "a header of ",
            Stage::TaskPoll
            | Stage::TaskPut
            | Stage::Transformation
            | Stage::KafkaProduce
            | Stage::KafkaConsume => "",
        })?;

        match &self.origin {
            RecordSource::Sink(place) => write!(
                f,
                "the record at offset {} of topic \"{}\", partition {}",
                place.offset, place.topic, place.partition
            ),
            RecordSource::Source {
                topic,
                partition,
                offset,
            } => {
                f.write_str("the record ")?;
                if let Some(topic) = topic {
                    write!(f, "for topic \"{topic}\" ")?;
                }
                let offset = json(offset.as_ref());
                let partition = json(partition.as_deref());
                write!(
                    f,
                    "with the source offset {offset} of source partition {partition}"
                )
            }
        }
    }
}

/// A source partition or offset as JSON; `null` if there is none.
pub(crate) fn json(map: Option<&OffsetMap>) -> String {
    serde_json::to_string(&map).unwrap_or_default()
}

/// Logs and records one task's record errors.
pub(crate) struct RecordReporter {
    logs_each: bool,
    logs_details: bool,
    /// Whether an error has been logged. The first error is always logged, so that records are never dropped silently.
    has_logged: AtomicBool,
    monitor: Arc<UnitMonitor>,
}

impl RecordReporter {
    pub(crate) fn new(policy: &ErrorPolicy, monitor: Arc<UnitMonitor>) -> Self {
        Self {
            logs_each: policy.log,
            logs_details: policy.log_details,
            has_logged: AtomicBool::new(false),
            monitor,
        }
    }

    pub(crate) fn report(&self, failure: &RecordFailure<'_>, outcome: RecordOutcome) {
        if !self.has_logged.swap(true, Ordering::Relaxed) || self.logs_each {
            self.monitor.meter.errors_logged.add(1);
            self.log(failure, outcome);
        }
        self.monitor.record_error(RecordError {
            time: now(),
            stage: failure.stage,
            class: failure.class.to_owned(),
            message: towpath_config::secrets::masked(&Chain(failure.error).to_string()).into_owned(),
            outcome,
            origin: failure.origin.clone(),
        });
    }

    fn log(&self, failure: &RecordFailure<'_>, outcome: RecordOutcome) {
        let stage = failure.stage.name();
        let class = failure.class;
        let chain = Chain(failure.error);
        let outcome = match outcome {
            RecordOutcome::DeadLetter => "it goes to the dead letter topic",
            RecordOutcome::Skipped => "it is skipped",
            RecordOutcome::Failed => "the task fails",
        };

        match &failure.origin {
            RecordSource::Sink(place) => {
                let details = self.logs_details.then_some(place.timestamp_type);
                error!(stage, class, topic = %place.topic, partition = place.partition, offset = place.offset, timestamp_type = ?details, error = %chain, "{failure} could not be processed; {outcome}");
            }
            RecordSource::Source { .. } => {
                error!(stage, class, error = %chain, "{failure} could not be processed; {outcome}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_process_exit_during_a_transform_is_an_interruption() {
        let error = ConnectorError::bug("not ready").with_source(Interruption("killed".to_owned()));
        let failure = RecordFailure {
            stage: Stage::Transformation,
            class: "Transform",
            error: &error,
            origin: RecordSource::Source {
                topic: None,
                partition: None,
                offset: None,
            },
        };
        assert!(is_interrupted(&failure.to_task_error()));
    }

    #[test]
    fn source_converter_error_begins_with_the_topic_and_cause_and_does_not_advise_skipping() {
        let failure = RecordFailure {
            stage: Stage::ValueConverter,
            class: "Converter",
            error: &ConnectorError::data("the schema is incompatible"),
            origin: RecordSource::Source {
                topic: Some("db.orders".into()),
                partition: None,
                offset: None,
            },
        };
        let text = std::error::Error::source(&failure.to_task_error())
            .unwrap()
            .to_string();
        assert!(
            text.starts_with("topic \"db.orders\": the schema is incompatible. "),
            "{text}"
        );
        assert!(!text.contains("errors.tolerance=all"), "{text}");
    }

    #[test]
    fn errors_tolerance_hint_appears_only_for_tolerable_errors() {
        let advised = |error: &ConnectorError| {
            let failure = RecordFailure {
                stage: Stage::Transformation,
                class: "Transform",
                error,
                origin: RecordSource::Source {
                    topic: None,
                    partition: None,
                    offset: None,
                },
            };
            Chain(&failure.to_task_error())
                .to_string()
                .contains("errors.tolerance=all")
        };
        assert!(advised(&ConnectorError::data("the field is missing")));
        assert!(!advised(&ConnectorError::config("the login was refused")));
    }
}
