//! Every way in which the state can change. A change holds everything that its effect depends on, apart from the time
//! and the caller in its [`Origin`](crate::Origin).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Epoch, Implementation, ProcessId, Protocol, Revision,
    SessionId, TargetState, TaskNumber, UnitId, UnitState, WorkerId,
};

use crate::{
    ClusterIdentity, Difference, LoggerLevel, LossChange, MarkReplayed, Notice, PendingBackfill, Pin, Plugin,
    RunChange, SaveOffsets, SourceOffset, SourcePartition, VerificationChange,
};

/// A change is atomic: all of it is applied, or it is rejected.
///
/// A node halts on a variant that it does not know, and drops an unknown field. Propose a new one only once the
/// cluster's [`protocol`](crate::ClusterState::protocol) shows that every node knows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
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
        /// The [`recorded_user_state`](crate::Connector::recorded_user_state) of a new connector.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user_state: Option<TargetState>,
        /// How `config` differs from the existing configuration, for the event log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        difference: Option<Difference>,
    },
    /// Deletes a connector. Its source offsets are kept, as in Kafka Connect.
    DeleteConnector {
        name: ConnectorName,
        /// Events about what the connector leaves behind.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notices: Vec<Notice>,
    },
    SetTargetState(TargetUpdate),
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
    /// Retries those of the connectors that are withheld, and forgets the worker crashes of the others.
    ExpireCrashes {
        connectors: Vec<ConnectorName>,
        /// The revision that the proposer saw. A connector whose run or wait began later is skipped.
        as_of: Revision,
    },
    /// Starts or stops draining a worker. A draining worker gets no new units, and its current ones are moved
    /// gradually. Draining lasts until the worker is undrained or its process exits.
    SetDraining {
        worker: WorkerId,
        draining: bool,
        /// The only process to which the change applies. A stopping worker sets it, so that a late request does not
        /// drain the worker's next process.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<ProcessId>,
    },
    /// Assigns units. An entry is applied only if the unit exists and is free, and the worker is registered and not
    /// draining.
    AssignUnits {
        assignments: Vec<Assignment>,
    },
    /// Revokes units. An entry is applied only if that worker holds the unit. The worker must then stop the unit and
    /// confirm.
    UnassignUnits {
        revocations: Vec<Revocation>,
        /// Workers that have now received their share of the units since joining.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        settled: Vec<WorkerId>,
    },
    /// Sets a unit's pin, or removes it if `pin` is `None`. The planner then moves the unit.
    SetPin {
        unit: UnitId,
        pin: Option<Pin>,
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
    /// Records that a user has altered or reset a sink's offsets, which are stored in Kafka.
    AlterSinkOffsets {
        connector: ConnectorName,
        /// What remains of the saved offsets. `None` clears them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        save: Option<SaveOffsets>,
        /// The removal of the notes that the new offsets outdate.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        losses: Vec<LossChange>,
    },
    SaveOffsets(SaveOffsets),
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
    /// Adds events to the event log.
    Notices(Vec<Notice>),
    /// Applies run steps that leave the target state as it is.
    Runs(Vec<RunChange>),
    /// Changes the known loss or the notes of connectors.
    Losses {
        changes: Vec<LossChange>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notices: Vec<Notice>,
    },
    /// Applies verification steps.
    Verifications {
        changes: Vec<VerificationChange>,
        /// Clears the gaps that an ending verification has found repaired.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        losses: Vec<LossChange>,
    },
    /// Needs protocol 2.
    MarkReplayed(MarkReplayed),
    /// Replaces the fields of the cluster's identity that are set.
    SetIdentity(ClusterIdentity),
    /// Raises the cluster's protocol, and never lowers it. Every node and worker must support `to`.
    RaiseProtocol {
        #[serde(deserialize_with = "crate::persisted::supported_protocol")]
        to: Protocol,
    },
}

impl Change {
    /// Returns a deletion without notices.
    pub fn delete(name: ConnectorName) -> Self {
        let notices = Vec::new();
        Self::DeleteConnector { name, notices }
    }

    /// Returns a change of the target state alone.
    pub fn set_target(name: ConnectorName, target: TargetState) -> Self {
        Self::SetTargetState(TargetUpdate::new(name, target))
    }

    /// Whether the change holds data that is recorded only with an origin. If its proposer gives none, it gets the
    /// default origin, so that the data is not lost.
    pub(crate) fn needs_origin(&self) -> bool {
        match self {
            Self::PutConnector {
                user_state,
                difference,
                ..
            } => user_state.is_some() || difference.is_some(),
            Self::DeleteConnector { notices, .. } => !notices.is_empty(),
            Self::SetTargetState(update) => *update != TargetUpdate::new(update.name.clone(), update.target),
            Self::AlterSinkOffsets { .. }
            | Self::SaveOffsets(_)
            | Self::Notices(_)
            | Self::Runs(_)
            | Self::Losses { .. }
            | Self::Verifications { .. } => true,
            Self::RestartUnits { .. }
            | Self::RegisterWorker(_)
            | Self::RemoveWorker { .. }
            | Self::ExpireCrashes { .. }
            | Self::SetDraining { .. }
            | Self::AssignUnits { .. }
            | Self::UnassignUnits { .. }
            | Self::ReportUnitStates { .. }
            | Self::PutTaskConfigs { .. }
            | Self::CommitOffsets { .. }
            | Self::AlterOffsets { .. }
            | Self::ResetOffsets { .. }
            | Self::RecordTopics { .. }
            | Self::ResetTopics { .. }
            | Self::SetLoggerLevel { .. }
            | Self::UseJoinToken { .. }
            | Self::RaiseProtocol { .. }
            | Self::MarkReplayed(_)
            | Self::SetPin { .. }
            | Self::SetIdentity(_) => false,
        }
    }

    /// Returns the connectors whose source offsets this change may change. A store that persists offsets separately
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
            | Self::SetTargetState(_)
            | Self::RestartUnits { .. }
            | Self::RegisterWorker(_)
            | Self::RemoveWorker { .. }
            | Self::ExpireCrashes { .. }
            | Self::SetDraining { .. }
            | Self::AssignUnits { .. }
            | Self::UnassignUnits { .. }
            | Self::ReportUnitStates { .. }
            | Self::PutTaskConfigs { .. }
            | Self::RecordTopics { .. }
            | Self::ResetTopics { .. }
            | Self::SetLoggerLevel { .. }
            | Self::UseJoinToken { .. }
            | Self::RaiseProtocol { .. }
            | Self::MarkReplayed(_)
            | Self::SetPin { .. }
            | Self::SetIdentity(_)
            | Self::AlterSinkOffsets { .. }
            | Self::SaveOffsets(_)
            | Self::Notices(_)
            | Self::Runs(_)
            | Self::Losses { .. }
            | Self::Verifications { .. } => BTreeSet::new(),
        }
    }
}

/// A connector's new target state, and what changes with it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetUpdate {
    pub name: ConnectorName,
    pub target: TargetState,
    /// The connector's new [`recorded_user_state`](crate::Connector::recorded_user_state).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_state: Option<TargetState>,
    /// The backfill request for which the connector is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<Arc<PendingBackfill>>,
    /// The run steps that set this target state. Without any, a stop or a pause cancels the run in progress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<RunChange>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
}

impl TargetUpdate {
    pub fn new(name: ConnectorName, target: TargetState) -> Self {
        Self {
            name,
            target,
            user_state: None,
            backfill: None,
            runs: Vec::new(),
            notices: Vec::new(),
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
}

/// The session that a registration expects to replace: the worker's current session when the worker was last seen alive
/// on this connection. If the worker has a different session when the registration is applied, the registration is
/// stale and is rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replaces {
    /// The last registration wins. Registrations that were logged without this field have this value.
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
    /// The worker's connection ended and it did not return, so its process has probably died. A worker whose machine
    /// or network fails falls silent instead. Needs protocol 2.
    Crashed,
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
