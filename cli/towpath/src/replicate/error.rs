//! The errors of a copy whose server is running. None of them repeats a URL, and their texts are already sanitized.

use std::process::ExitCode;

use towpath_kcctl::embedded::{self, Printer};

#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Client(#[from] embedded::Error),
    #[error(
        "the data directory has connector \"{0}\" of another pipeline; check NAME and `--data-dir`, or run \
         several pipelines with `towpath server --no-kafka`"
    )]
    OtherPipeline(String),
    #[error("interrupted before the command had finished")]
    Unfinished,
    #[error(
        "nothing was removed: the data directory has no such pipeline; check NAME and `--data-dir`, or if its files \
         are lost, add `--from` to drop its replication slot"
    )]
    NotInDirectory,
    /// The failure of a connector with `restart.policy=none`.
    #[error("{0}")]
    NotRetried(String),
}

impl CopyError {
    /// Prints the error, and returns the exit code.
    pub(super) fn report(self, printer: &Printer) -> ExitCode {
        let hint = match self {
            Self::Client(error) => return error.report(printer),
            Self::NotRetried(_) => {
                Some("fix the cause and run this command again; `restart.policy=none` prevents retries")
            }
            Self::OtherPipeline(_) | Self::Unfinished | Self::NotInDirectory => None,
        };
        printer.error(&self.to_string(), &[], hint);
        ExitCode::FAILURE
    }
}
