//! The commands that change the state. A command holds everything its effect depends on, including times and ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Epoch, Implementation, ProcessId, Protocol, Revision,
    SessionId, TargetState, TaskNumber, UnitId, UnitState, WorkerId,
};

use crate::{ClusterIdentity, LoggerLevel, Pin, Plugin, SourceOffset, SourcePartition};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Creates a connector or replaces its configuration. On replacement the instance restarts immediately, and the
    /// tasks restart when new task configurations arrive.
    PutConnector {
        name: ConnectorName,
        config: Arc<ConnectorConfig>,
        kind: ConnectorKind,
        expect: Expect,
        /// The target state of a new connector. An existing connector keeps its target state.
        initial_state: TargetState,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        implementation: Option<Implementation>,
    },
    /// Deletes a connector. Its source offsets are kept, as in Kafka Connect.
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
    /// Removes a worker. Its units become unassigned immediately.
    RemoveWorker {
        from: Reporter,
        reason: RemovalReason,
    },
    /// Starts or stops draining a worker. A draining worker gets no new units, and its current ones are moved
    /// gradually. Draining lasts until the worker is undrained or its process exits.
    SetDraining {
        worker: WorkerId,
        draining: bool,
        /// The only process to which the command applies. A stopping worker sets it, so that a late request does not
        /// drain the worker's next process.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<ProcessId>,
    },
    /// Assigns units. An entry is applied only if the unit exists and is free, and the worker is registered and not
    /// draining.
    AssignUnits {
        assignments: Vec<Assignment>,
        /// A change to the cluster's identity, carried by this command for compatibility. See
        /// [`Command::set_identity`].
        #[serde(default, skip_serializing_if = "ClusterIdentity::is_unknown")]
        identity: ClusterIdentity,
    },
    /// Revokes units. An entry is applied only if that worker holds the unit. The worker must then stop the unit and
    /// confirm.
    UnassignUnits {
        revocations: Vec<Revocation>,
        /// Workers that have now received their share of the units since joining.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        settled: Vec<WorkerId>,
        /// Changes to pins, carried by this command for compatibility. See [`Command::pin`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pins: Vec<PinChange>,
    },
    ReportUnitStates {
        from: Reporter,
        reports: Vec<UnitReport>,
    },
    PutTaskConfigs {
        from: Reporter,
        connector: ConnectorName,
        /// The epoch of the connector instance that generated the configurations.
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
        /// The Kafka offset topics to which the same change has been written.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        in_kafka: Vec<String>,
    },
    ResetOffsets {
        connector: ConnectorName,
        /// The Kafka offset topics from which the connector's offsets have been removed.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        in_kafka: Vec<String>,
    },
    RecordTopics {
        from: Reporter,
        topics: Vec<TaskTopics>,
    },
    /// Clears the active topics of a connector. An unknown connector is not an error.
    ResetTopics {
        connector: ConnectorName,
    },
    SetLoggerLevel {
        logger: String,
        level: LoggerLevel,
        at_ms: u64,
    },
    /// Marks a join token as used; a second use is rejected. Times are in seconds since the Unix epoch.
    UseJoinToken {
        id: String,
        expires_s: u64,
        at_s: u64,
    },
    /// Raises the cluster's protocol, and never lowers it. Every node and worker must support `to`.
    RaiseProtocol {
        #[serde(deserialize_with = "crate::persisted::supported_protocol")]
        to: Protocol,
    },
}

impl Command {
    pub fn assign(assignments: Vec<Assignment>) -> Self {
        Self::AssignUnits {
            assignments,
            identity: ClusterIdentity::default(),
        }
    }

    /// Returns a command without any effect, which carries the notices or run steps of its `Origin`.
    pub fn no_op() -> Self {
        Self::assign(Vec::new())
    }

    /// Returns the command that replaces the given fields of the cluster's identity.
    ///
    /// An older node halts on an unknown command, so the change is encoded as an empty `AssignUnits` with an extra
    /// field, which older nodes ignore. No revision or outcome depends on the identity, so mixed versions agree on
    /// everything else.
    pub fn set_identity(identity: ClusterIdentity) -> Self {
        Self::AssignUnits {
            assignments: Vec::new(),
            identity,
        }
    }

    /// Returns the command that sets or removes a unit's pin. The planner then moves the unit.
    ///
    /// Older nodes see an empty `UnassignUnits`. No revision or outcome depends on a pin.
    pub fn pin(unit: UnitId, pin: Option<Pin>) -> Self {
        Self::UnassignUnits {
            revocations: Vec::new(),
            settled: Vec::new(),
            pins: vec![PinChange { unit, pin }],
        }
    }

    /// Returns the connectors whose source offsets this command may change. A store that persists offsets separately
    /// must write the offsets of these connectors.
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
            | Self::UseJoinToken { .. }
            | Self::RaiseProtocol { .. } => BTreeSet::new(),
        }
    }
}

/// A precondition for `PutConnector`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expect {
    Any,
    MustNotExist,
    /// The connector exists and its configuration has this revision. Used for read-modify-write updates.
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

/// The sender of a report. Only a worker's current session is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reporter {
    pub worker: WorkerId,
    pub session: SessionId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub worker: WorkerId,
    pub session: SessionId,
    /// The previous session, if the same process is reconnecting. `None` after a restart.
    pub resumes: Option<SessionId>,
    /// The worker's process ID. `None` for workers that do not report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessId>,
    #[serde(default, skip_serializing_if = "Replaces::is_anyone")]
    pub replaces: Replaces,
    /// The worker's address, usually `host:port`. Shown as `worker_id` in connector and task statuses.
    pub address: String,
    /// The worker's software version.
    pub version: String,
    pub labels: BTreeMap<String, String>,
    pub plugins: Vec<Plugin>,
    pub held: Vec<HeldUnit>,
    /// The worker's protocol, which must not be below the cluster's.
    #[serde(default, skip_serializing_if = "Protocol::is_default")]
    pub protocol: Protocol,
}

/// The session that a registration expects to replace: the worker's current session when the worker was last seen alive
/// on this connection. If the worker has a different session when the registration is applied, the registration is
/// stale and is rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replaces {
    /// The last registration wins. Used for older workers, which do not support the liveness check.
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

/// A unit that the worker is still running or stopping when it registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldUnit {
    pub unit: UnitId,
    pub epoch: Epoch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemovalReason {
    LeaseExpired,
    /// The worker shut down gracefully.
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
    /// The worker that should get the unit next.
    pub to: Option<WorkerId>,
    /// The reason for the move, which is shown in the event log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Arc<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinChange {
    pub unit: UnitId,
    /// `None` removes the pin.
    pub pin: Option<Pin>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitReport {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub state: UnitState,
    pub trace: Option<String>,
    /// The plugin version of the connector or task class.
    pub version: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The task that commits these offsets.
    pub unit: UnitId,
    pub epoch: Epoch,
    pub offsets: Vec<OffsetChange>,
    /// The Kafka offset topics that also have these offsets, with the connector's own topic first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_kafka: Vec<String>,
    /// Whether the offsets were written to Kafka without a transaction. If so, the task leaves no producer that needs
    /// fencing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_transactions: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetChange {
    pub partition: SourcePartition,
    /// The new offset. `None` removes the partition's offset.
    pub offset: Option<SourceOffset>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTopics {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub topics: Vec<String>,
}
