//! The ways a command can fail, with their messages, hints and exit codes.

mod apply;
mod copy;
mod migrate;
mod replicate;
mod revisions;
mod verify;

pub(crate) use apply::ApplyError;
pub(crate) use copy::CopyError;
pub(crate) use migrate::{MigrateError, Side};
pub(crate) use replicate::{Attempt, ReplicateError};
pub(crate) use revisions::HistoryError;
pub(crate) use verify::VerifyError;

use crate::api::{ApiError, WorkerUnit};
use crate::contexts::ContextsError;
use crate::documents::DocumentError;
use crate::printer::Printer;
use crate::target::TargetError;

/// The maximum number of names listed in a hint; the rest are counted.
const SHOWN_NAMES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Success = 0,
    /// The command line is valid, but the command failed.
    Failure = 1,
    /// The command line or one of its input files is invalid.
    Usage = 2,
    RunTimedOut = 3,
    RunCancelled = 4,
    /// What a shell reports for a process that SIGINT has ended.
    Interrupted = 130,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Migrate(#[from] MigrateError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    Replicate(#[from] ReplicateError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// An error of `diff --exit-code`, `verify` or `migrate shadow`. It exits with 2, because 1 means that there is a difference.
    #[error(transparent)]
    NotCompared(Box<CommandError>),
    #[error("the tests in `{}` cannot be run", .file.display())]
    Test {
        file: std::path::PathBuf,
        source: Box<dyn std::error::Error>,
    },
    #[error(transparent)]
    Contexts(#[from] ContextsError),
    #[error(transparent)]
    Documents(#[from] DocumentError),
    #[error("The provided client configuration is not valid!")]
    ClientConfig(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the properties file `{}` cannot be read", .path.display())]
    PropertiesFile {
        path: std::path::PathBuf,
        source: std::io::Error,
    },
    #[error("Couldn't change context; create a context named {0} first")]
    NoContextToUse(String),
    #[error("Set another context before removing the current context.")]
    CurrentContext,
    #[error("Couldn't remove context; There was no context named '{0}'")]
    NoContextToRemove(String),
    #[error("To delete a connector, use 'delete connector' instead of 'delete'")]
    DeleteWithoutNoun,
    #[error("write names and `--output` after the subcommand, as in `kcctl pause pipeline NAME -o json`")]
    ArgumentBeforeNoun,
    #[error("Missing required arguments: please enter at least one parameter to set or remove")]
    NothingToPatch,
    #[error(
        "It is not possible to use -n when multiple files are given. Please provide the connector names in the \
         connector configuration files."
    )]
    OneNameForMany,
    #[error("Connector name must be specified either via --name or in the given file")]
    NoName { origin: String },
    #[error("the pattern `{pattern}` cannot be used")]
    Pattern {
        pattern: String,
        source: towpath_java_regex::PatternError,
    },
    #[error("{what} requires at least Kafka Connect {needed}. Current version: {current}")]
    TooOld {
        what: &'static str,
        needed: String,
        current: String,
        hint: Option<&'static str>,
    },
    #[error("Connector {name} not found. The following connector(s) are available:")]
    ConnectorNotFound { name: String, available: String },
    #[error("Specified class isn't a valid connector type. The following connector type(s) are available:")]
    UnknownClass {
        available: String,
        advice: Option<String>,
    },
    /// The operation failed for one connector. If several were selected, `progress` lists which ones were processed.
    #[error("connector \"{name}\" was not {past}")]
    NotDone {
        name: String,
        past: &'static str,
        progress: Option<Progress>,
        source: Box<CommandError>,
    },
    /// A worker could not be drained. `left` has one line for each connector instance or task that is still on it.
    #[error("worker \"{name}\" is not empty: {} unit(s) cannot move or did not move in time", .left.len())]
    NotDrained { name: String, left: Vec<String> },
    /// kcctl cannot restore a backup, because it has no data directory.
    #[error("`{}` was not restored: a backup is restored by a new control plane node on its first start", .file.display())]
    RestoreUnsupported { file: std::path::PathBuf },
    #[error("no offset was changed: `{}` holds none", .file.display())]
    NoOffsets { file: std::path::PathBuf },
    #[error(
        "nothing was sent: no dead letter has the cause `{0}`; `kcctl get dead-letters` lists the causes"
    )]
    NoSuchCause(String),
    #[error(
        "{failed} of the dead letters could not be replayed, and {sent} were sent: fix the cause, or replay each with a \
         corrected `--value`"
    )]
    NotAllReplayed { sent: usize, failed: usize },
    #[error("the replay stopped after {count} dead letters; to continue, repeat it without `--again`")]
    PartlyReplayed { count: usize, source: ApiError },
    #[error("the backup cannot be written to `{}`", .file.display())]
    BackupFile {
        file: std::path::PathBuf,
        source: std::io::Error,
    },
    /// The requested sort column does not exist in this view of `top`.
    #[error(
        "cannot sort by this column: memory and cpu need `--workers`, and lag and retries are not available with it"
    )]
    NoSuchColumn,
    #[error("connector {name} cannot backfill: {reason}")]
    NoBackfill { name: String, reason: &'static str },
    #[error("run {number} of connector \"{name}\" ended as {state}: {reason}")]
    RunUnsuccessful {
        name: String,
        number: u64,
        state: String,
        reason: String,
    },
    #[error("the terminal cannot be used")]
    Terminal(#[source] std::io::Error),
    #[error("standard output cannot be written")]
    Output(#[source] std::io::Error),
    /// The error has already been printed; only the exit code remains to be set.
    #[error("the command did not succeed")]
    Reported,
}

/// Which connectors had been processed when one of several failed, and which had not.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) done: Vec<String>,
    pub(crate) left: Vec<String>,
}

impl CommandError {
    /// Creates the error for a sequence of connectors in which the one at `index` failed.
    pub(crate) fn not_done(names: &[String], index: usize, past: &'static str, source: Self) -> Self {
        let (done, left) = names.split_at(index.min(names.len()));
        let progress = (names.len() > 1).then(|| Progress {
            done: done.to_vec(),
            left: left.to_vec(),
        });
        Self::NotDone {
            name: left.first().cloned().unwrap_or_default(),
            past,
            progress,
            source: Box::new(source),
        }
    }

    pub(crate) fn not_drained(name: &str, left: &[WorkerUnit]) -> Self {
        let line = |unit: &WorkerUnit| {
            let reason = unit.obstacle.as_deref().unwrap_or(&unit.state);
            format!("  {}: {reason}", unit.name())
        };
        Self::NotDrained {
            name: name.to_owned(),
            left: left.iter().map(line).collect(),
        }
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Documents(_)
            | Self::Apply(
                ApplyError::NoSource(_) | ApplyError::Incomplete(_) | ApplyError::SharedSource(_),
            )
            | Self::Test { .. }
            | Self::NotCompared(_)
            | Self::DeleteWithoutNoun
            | Self::ArgumentBeforeNoun
            | Self::RestoreUnsupported { .. }
            | Self::NoOffsets { .. }
            | Self::NothingToPatch
            | Self::NoSuchColumn
            | Self::OneNameForMany => Exit::Usage,
            Self::Target(TargetError::Url { .. }) | Self::Pattern { .. } => Exit::Usage,
            Self::Replicate(ReplicateError::InterruptedOrdered | ReplicateError::InterruptedRequest) => {
                Exit::Interrupted
            }
            Self::Replicate(error) if error.is_usage() => Exit::Usage,
            Self::RunUnsuccessful { state, .. } if state == "TIMED_OUT" => Exit::RunTimedOut,
            Self::RunUnsuccessful { state, .. } if state == "CANCELLED" => Exit::RunCancelled,
            _ => Exit::Failure,
        }
    }

    pub(crate) fn print(&self, printer: &Printer) {
        let hint = match self {
            Self::Copy(_) if printer.is_embedded => Some(copy::LOCAL_HINT.to_owned()),
            _ => self.hint(),
        };
        printer.error(&self.message(), &self.details(), hint.as_deref());
    }

    /// The message with all its causes.
    pub(crate) fn message(&self) -> String {
        towpath_types::Chain(self).to_string()
    }

    /// Returns the lines to print below the message: the available alternatives, or which connectors were processed.
    pub(crate) fn details(&self) -> Vec<String> {
        match self {
            Self::ConnectorNotFound { available, .. } | Self::UnknownClass { available, .. } => {
                vec![available.clone()]
            }
            Self::Apply(ApplyError::Summary { done, .. }) if !done.is_empty() => vec![done.clone()],
            Self::NotDrained { left, .. } => shortened(left),
            Self::Replicate(error) => error.details(),
            Self::Copy(CopyError::Blocked { problems, .. }) => {
                problems.iter().map(|text| format!("  {text}")).collect()
            }
            Self::NotDone {
                source,
                progress,
                past,
                ..
            } => {
                let mut details = source.details();
                details.extend(progress.as_ref().map(|progress| progress.sentence(past)));
                details
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Api(error) => error.hint(),
            Self::Target(error) => error.hint().map(str::to_owned),
            Self::Migrate(error) => Some(error.hint().to_owned()),
            Self::Contexts(error) => error.hint().map(str::to_owned),
            Self::Apply(error) => error.hint(),
            Self::Replicate(error) => error.hint(),
            Self::Copy(error) => Some(error.hint()),
            Self::Verify(error) => Some(error.hint()),
            Self::NotCompared(failure) => failure.hint(),
            Self::History(HistoryError::NotRestored { revision, .. }) => Some(format!("to try again, pass `--to {revision}`: if this attempt did take effect, a plain `rollback` would undo it")),
            Self::UnknownClass { advice: Some(advice), .. } => Some(advice.clone()),
            Self::UnknownClass { .. } => Some(
                "to add a connector, put it on each worker's `plugin.path`; with Towpath, `towpath plugin install` \
                 downloads and installs one"
                    .into(),
            ),
            Self::ClientConfig(_) => Some("write `-o KEY=VALUE,KEY=VALUE`".into()),
            Self::NotDrained { name, .. } => Some(format!(
                "the remaining units keep running there and move when another worker can take them; \
                 `kcctl worker undrain {name}` cancels the drain"
            )),
            Self::TooOld { hint, .. } => hint.map(str::to_owned),
            Self::RestoreUnsupported { file } => Some(format!(
                "`towpath-control-plane --restore {0} --data-dir FOLDER` starts a new control plane from the backup; \
                 the folder must be empty. First see what it would start, with `towpath-control-plane --list-backup \
                 {0}`; `--restore-stopped` starts nothing",
                file.display()
            )),
            Self::NoOffsets { .. } => Some(
                "save them with `kcctl get offsets` once the connector has committed some; `kcctl reset offsets` removes all"
                    .into(),
            ),
            Self::NoName { origin } => Some(format!(
                "{origin} has only a configuration; write {{\"name\": …, \"config\": …}}, or pass `--name NAME`"
            )),
            Self::NotDone { source, .. } => source.hint().or_else(|| match source.as_ref() {
                Self::Api(error) if error.is_not_found() => {
                    Some("`kcctl get connectors` lists the available connectors".into())
                }
                _ => None,
            }),
            _ => None,
        }
    }
}

impl Progress {
    fn sentence(&self, past: &str) -> String {
        let one = |names: &[String], word: &str| match names.len() {
            0 => format!("nothing was {word}"),
            count => format!("{word}: {count} ({})", listed(names)),
        };
        format!(
            "{}; {}",
            one(&self.done, past),
            one(&self.left, &format!("not {past}"))
        )
    }
}

/// Keeps the first lines, and counts the rest.
pub(crate) fn shortened(lines: &[String]) -> Vec<String> {
    let mut shown: Vec<String> = lines.iter().take(SHOWN_NAMES).cloned().collect();
    if lines.len() > SHOWN_NAMES {
        shown.push(format!("  and {} more", lines.len() - SHOWN_NAMES));
    }
    shown
}

/// Joins the first names, and counts the rest.
pub(crate) fn listed(names: &[String]) -> String {
    let shown = names
        .iter()
        .take(SHOWN_NAMES)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(SHOWN_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("c{number}")).collect()
    }

    #[test]
    fn progress_summary_lists_ten_names_and_counts_the_rest() {
        let progress = Progress {
            done: names(2),
            left: names(12),
        };
        assert_eq!(
            progress.sentence("applied"),
            "applied: 2 (c0, c1); not applied: 12 (c0, c1, c2, c3, c4, c5, c6, c7, c8, c9 and 2 more)"
        );
        let progress = Progress {
            done: vec![],
            left: names(1),
        };
        assert_eq!(
            progress.sentence("deleted"),
            "nothing was deleted; not deleted: 1 (c0)"
        );
    }

    #[test]
    fn a_message_is_followed_by_its_causes() {
        let source = Box::new(CommandError::Api(ApiError::refused(
            404,
            "Unknown connector orders",
        )));
        let failure = CommandError::NotDone {
            name: "orders".into(),
            past: "paused",
            progress: None,
            source,
        };
        assert_eq!(
            failure.message(),
            "connector \"orders\" was not paused: Unknown connector orders"
        );
        assert_eq!(
            failure.hint().unwrap(),
            "`kcctl get connectors` lists the available connectors"
        );
    }
}
