//! Errors that stop a migration or the move of one connector.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error)]
pub(crate) enum MigrateError {
    #[error("cannot connect to Kafka Connect at {url}: {cause}")]
    Unreachable { url: String, cause: String },
    #[error("{url} is not {expected}")]
    WrongSide { url: String, expected: Side },
    #[error("Kafka Connect uses Kafka cluster \"{connect}\", but Towpath uses \"{towpath}\"")]
    OtherKafka { connect: String, towpath: String },
    #[error("Kafka Connect has no connector \"{0}\"")]
    Unknown(String),
    #[error("the journal `{}` cannot be used", .path.display())]
    Journal { path: PathBuf, source: std::io::Error },
    #[error("another `kcctl migrate` is using the journal `{}`", .0.display())]
    Busy(PathBuf),
    #[error("the journal `{}` belongs to a migration from {connect} to {towpath}", .path.display())]
    OtherJournal {
        path: PathBuf,
        connect: String,
        towpath: String,
    },
    #[error("it is active in both clusters")]
    ActiveTwice,
    #[error("it is active in neither cluster, and the journal does not say where it ran last")]
    NoOwner,
    #[error("no worker of {0} has it, so it is unknown whether it should run")]
    Unassigned(Side),
    #[error("both clusters have a connector of this name, with different configurations")]
    NameConflict,
    #[error("its stopped copy in {0} was edited, and a move would undo that")]
    Edited(Side),
    #[error("it was deleted in Towpath, which still has its newest offsets")]
    Deleted,
    #[error("its offsets have changed in both clusters since the move, and differ")]
    OffsetsDiverged,
    #[error("{0} hides its configuration from this user")]
    Hidden(Side),
    #[error("{}", .0.join("\n"))]
    Unfit(Vec<String>),
    #[error("in {side}, {reason}")]
    Unhealthy { side: Side, reason: String },
    #[error("it is {0} in Kafka Connect, so there is nothing to compare")]
    NothingToShadow(String),
    #[error(
        "`--set {key}` would have no effect, because the connector has no `{converter}`, and so uses the workers'"
    )]
    InheritedConverter { key: String, converter: &'static str },
    #[error("{}", .0.join("\n"))]
    UnknownKeys(Vec<String>),
    #[error("{}", match .0 { 0 => "Kafka Connect has no connectors".to_owned(), count => format!("{count} connector(s) have no verdict") })]
    NoVerdict(usize),
}

impl MigrateError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => {
                "start Kafka Connect, or give the URL of its REST API with `--connect`"
            }
            Self::WrongSide { .. } => {
                "name Kafka Connect with `--connect`, and Towpath with `--cluster` or `--context`"
            }
            Self::OtherKafka { .. } => "give the workers of both the same `bootstrap.servers`",
            Self::Unknown(_) => "`kcctl migrate plan` without names lists the connectors",
            Self::Journal { .. } => "repair the file, or name another with `--journal FILE`",
            Self::Busy(_) => "wait until it has finished",
            Self::OtherJournal { .. } => {
                "name another file with `--journal FILE`; if only an address has changed, correct it in the file"
            }
            Self::ActiveTwice => "stop it in one of them with `kcctl stop connector`",
            Self::NoOwner => "name the earlier journal with `--journal FILE`, or resume it where it ran last",
            Self::Unassigned(_) => "check the workers, and try again when it is assigned",
            Self::NameConflict => {
                "make the configurations equal, or delete the one in Towpath if it is not needed"
            }
            Self::Edited(_) => "give it the same configuration in both clusters",
            Self::Deleted => "create it in Towpath again, and repeat this command",
            Self::OffsetsDiverged => {
                "compare them with `kcctl get offsets`, then roll back with `--offsets-from towpath` or `--offsets-from connect`"
            }
            Self::Hidden(_) => "use a login that may edit the connector",
            Self::Unfit(_) => "correct this, and check again with `kcctl migrate plan`",
            Self::NothingToShadow(_) => "resume or restart it there, or name only the other connectors",
            Self::InheritedConverter { .. } => {
                "set the key on Towpath's workers, or also `--set` the converter's class and its other keys"
            }
            Self::UnknownKeys(_) => "no shadow was started; correct or remove the option",
            Self::NoVerdict(0) => "check `--connect`",
            Self::NoVerdict(_) => "see the reasons above, and repeat the command for those connectors",
            Self::Unhealthy { .. } => {
                "the workers' logs have the details; if it is only slow to start, raise `--timeout`"
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Side {
    Connect,
    Towpath,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Connect => Self::Towpath,
            Self::Towpath => Self::Connect,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connect => "Kafka Connect",
            Self::Towpath => "Towpath",
        })
    }
}
