//! The identity of a cluster, which tells its workers from those of another cluster.

use serde::{Deserialize, Serialize};

/// A part is `None` while it is unknown.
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

    /// Replaces the parts that `change` has and keeps the others.
    pub(crate) fn update(&mut self, change: &Self) {
        self.group_id = change.group_id.clone().or(self.group_id.take());
        self.kafka_cluster_id = change.kafka_cluster_id.clone().or(self.kafka_cluster_id.take());
    }
}
