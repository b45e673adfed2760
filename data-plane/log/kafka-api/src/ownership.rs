//! What Kafka shows about others that run a connector.

/// A member of a group, as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member ID, which differs each time a process joins.
    pub id: String,
    pub client_id: String,
    /// The address that the member connects from.
    pub host: String,
}

/// A member of a sink's consumer group that is not a task of this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignMember {
    pub group: String,
    pub member: GroupMember,
}

/// A connector's state in the Kafka Connect cluster that has this worker's `group.id` and `config.storage.topic`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaConnectState {
    /// The connector is stopped or does not exist there, or there is no such cluster.
    Inactive,
    /// The connector is running or paused according to the config topic, but the cluster has no workers.
    WithoutWorkers,
    /// The connector is running or paused, and the cluster has workers, of which one is at `host`.
    Active { group_id: String, host: String },
}
