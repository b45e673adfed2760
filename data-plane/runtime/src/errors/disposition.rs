//! Decides whether an error leads to a retry, a skipped record or a failed task. All such decisions are made here.

use std::error::Error as _;

use towpath_connect::error::Interruption;
use towpath_connect::{ConnectorError, ErrorKind};
use towpath_plugin_catalog::stages::Stage;

/// `errors.tolerance`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the two values of the key")]
pub enum Tolerance {
    #[default]
    None,
    All,
}

/// How to handle an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// Retry after a backoff.
    Retry,
    /// Skip, count and report the record, and send it to the dead letter topic if there is one.
    Skip,
    /// The task becomes FAILED.
    Fail,
}

/// Whether the stage that failed may be tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// `errors.retry.timeout` has not expired yet.
    Left,
    /// The timeout has expired, or retries are disabled.
    UsedUp,
}

/// Decides how to handle an error. Polls, puts and sends are retried indefinitely. Converters and transforms are
/// retried until `errors.retry.timeout` expires.
pub fn decide(stage: Stage, kind: ErrorKind, tolerance: Tolerance, retries: Retries) -> Disposition {
    let is_of_the_record = match stage {
        Stage::TaskPoll | Stage::TaskPut | Stage::KafkaConsume => false,
        Stage::Transformation
        | Stage::KeyConverter
        | Stage::ValueConverter
        | Stage::HeaderConverter
        | Stage::KafkaProduce => true,
    };
    match kind {
        ErrorKind::Retriable if !is_of_the_record || stage == Stage::KafkaProduce => Disposition::Retry,
        ErrorKind::Retriable if retries == Retries::Left => Disposition::Retry,
        // Fail the task, because a bug or an invalid configuration affects every record, and skipping would lose them
        // all.
        ErrorKind::Bug | ErrorKind::Config => Disposition::Fail,
        ErrorKind::Retriable | ErrorKind::Data | ErrorKind::External => match tolerance {
            Tolerance::All if is_of_the_record => Disposition::Skip,
            Tolerance::All | Tolerance::None => Disposition::Fail,
        },
    }
}

/// Whether restarting a failed connector or task without changes can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// A restart would fail again. A user must fix the configuration or the record first.
    Permanent,
    /// A restart may succeed.
    Unknown,
    /// A service is unavailable. A restart will succeed once it is back, however long that takes.
    ServiceUnavailable,
}

impl FailureKind {
    /// Classifies the error that failed a connector or task.
    pub fn from_error(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut failure_kind = Self::Unknown;
        let mut next = Some(error);
        while let Some(error) = next {
            let kind = error
                .downcast_ref::<towpath_connect::ConnectorError>()
                .map(towpath_connect::ConnectorError::kind);
            match kind {
                Some(ErrorKind::Config | ErrorKind::Data) => return Self::Permanent,
                Some(ErrorKind::Retriable) => failure_kind = Self::ServiceUnavailable,
                Some(ErrorKind::External | ErrorKind::Bug) | None => {}
            }
            next = error.source();
        }
        failure_kind
    }
}

/// Returns whether an error of this kind is transient, so that `start` should be retried.
pub(crate) fn should_retry_start(kind: ErrorKind) -> bool {
    match kind {
        ErrorKind::Retriable => true,
        ErrorKind::Config | ErrorKind::Data | ErrorKind::External | ErrorKind::Bug => false,
    }
}

/// Returns whether the error only means that the plugin host process died. The connector or task then restarts at once.
pub(crate) fn is_interrupted(error: &ConnectorError) -> bool {
    let mut next = error.source();
    while let Some(cause) = next {
        if cause.is::<Interruption>() {
            return true;
        }
        next = cause.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_retried_only_for_retriable_errors() {
        assert!(should_retry_start(ErrorKind::Retriable));
        for kind in [
            ErrorKind::Config,
            ErrorKind::Data,
            ErrorKind::External,
            ErrorKind::Bug,
        ] {
            assert!(!should_retry_start(kind), "{kind:?}");
        }
    }

    #[test]
    fn plugin_process_exit_is_classified_as_an_interruption() {
        let gone = ConnectorError::external("the process has ended")
            .with_source(Interruption("killed by signal 9".to_owned()));
        let wrapped = ConnectorError::external("unrecoverable exception").with_source(gone);
        assert!(is_interrupted(&wrapped));
        assert!(!is_interrupted(&ConnectorError::external("connection reset")));
    }

    #[test]
    fn a_bad_record_fails_the_task_unless_it_is_tolerated() {
        for stage in [
            Stage::Transformation,
            Stage::KeyConverter,
            Stage::ValueConverter,
            Stage::KafkaProduce,
        ] {
            let of = |tolerance| decide(stage, ErrorKind::Data, tolerance, Retries::Left);
            assert_eq!(of(Tolerance::None), Disposition::Fail);
            assert_eq!(of(Tolerance::All), Disposition::Skip);
        }
    }

    #[test]
    fn exhausted_retries_skip_the_record_only_with_errors_tolerance_all() {
        let of = |tolerance, retries| decide(Stage::ValueConverter, ErrorKind::Retriable, tolerance, retries);
        assert_eq!(of(Tolerance::None, Retries::Left), Disposition::Retry);
        assert_eq!(of(Tolerance::None, Retries::UsedUp), Disposition::Fail);
        assert_eq!(of(Tolerance::All, Retries::UsedUp), Disposition::Skip);
    }

    #[test]
    fn bugs_and_config_errors_fail_the_task_despite_errors_tolerance_all() {
        for kind in [ErrorKind::Bug, ErrorKind::Config] {
            let found = decide(Stage::Transformation, kind, Tolerance::All, Retries::Left);
            assert_eq!(found, Disposition::Fail);
        }
    }

    #[test]
    fn poll_and_put_errors_are_never_skipped() {
        for stage in [Stage::TaskPoll, Stage::TaskPut] {
            let of = |kind, tolerance| decide(stage, kind, tolerance, Retries::UsedUp);
            assert_eq!(of(ErrorKind::External, Tolerance::All), Disposition::Fail);
            assert_eq!(of(ErrorKind::Retriable, Tolerance::None), Disposition::Retry);
        }
    }

    #[test]
    fn data_and_config_errors_are_classified_as_permanent() {
        let of = |cause: ConnectorError| {
            FailureKind::from_error(
                &ConnectorError::external("Tolerance exceeded in error handler").with_source(cause),
            )
        };
        assert_eq!(
            of(ConnectorError::external("connection reset")),
            FailureKind::Unknown
        );
        assert_eq!(of(ConnectorError::data("no number")), FailureKind::Permanent);
        assert_eq!(
            of(ConnectorError::config("no such table")),
            FailureKind::Permanent
        );
        let away = ConnectorError::retriable("the schema registry does not answer");
        assert_eq!(of(away), FailureKind::ServiceUnavailable);
    }
}
