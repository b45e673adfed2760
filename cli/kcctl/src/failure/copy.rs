//! Errors of `resync`, and of waiting for an ordered copy.

use std::time::Duration;

use towpath_rest::shell_word;

use crate::args::durations;

/// The hint of `towpath replicate --once`, whose server ends with the command, so that no kcctl command can help.
pub(super) const LOCAL_HINT: &str = "fix the cause, and run this command again";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("there is no pipeline or connector \"{0}\"")]
    NotFound(String),
    #[error("connector \"{0}\" is not part of a pipeline")]
    NoPipeline(String),
    #[error("the resync was requested, but cannot be waited for: no sink has `copy.source={0}`")]
    NoSink(String),
    #[error("connector \"{connector}\" has failed: {trace}")]
    Failed { connector: String, trace: String },
    /// Like `Failed`, for `towpath replicate`.
    #[error("an error has stopped the copy: {0}")]
    Stopped(String),
    #[error("the copy is not complete, and has made no progress for {}", durations::show(*.after))]
    Blocked {
        sink: String,
        problems: Vec<String>,
        after: Duration,
    },
}

impl CopyError {
    pub(super) fn hint(&self) -> String {
        match self {
            Self::NotFound(_) | Self::NoSink(_) => {
                "`kcctl get connectors` lists the available connectors".to_owned()
            }
            Self::NoPipeline(_) => "use `kcctl backfill` or `kcctl verify --repair` instead".to_owned(),
            Self::Failed { connector, .. } => format!(
                "fix the cause, and run `kcctl restart connector {} --tasks failed`",
                shell_word(connector)
            ),
            Self::Stopped(_) => LOCAL_HINT.to_owned(),
            Self::Blocked { sink, .. } => format!(
                "the copy continues once the cause is gone; `kcctl describe connector {}` shows its tables",
                shell_word(sink)
            ),
        }
    }
}
