//! Errors of `replicate`. None of them repeats a URL or a setting's value, which may have a password.

use std::time::Duration;

use super::{CommandError, listed};
use crate::api::ApiError;
use crate::args::durations;
use crate::untrusted_text::sanitize_line;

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
    #[error("the URL of `--from` cannot be used")]
    From(#[source] UrlError),
    #[error("the URL of `--to` cannot be used")]
    To(#[source] UrlError),
    #[error("`{0}` has an empty name; write globs such as 'public.*,sales.orders'")]
    Glob(&'static str),
    #[error("`{0}` needs a value of the form KEY=VALUE")]
    Setting(&'static str),
    #[error("`{0}` cannot be set, because it follows from NAME and the URLs")]
    Reserved(String),
    #[error(
        "`{0}` must be 1, because a truncation or a reload must stay in order with all of a table's rows; without \
         `--ordered`, `--tasks` writes different tables in parallel"
    )]
    Partitions(String),
    #[error(
        "nothing was created: the target database is also read as the source, so it would be copied onto itself"
    )]
    OntoItself,
    #[error("`copy.ordered` cannot be set; `--ordered` sets it for all connectors")]
    OrderedSetting,
    #[error("`--to` can be repeated only with `--ordered`; add that, or create a pipeline for each target")]
    SeveralTargets,
    #[error("`--to` names the same target twice; remove one")]
    RepeatedTarget,
    #[error(
        "`--tasks` must be 1 with `--ordered`, because one task applies the transactions in order; to write in \
         parallel, divide the database into several pipelines with `--tables`"
    )]
    OrderedTasks,
    #[error(
        "nothing was changed: pipeline \"{name}\" was created {} `--ordered`, and its format cannot be changed",
        if *.is_ordered { "with" } else { "without" }
    )]
    OtherFormat { name: String, is_ordered: bool },
    #[error("nothing was created: the checks found {} problem(s)", .problems.len())]
    Checks {
        problems: Vec<String>,
        cause: Option<CheckCause>,
        /// The SQL that the source needs. Empty if it needs none.
        script: String,
    },
    #[error("nothing was changed: pipeline \"{name}\" exists, but {}", .differences.join(", and "))]
    Differs { name: String, differences: Vec<String> },
    #[error("these topics already have records or several partitions: {}", listed(.0))]
    UsedTopics(Vec<String>),
    /// `left` has the connectors that could not be deleted again.
    #[error("the pipeline was not created")]
    NotCreated {
        left: Vec<String>,
        source: Box<CommandError>,
    },
    #[error("interrupted; the connectors continue to run")]
    Interrupted,
    #[error("{unit} has failed")]
    Failed { unit: String, trace: String },
    #[error("the copy is not complete: after {}, {reason}", durations::show(*.after))]
    Blocked { reason: String, after: Duration },
    #[error("connector \"{name}\" was paused so that it commits, and could not be resumed")]
    NotResumed { name: String, source: ApiError },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error(
        "it must start with `postgresql://`, `mysql://` or `mariadb://`, or for a target with `elasticsearch://`, \
         `opensearch://`, `elasticsearch+https://` or `opensearch+https://`"
    )]
    Scheme,
    #[error("a search engine can only be the target")]
    NotASource,
    #[error(
        "it has `@` after the host; in a password or parameter, write `/` as `%2F`, `?` as `%3F` and `@` as `%40`"
    )]
    Delimiter,
    #[error("it needs one host: a name, an IPv4 address, or an IPv6 address in brackets")]
    Host,
    #[error("its port is not a number from 1 to 65535")]
    Port,
    #[error("it has no user; write `USER@HOST` or `USER:PASSWORD@HOST`")]
    NoUser,
    #[error("it needs the name of a database after the host, as in `HOST/shop`")]
    NoDatabase,
    #[error(
        "the index prefix must start with a lower-case letter or digit, and can also have `.`, `-` and `_`"
    )]
    IndexPrefix,
    #[error("it has a `%` that does not start the encoding of UTF-8 text; write it as `%25`")]
    Encoding,
    #[error(
        "it has percent-encoded text of the form `${{…:…}}`, which workers would take for a config provider reference; \
         write a reference without encoding, and keep a password with such text in a provider"
    )]
    EncodedReference,
    #[error(
        "it has an unknown parameter{}; use {known}, and `--source-config` or `--sink-config` for other settings",
        .name.as_deref().map(|name| format!(" `{}`", sanitize_line(name))).unwrap_or_default()
    )]
    Parameter { name: Option<String>, known: String },
    #[error("`{0}` needs exactly one value")]
    Value(String),
    #[error(
        "`ssl-mode` must be `DISABLED`, `REQUIRED`, `VERIFY_CA`, `VERIFY_IDENTITY`, or for MySQL `PREFERRED`"
    )]
    TlsMode,
    #[error("`ssl-ca` needs a scheme with `+https`")]
    NeedsHttps,
    #[error(
        "an IAM login needs `auth=iam` and no password; for a password login, remove `auth` and the `aws-` parameters"
    )]
    Iam,
}

/// A cause of failed checks for which the command has advice of its own.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CheckCause {
    /// The sink would delete a target's data.
    OccupiedTarget,
    /// An ordered sink could not create a table, because the name is in use.
    TakenName,
    /// `--ordered` could copy a table that was refused.
    NoRecordKey,
}

impl CheckCause {
    fn hint(self) -> String {
        const CONTINUE: &str = "To continue a deleted pipeline of this NAME instead, keep its targets, topics and any \
            slot, add `--dry-run`, and pass the output to `kcctl apply` (with `--strimzi`, to `kubectl apply`); if \
            its URLs have changed, also set its `slot.name` and `publication.name` with `--source-config`";
        match self {
            Self::OccupiedTarget => format!(
                "a pipeline deletes what its targets contain; empty or drop them first, or choose another database or \
                 index prefix in `--to`. {CONTINUE}"
            ),
            Self::TakenName => {
                format!("you can also choose another database or index prefix in `--to`. {CONTINUE}")
            }
            Self::NoRecordKey => "`--ordered` also copies tables without a key".to_owned(),
        }
    }
}

impl ReplicateError {
    pub(super) fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Name(_)
                | Self::ResourceName
                | Self::KafkaConnect
                | Self::From(_)
                | Self::To(_)
                | Self::Glob(_)
                | Self::Setting(_)
                | Self::Reserved(_)
                | Self::Partitions(_)
                | Self::OntoItself
                | Self::OrderedSetting
                | Self::SeveralTargets
                | Self::RepeatedTarget
                | Self::OrderedTasks
        )
    }

    pub(super) fn details(&self) -> Vec<String> {
        match self {
            Self::Checks { problems, .. } => problems
                .iter()
                .map(|text| format!("  {}", sanitize_line(text)))
                .collect(),
            Self::Failed { trace, .. } => vec![format!("  {trace}")],
            _ => Vec::new(),
        }
    }

    pub(super) fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::OntoItself => {
                "name another database in `--to`, or for MySQL, `--tables` that do not match it"
            }
            Self::Checks { script, .. } if !script.is_empty() => {
                "standard output has the SQL script that the source needs. Review it, run it in the source database, \
                 for example with `psql -f` or `mysql`, and repeat this command; or omit tables with `--exclude-tables`"
            }
            Self::OtherFormat { is_ordered: true, .. } => "add `--ordered`",
            Self::OtherFormat { .. } => {
                "omit `--ordered`, or create another pipeline with its own NAME and target"
            }
            Self::Checks { cause, .. } => return cause.map(CheckCause::hint),
            Self::Differs { .. } => {
                "choose another NAME; to change the pipeline, add `--dry-run`, and pass its output to `kcctl apply`"
            }
            Self::UsedTopics(_) => "choose another NAME, or delete the topics",
            Self::NotCreated { left, source } if left.is_empty() => return source.hint(),
            Self::NotCreated { left, .. } => {
                return Some(format!(
                    "remove what is left with `kcctl delete connector {}`",
                    left.join(" ")
                ));
            }
            Self::Failed { .. } => {
                "fix the cause, run `kcctl restart connector --tasks failed` for that connector, and repeat this command"
            }
            Self::Interrupted => "repeat this command to wait again",
            Self::Blocked { .. } => "the connectors remain; repeat this command to wait longer",
            Self::NotResumed { name, .. } => return Some(format!("run `kcctl resume connector {name}`")),
            _ => return None,
        };
        Some(hint.to_owned())
    }
}
