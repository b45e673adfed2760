//! The state itself: tables that are persisted, and an index that is computed from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorName, Epoch, ProcessId, Protocol, Revision, UnitId, WorkerId};

use crate::events::Events;
use crate::index::Index;
use crate::losses::DeletedLosses;
use crate::parts::Unfinished;
use crate::persisted::{self, DecodeError, FormatVersion, Snapshot};
use crate::{
    ClusterIdentity, Connector, KafkaOffsets, Leaving, LoggerSetting, ReplayMarks, SourceOffset,
    SourceOffsets, SourcePartition, Unit, Verifications, Worker, previous_release,
};

/// The complete state of the control plane. After creation, only [`ClusterState::apply`] changes it.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    pub(crate) tables: Tables,
    pub(crate) index: Index,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tables {
    /// The first field, so that an unsupported protocol is rejected before the rest is parsed.
    #[serde(
        default,
        skip_serializing_if = "Protocol::is_default",
        deserialize_with = "persisted::supported_protocol"
    )]
    pub(crate) protocol: Protocol,
    pub(crate) revision: Revision,
    pub(crate) connectors: BTreeMap<ConnectorName, Connector>,
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    /// Revoked units whose stop has not been confirmed yet. They have no holder until then.
    #[serde(with = "persisted::pairs")]
    pub(crate) leaving: BTreeMap<UnitId, Leaving>,
    /// Source offsets by connector. They are kept after the connector is deleted.
    pub(crate) offsets: BTreeMap<ConnectorName, SourceOffsets>,
    /// The `KafkaOffsets` of each connector that has stored offsets in Kafka. An entry is kept after its connector is
    /// deleted, as the offsets are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) in_kafka: BTreeMap<ConnectorName, KafkaOffsets>,
    pub(crate) loggers: BTreeMap<String, LoggerSetting>,
    /// Processes that were draining when their lease expired. One that reconnects continues draining.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) drained: BTreeMap<WorkerId, ProcessId>,
    #[serde(default, skip_serializing_if = "Events::is_empty")]
    pub(crate) events: Events,
    /// The expiry of each used token, in seconds since the Unix epoch, by token id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) used_join_tokens: BTreeMap<String, u64>,
    /// The parts received so far of a split change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unfinished: Option<Unfinished>,
    #[serde(default, skip_serializing_if = "ClusterIdentity::is_unknown")]
    pub(crate) identity: ClusterIdentity,
    /// Verifications by source connector.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) verifications: BTreeMap<ConnectorName, Arc<Verifications>>,
    /// The losses of deleted connectors, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) deleted_losses: Vec<DeletedLosses>,
    /// The replayed dead letters, by connector.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) replays: BTreeMap<ConnectorName, Arc<ReplayMarks>>,
}

impl Tables {
    pub(crate) fn unit(&self, id: &UnitId) -> Option<&Unit> {
        let connector = self.connectors.get(id.connector_name())?;
        match id {
            UnitId::Connector(_) => Some(&connector.unit),
            UnitId::Task(_, number) => connector.tasks.get(number.get() as usize).map(|task| &task.unit),
        }
    }

    pub(crate) fn unit_mut(&mut self, id: &UnitId) -> Option<&mut Unit> {
        let connector = self.connectors.get_mut(id.connector_name())?;
        match id {
            UnitId::Connector(_) => Some(&mut connector.unit),
            UnitId::Task(_, number) => connector
                .tasks
                .get_mut(number.get() as usize)
                .map(|task| &mut task.unit),
        }
    }
}

impl ClusterState {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a state that holds only these source offsets. For a duplicate partition, the last offset wins.
    pub fn with_source_offsets(
        offsets: impl IntoIterator<Item = (ConnectorName, SourcePartition, SourceOffset)>,
    ) -> Self {
        let mut state = Self::new();
        for (connector, partition, offset) in offsets {
            let of_connector = state.tables.offsets.entry(connector).or_default();
            of_connector.insert(partition, offset);
        }
        state
    }

    /// Returns the revision of the last change. One that is rejected or has no effect does not raise it.
    pub fn revision(&self) -> Revision {
        self.tables.revision
    }

    /// Returns the revision of the last change that could affect the result of [`plan`](crate::plan()). Changes to
    /// offsets, topics and states cannot affect it.
    pub fn layout_revision(&self) -> Revision {
        self.index.layout
    }

    /// Counts the changes to pins since this state was loaded. They affect the plan, but raise no revision.
    pub fn pin_changes(&self) -> u64 {
        self.index.pin_changes
    }

    /// Returns how many reports of a unit's failure or recovery have been applied since this state was loaded. These
    /// reports do not raise the layout revision.
    pub fn failure_changes(&self) -> u64 {
        self.index.failure_changes
    }

    /// Returns the cluster's identity. Changing it does not raise the revision.
    pub fn identity(&self) -> &ClusterIdentity {
        &self.tables.identity
    }

    /// Returns the cluster's protocol, which every node and every newly registered worker supports.
    pub fn protocol(&self) -> Protocol {
        self.tables.protocol
    }

    /// Serializes the state in the format in which snapshots are stored and sent.
    pub fn encode(&self) -> Vec<u8> {
        if self.protocol() == previous_release::PROTOCOL {
            return previous_release::snapshot(&self.tables);
        }
        persisted::encode(&Snapshot {
            version: FormatVersion,
            state: &self.tables,
        })
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let snapshot: Snapshot<Tables> = persisted::decode(bytes, "snapshot of the cluster state")?;
        let tables = snapshot.state;
        let index = Index::from_tables(&tables);
        Ok(Self { tables, index })
    }

    /// Returns the revision that the current change will produce, and the epoch for the runs that it starts.
    pub(crate) fn next(&self) -> (Revision, Epoch) {
        let next = self.tables.revision.get() + 1;
        (Revision(next), Epoch(next))
    }
}

/// Ignores the index, which is derived from the tables.
impl PartialEq for ClusterState {
    fn eq(&self, other: &Self) -> bool {
        self.tables == other.tables
    }
}
