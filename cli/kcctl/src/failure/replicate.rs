//! Errors of `replicate` and the other pipeline commands. None of them repeats a URL or a setting's value, which may have
//! a password. Their texts are already sanitized.

use std::time::Duration;

use crate::args::durations;

/// The request whose checks have failed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Attempt {
    Create,
    Change,
}

impl Attempt {
    fn past(self) -> &'static str {
        match self {
            Self::Create => "created",
            Self::Change => "changed",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicateError {
    #[error(
        "NAME must start with a letter or digit, and have at most {0} ASCII letters, digits, `-` and `_`"
    )]
    Name(usize),
    #[error(
        "with `--strimzi`, NAME can have only lower-case letters, digits and `-`, because it names the resources"
    )]
    ResourceName,
    #[error(
        "`--strimzi` needs the namespace and the name of a `KafkaConnect` resource, as in `kafka/my-connect`"
    )]
    KafkaConnect,
    #[error("`{0}` needs a value of the form KEY=VALUE")]
    Setting(&'static str),
    #[error(transparent)]
    Variable(#[from] crate::passwords::VariableError),
    #[error(transparent)]
    Libpq(#[from] crate::libpq::LibpqError),
    /// A finding about the request as a whole.
    #[error("{message}")]
    Refused {
        message: String,
        fix: Option<String>,
        is_usage: bool,
    },
    #[error("nothing was {}: the checks found {} problem(s)", .attempt.past(), .problems.len())]
    Checks {
        attempt: Attempt,
        problems: Vec<String>,
        fixes: Vec<String>,
        has_script: bool,
    },
    /// An error of `resync --wait`, whose usual hint to repeat the command would start another resync.
    #[error(transparent)]
    DuringResync(Box<Self>),
    #[error("nothing was deleted: the answer was not `y`")]
    Declined,
    #[error("nothing was deleted: there is no terminal to ask for confirmation")]
    NoTerminal { planned: Vec<String> },
    #[error("interrupted; the connectors continue to run")]
    Interrupted,
    /// An interruption with a different exit code from `Interrupted`. Scripts may depend on both codes.
    #[error("{}", Self::Interrupted)]
    InterruptedOrdered,
    #[error("interrupted; the server may still create the pipeline")]
    InterruptedRequest,
    #[error("{unit} has failed")]
    Failed { unit: String, trace: String },
    #[error("the copy is not complete: after {}, {reason}", durations::show(*.after))]
    Blocked { reason: String, after: Duration },
}

impl ReplicateError {
    pub(super) fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Name(_)
                | Self::ResourceName
                | Self::KafkaConnect
                | Self::Setting(_)
                | Self::Variable(_)
                | Self::Libpq(_)
                | Self::Refused { is_usage: true, .. }
                | Self::NoTerminal { .. }
        )
    }

    pub(super) fn details(&self) -> Vec<String> {
        match self {
            Self::Checks { problems: lines, .. } | Self::NoTerminal { planned: lines } => {
                lines.iter().map(|line| format!("  {line}")).collect()
            }
            Self::Failed { trace, .. } => vec![format!("  {trace}")],
            Self::DuringResync(error) => error.details(),
            _ => Vec::new(),
        }
    }

    pub(super) fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Refused { fix, .. } => return fix.clone(),
            Self::Checks {
                has_script: true,
                attempt,
                ..
            } => {
                let option = match attempt {
                    Attempt::Create => "--exclude-tables",
                    Attempt::Change => "--remove-tables",
                };
                return Some(format!(
                    "standard output has the SQL script that the source needs. Review it, run it in the source database, \
                     for example with `psql -f` or `mysql`, and repeat this command; or omit tables with `{option}`"
                ));
            }
            Self::Checks { fixes, .. } if !fixes.is_empty() => return Some(fixes.join("\nhint: ")),
            Self::NoTerminal { .. } => "add `--yes` to delete the pipeline",
            Self::Failed { .. } => {
                "fix the cause, run `kcctl restart connector --tasks failed` for that connector, and repeat this command"
            }
            Self::DuringResync(_) => {
                "the resync remains requested; `kcctl describe pipeline` shows its progress, and any fixes"
            }
            Self::Interrupted | Self::InterruptedOrdered => "repeat this command to wait again",
            Self::InterruptedRequest => "check with `kcctl get pipelines`, or repeat this command",
            Self::Blocked { .. } => "the connectors remain; repeat this command to wait longer",
            _ => return None,
        };
        Some(hint.to_owned())
    }
}
