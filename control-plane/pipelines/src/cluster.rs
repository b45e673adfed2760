//! What planning needs from a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_types::copy::check::CopyCheck;
use towpath_types::target::TargetDeclaration;
use towpath_types::{ConnectorConfig, ErrorCode, TargetState};
use towpath_wire::v1;

/// The connectors that the caller may view, by name.
pub type StoredConnectors = BTreeMap<String, StoredConnector>;

#[derive(Debug, Clone)]
pub struct StoredConnector {
    /// The configuration. Its secrets are masked unless the caller may edit the connector.
    pub config: Arc<ConnectorConfig>,
    pub state: TargetState,
}

#[derive(Debug, Clone)]
pub struct PartitionEnd {
    pub topic: String,
    pub partition: u32,
    pub offset: i64,
}

/// A target that a plugin adds to the built-in ones.
#[derive(Debug, Clone)]
pub struct DeclaredTarget {
    /// The class of its sink connector.
    pub class: String,
    pub declaration: TargetDeclaration,
}

/// A change of one connector.
#[derive(Debug, Clone)]
pub enum Step {
    CreateStopped(ConnectorConfig),
    /// A key that is null is removed.
    Patch(ConnectorConfig),
    AlterOffsets(Vec<v1::Offset>),
    ResetOffsets,
    /// Resets all that a sink has stored in its target, but does not delete its consumer group, which needs an ACL.
    ResetTarget,
    AcknowledgeLoss,
    Resume,
    /// Succeeds if the connector does not exist.
    Delete,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct ClusterError {
    /// The HTTP status.
    pub status: u16,
    pub code: Option<ErrorCode>,
    pub message: String,
}

/// A cluster, with the permissions of one caller.
#[async_trait]
pub trait Cluster: Sync {
    /// # Errors
    /// If the caller may not edit this connector. No other method checks a role.
    fn require_editor(&self, connector: &str) -> Result<(), ClusterError>;

    /// Whether the caller is `towpath replicate`, which is the only owner of its pipeline's settings.
    fn is_command_line(&self) -> bool;

    /// Why these connectors together would exceed a tenant's quota, if they would. Validation counts only one connector
    /// at a time.
    fn exceeded_quota(&self, connectors: &[(&str, &ConnectorConfig)]) -> Option<String>;

    /// The targets of the connected workers. After a leader change, this waits for a worker.
    async fn declared_targets(&self) -> Result<Vec<DeclaredTarget>, ClusterError>;

    /// Returns `None` if no worker has the connector's class.
    async fn validate(
        &self,
        config: &ConnectorConfig,
        check: Option<CopyCheck<'_>>,
    ) -> Result<Option<v1::ValidationAnswer>, ClusterError>;

    /// The topics that a connector has used. Empty if topic tracking is disabled.
    async fn active_topics(&self, connector: &str) -> Result<Vec<String>, ClusterError>;

    /// The ends of the topics that a sink subscribes to.
    async fn topic_ends(&self, sink: &str) -> Result<Vec<PartitionEnd>, ClusterError>;

    async fn offsets(&self, connector: &str) -> Result<Vec<v1::Offset>, ClusterError>;

    /// The configurations in a connector's history. A deleted connector of the same name has left none.
    async fn revisions(&self, connector: &str) -> Result<Vec<Arc<ConnectorConfig>>, ClusterError>;

    async fn apply(&self, connector: &str, step: Step) -> Result<(), ClusterError>;
}

impl ClusterError {
    /// Whether a worker or the leader was unavailable. The request may still have taken effect.
    pub(crate) fn is_transient(&self) -> bool {
        self.status == 503
    }
}
