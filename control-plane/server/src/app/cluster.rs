//! Cluster information and health checks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::Reads as _;
use towpath_types::{Chain, release};
use towpath_wire::v1;

use super::App;
use crate::error::ApiError;

/// The Kafka Connect version whose API is implemented. Clients check this version number.
pub(crate) const CONTRACT_VERSION: &str = "4.3.1";
/// The placeholder for an unknown commit. Clients expect 16 hexadecimal digits, as in Kafka Connect.
const UNKNOWN_COMMIT: &str = "0000000000000000";
/// Timeout for `GET /health`, the same as in Kafka Connect.
const HEALTH_DEADLINE: Duration = Duration::from_secs(10);

/// How long a health check waits for a leader to reach this node: longer than an election, shorter than a probe's
/// timeout.
const REPLICATION_DEADLINE: Duration = Duration::from_secs(3);
const REPLICATION_POLL: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Healthy,
    /// The node is starting. Holds what it is waiting for, if known.
    Starting(Option<String>),
    /// The node is unhealthy. Holds the reason, if known.
    Unhealthy(Option<String>),
}

impl App {
    pub(crate) fn info(&self) -> v1::GetInfoResponse {
        let kafka_cluster_id = self
            .node
            .store
            .read_local(|state| state.identity().kafka_cluster_id.clone());
        v1::GetInfoResponse {
            version: CONTRACT_VERSION.to_owned(),
            commit: release::commit().unwrap_or(UNKNOWN_COMMIT).to_owned(),
            // Empty until a worker has reported it, because clients expect a string.
            kafka_cluster_id: kafka_cluster_id.unwrap_or_default(),
            towpath_version: release::NUMBER.to_owned(),
        }
    }

    pub(crate) fn lacks_kafka(&self) -> bool {
        self.node.directory.lacks_kafka.load(Ordering::Relaxed)
    }

    /// Checks that this node takes part in replication. This check cannot be forwarded: a node that the leader cannot
    /// reach may still forward every request successfully, yet it does not count toward the majority.
    pub(crate) async fn check_replication(&self) -> Result<(), ApiError> {
        let deadline = Instant::now() + REPLICATION_DEADLINE;
        while let Err(reason) = self.node.store.check_replication() {
            if Instant::now() >= deadline {
                return Err(ApiError::NotReplicating(reason));
            }
            tokio::time::sleep(REPLICATION_POLL).await;
        }
        Ok(())
    }

    /// Checks that this node can serve linearizable reads and that the workers can use Kafka.
    pub(crate) async fn health(&self) -> Health {
        match tokio::time::timeout(HEALTH_DEADLINE, self.read(|_| ())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(error = %Chain(&error), "health: the state cannot be read");
                return self.not_healthy(None);
            }
            Err(_) => return self.not_healthy(None),
        }
        if !self.node.embedding.is_started() {
            return Health::Starting(Some("Connectors are still being created.".to_owned()));
        }
        if self.node.embedding.lacks_worker() {
            let reason = "This server's worker has not registered; the log gives the cause.";
            return self.not_healthy(Some(reason.to_owned()));
        }
        if let Some(error) = self.node.directory.kafka_error() {
            return self.not_healthy(Some(format!("The workers cannot use Kafka: {error}")));
        }
        self.node.was_ready.store(true, Ordering::Relaxed);
        Health::Healthy
    }

    fn not_healthy(&self, reason: Option<String>) -> Health {
        if self.node.was_ready.load(Ordering::Relaxed) {
            Health::Unhealthy(reason)
        } else {
            Health::Starting(reason)
        }
    }
}
