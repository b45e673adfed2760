//! The identity of a cluster, which distinguishes its workers from those of another cluster.

use serde::{Deserialize, Serialize};

/// The values that a worker must match to join. A field is `None` until it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// `group.id` of the worker configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// The cluster id that the brokers at `bootstrap.servers` report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_cluster_id: Option<String>,
}

impl ClusterIdentity {
    pub fn is_unknown(&self) -> bool {
        self.group_id.is_none() && self.kafka_cluster_id.is_none()
    }

    /// Overwrites the fields that are set in `change` and keeps the others.
    pub(crate) fn update(&mut self, change: &Self) {
        self.group_id = change.group_id.clone().or(self.group_id.take());
        self.kafka_cluster_id = change.kafka_cluster_id.clone().or(self.kafka_cluster_id.take());
    }
}
