//! What can be asked of the state. A command holds everything its effect depends on, times and ids included.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Epoch, Implementation, ProcessId, Revision, SessionId,
    TargetState, TaskNumber, UnitId, UnitState, WorkerId,
};

use crate::{ClusterIdentity, LoggerLevel, Plugin, SourceOffset, SourcePartition};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Creates the connector, or replaces the configuration of one that is there: its instance then starts anew, its
    /// tasks when new task configurations arrive.
    PutConnector {
        name: ConnectorName,
        config: Arc<ConnectorConfig>,
        kind: ConnectorKind,
        expect: Expect,
        /// Only for a connector that this command creates; an existing one keeps its target state.
        initial_state: TargetState,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        implementation: Option<Implementation>,
    },
    /// Source offsets stay, as Kafka Connect leaves them.
    DeleteConnector {
        name: ConnectorName,
    },
    SetTargetState {
        name: ConnectorName,
        target: TargetState,
    },
    RestartUnits {
        name: ConnectorName,
        scope: RestartScope,
        filter: RestartFilter,
    },
    RegisterWorker(Registration),
    /// The worker's units become unassigned at once.
    RemoveWorker {
        from: Reporter,
        reason: RemovalReason,
    },
    /// A draining worker gets no units, and those it has are moved to others a few at a time. It drains until it is told
    /// to take units again, or its process ends.
    SetDraining {
        worker: WorkerId,
        draining: bool,
        /// Set by a process that is stopping, so that a late request does not drain the next process.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<ProcessId>,
    },
    /// Each entry counts only if the unit is wanted and free, and the worker takes units.
    AssignUnits {
        assignments: Vec<Assignment>,
        /// See [`Command::set_identity`].
        #[serde(default, skip_serializing_if = "ClusterIdentity::is_unknown")]
        identity: ClusterIdentity,
    },
    /// Each entry counts only if that worker holds the unit. It is to stop the unit and confirm.
    UnassignUnits {
        revocations: Vec<Revocation>,
        /// These workers have had their share of the units since they joined.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        settled: Vec<WorkerId>,
    },
    ReportUnitStates {
        from: Reporter,
        reports: Vec<UnitReport>,
    },
    PutTaskConfigs {
        from: Reporter,
        connector: ConnectorName,
        /// Of the connector instance that made these.
        epoch: Epoch,
        configs: Vec<Arc<ConnectorConfig>>,
    },
    CommitOffsets {
        from: Reporter,
        commits: Vec<OffsetCommit>,
    },
    AlterOffsets {
        connector: ConnectorName,
        changes: Vec<OffsetChange>,
        /// These topics of Kafka have been changed in the same way.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        in_kafka: Vec<String>,
    },
    ResetOffsets {
        connector: ConnectorName,
        /// These topics of Kafka have no offset of the connector any more.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        in_kafka: Vec<String>,
    },
    RecordTopics {
        from: Reporter,
        topics: Vec<TaskTopics>,
    },
    /// No error for an unknown connector.
    ResetTopics {
        connector: ConnectorName,
    },
    SetLoggerLevel {
        logger: String,
        level: LoggerLevel,
        at_ms: u64,
    },
    /// Refused the second time. Times are in seconds since 1970.
    UseJoinToken {
        id: String,
        expires_s: u64,
        at_s: u64,
    },
}

impl Command {
    pub fn assign(assignments: Vec<Assignment>) -> Self {
        Self::AssignUnits {
            assignments,
            identity: ClusterIdentity::default(),
        }
    }

    /// Replaces the parts of the cluster's identity that are given.
    ///
    /// A node of an older version stops at a command that it does not know, so this is an empty assignment with a field that
    /// such a node skips. No revision or outcome depends on the identity, so mixed versions agree on everything else.
    pub fn set_identity(identity: ClusterIdentity) -> Self {
        Self::AssignUnits {
            assignments: Vec::new(),
            identity,
        }
    }

    /// The connectors whose source offsets this may change: what a store that keeps offsets apart has to write.
    pub fn changes_offsets_of(&self) -> BTreeSet<&ConnectorName> {
        match self {
            Self::CommitOffsets { from: _, commits } => commits
                .iter()
                .map(|commit| commit.unit.connector_name())
                .collect(),
            Self::AlterOffsets { connector, .. } | Self::ResetOffsets { connector, .. } => [connector].into(),
            // Source offsets outlive their connector.
            Self::DeleteConnector { .. }
            | Self::PutConnector { .. }
            | Self::SetTargetState { .. }
            | Self::RestartUnits { .. }
            | Self::RegisterWorker(_)
            | Self::RemoveWorker { .. }
            | Self::SetDraining { .. }
            | Self::AssignUnits { .. }
            | Self::UnassignUnits { .. }
            | Self::ReportUnitStates { .. }
            | Self::PutTaskConfigs { .. }
            | Self::RecordTopics { .. }
            | Self::ResetTopics { .. }
            | Self::SetLoggerLevel { .. }
            | Self::UseJoinToken { .. } => BTreeSet::new(),
        }
    }
}

/// What must be true of a connector for a `PutConnector` to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expect {
    Any,
    MustNotExist,
    /// It exists and its configuration is the one of this revision: for changes computed from what was read.
    ConfigRevision(Revision),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartScope {
    Connector,
    ConnectorAndTasks,
    Task(TaskNumber),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartFilter {
    All,
    OnlyFailed,
}

/// Who reports: only the current session of a worker is listened to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reporter {
    pub worker: WorkerId,
    pub session: SessionId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub worker: WorkerId,
    pub session: SessionId,
    /// The session that this one goes on from, if the same process lost its connection. Absent after a restart.
    pub resumes: Option<SessionId>,
    /// Absent from workers that do not say it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessId>,
    #[serde(default, skip_serializing_if = "Replaces::is_anyone")]
    pub replaces: Replaces,
    /// Shown as `worker_id` in the status of units, `host:port` as a rule.
    pub address: String,
    /// Of the worker's build.
    pub version: String,
    pub labels: BTreeMap<String, String>,
    pub plugins: Vec<Plugin>,
    pub held: Vec<HeldUnit>,
}

/// The session that the worker had when it was last seen alive on this connection. If it has another one by the time that the
/// registration is written, that one is newer, and this registration is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replaces {
    /// For older workers, which cannot be asked whether they are still there: the last registration wins.
    #[default]
    Anyone,
    Nobody,
    Session(SessionId),
}

impl Replaces {
    fn is_anyone(&self) -> bool {
        *self == Self::Anyone
    }

    pub(crate) fn may_replace(&self, current: &SessionId) -> bool {
        match self {
            Self::Anyone => true,
            Self::Nobody => false,
            Self::Session(known) => known == current,
        }
    }
}

/// A unit that the worker still runs, or is still stopping, while it registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldUnit {
    pub unit: UnitId,
    pub epoch: Epoch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemovalReason {
    LeaseExpired,
    /// It said good-bye.
    Left,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub unit: UnitId,
    pub worker: WorkerId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub unit: UnitId,
    pub worker: WorkerId,
    /// Who is meant to get the unit next.
    pub to: Option<WorkerId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitReport {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub state: UnitState,
    pub trace: Option<String>,
    /// Of the connector's or task's class.
    pub version: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The task whose records these offsets stand for.
    pub unit: UnitId,
    pub epoch: Epoch,
    pub offsets: Vec<OffsetChange>,
    /// The topics of Kafka that have these offsets, too: the connector's own first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_kafka: Vec<String>,
    /// They were written there without a transaction, so the task leaves no producer behind that has to be fenced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_transactions: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetChange {
    pub partition: SourcePartition,
    /// `None` forgets the partition.
    pub offset: Option<SourceOffset>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTopics {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub topics: Vec<String>,
}
