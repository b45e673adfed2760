//! The results of changes.

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, Epoch, Revision, SessionId, TargetState, UnitId, WorkerId};

/// The result of applying a change. A rejected change has no effect. Both variants are deterministic, and so the
/// same on every node.
pub type Outcome = Result<Applied, ApplyError>;

/// The result of an accepted change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The revision of the state after the change. It is unchanged if the change had no effect.
    pub revision: Revision,
    pub detail: Detail,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Detail {
    #[default]
    Done,
    /// `PutConnector` created a new connector.
    Created,
    /// `PutConnector` replaced the configuration.
    Updated,
    /// The units that `RestartUnits` restarts. May be empty.
    Restarting(Vec<UnitId>),
    /// `PutTaskConfigs` replaced the tasks, so all of them restart.
    TasksReplaced,
    TasksUnchanged,
    /// These entries of a batch change were ignored as stale. The others were applied.
    PartlyStale(Vec<Stale>),
}

/// A report about an obsolete run: the unit has been reassigned, restarted or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stale {
    pub unit: UnitId,
    /// The epoch in the report.
    pub epoch: Epoch,
    /// The unit's current epoch, or `None` if the unit does not exist.
    pub current: Option<Epoch>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ApplyError {
    #[error("connector \"{connector}\" already exists")]
    AlreadyExists { connector: ConnectorName },
    #[error("connector \"{connector}\" does not exist")]
    ConnectorNotFound { connector: ConnectorName },
    #[error("task \"{unit}\" does not exist")]
    TaskNotFound { unit: UnitId },
    #[error("worker \"{worker}\" is not registered")]
    WorkerNotFound { worker: WorkerId },
    #[error("the configuration of connector \"{connector}\" was changed meanwhile, in revision {current}")]
    RevisionConflict {
        connector: ConnectorName,
        current: Revision,
    },
    /// Fencing: the worker has since registered a new session, or was removed.
    #[error("session \"{session}\" of worker \"{worker}\" is over: register again")]
    SessionOver { worker: WorkerId, session: SessionId },
    /// Fencing: the unit has since been restarted, or another worker holds it.
    #[error("epoch {epoch} of unit \"{unit}\" is over")]
    EpochOver {
        unit: UnitId,
        epoch: Epoch,
        current: Epoch,
    },
    #[error("connector \"{connector}\" is {target}, so it has no new task configurations: resume it first")]
    NotRunning {
        connector: ConnectorName,
        target: TargetState,
    },
    #[error(
        "the offsets of connector \"{connector}\" can only be changed while it is STOPPED: stop it first"
    )]
    NotStopped { connector: ConnectorName },
    #[error("unit \"{unit}\" has not stopped yet, so offsets cannot be changed: try again in a moment")]
    StillStopping { unit: UnitId },
    #[error("the join token has already been used")]
    JoinTokenUsed,
}
