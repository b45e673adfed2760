//! The reasons why a worker session ends or is refused, and the gRPC status that the worker gets.

use std::time::Duration;

use tonic::Status;
use tonic::metadata::MetadataValue;
use towpath_types::release::NUMBER;
use towpath_types::{Chain, WorkerId};

use super::messages::MessageError;
use super::registration::RegistrationError;
use crate::config::NEEDS_KAFKA;

/// How long a new connection may take to register.
pub(super) const REGISTRATION_DEADLINE: Duration = Duration::from_secs(10);
/// The metadata key that marks the rejection of a worker that must stop its units.
const FOREIGN_WORKER_METADATA: &str = "towpath-foreign-worker";

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionEnd {
    #[error("the worker shut down gracefully")]
    Left,
    #[error("the worker only asked whether this node is the leader")]
    Unused,
    #[error("the worker closed the stream")]
    Closed,
    #[error("the connection is lost")]
    Lost(#[source] Status),
    #[error("the worker did not register within {REGISTRATION_DEADLINE:?}")]
    NeverRegistered,
    #[error("the registration cannot be accepted")]
    BadRegistration(#[source] RegistrationError),
    #[error("{}", .0.message())]
    Denied(Status),
    /// Another process is connected with the same worker ID. The new one is rejected, because two processes that kept
    /// replacing each other would run each unit twice. A killed process blocks the ID only until its lease expires.
    #[error(
        "another process is connected as worker `{worker}`: give each worker a `worker.id` of its own; if that process \
         is dead, this one is accepted once the other's lease expires"
    )]
    Taken { worker: WorkerId },
    #[error("worker \"{worker}\" belongs to another cluster")]
    Foreign {
        worker: WorkerId,
        source: IdentityMismatch,
    },
    #[error("worker \"{worker}\" is too old for this cluster: upgrade this worker to release {NUMBER}")]
    TooOld { worker: WorkerId },
    #[error(
        "worker \"{worker}\" is more than one release ahead of the control plane, which runs {NUMBER}: upgrade the nodes \
         first, one release at a time"
    )]
    TooNew { worker: WorkerId },
    #[error("the cluster is waiting for its registered workers to report its identity: register again")]
    IdentityPending,
    #[error("the registration could not be written")]
    NotWritten(#[source] towpath_raft::StoreError),
    #[error("a newer registration of the worker exists")]
    Outdated(#[source] towpath_state::ApplyError),
    #[error("the worker sent something that cannot be read")]
    BadMessage(#[source] MessageError),
    #[error(
        "another session of the worker has begun, its lease ran out, or another node leads: register again"
    )]
    Over,
    #[error("the control plane is stopping: register again")]
    Stopping,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IdentityMismatch {
    #[error(
        "its `group.id` is `{claimed}`, but this cluster has `{expected}`: correct `control.plane.endpoints` or `group.id` in \
         the worker configuration, or change the cluster's with `kcctl cluster identity --group-id`"
    )]
    Group { claimed: String, expected: String },
    #[error(
        "its Kafka has the cluster id `{claimed}`, but this cluster uses `{expected}`: correct `control.plane.endpoints` or \
         `bootstrap.servers` in the worker configuration; if Kafka was replaced on purpose, set the new id with \
         `kcctl cluster identity --kafka-cluster-id`"
    )]
    Kafka { claimed: String, expected: String },
    #[error("{NEEDS_KAFKA}")]
    NoKafka,
}

impl SessionEnd {
    pub(super) fn to_status(&self) -> Option<Status> {
        let text = Chain(self).to_string();
        match self {
            Self::Left | Self::Unused | Self::Closed | Self::Lost(_) => None,
            Self::Denied(status) => Some(status.clone()),
            Self::NeverRegistered => Some(Status::deadline_exceeded(text)),
            Self::BadRegistration(_) | Self::BadMessage(_) => Some(Status::invalid_argument(text)),
            Self::NotWritten(_) | Self::IdentityPending | Self::Stopping => Some(Status::unavailable(text)),
            Self::Foreign { .. } | Self::TooOld { .. } | Self::TooNew { .. } => {
                let mut status = Status::failed_precondition(text);
                let mark = MetadataValue::from_static("true");
                status.metadata_mut().insert(FOREIGN_WORKER_METADATA, mark);
                Some(status)
            }
            Self::Taken { .. } => Some(Status::already_exists(text)),
            Self::Outdated(_) | Self::Over => Some(Status::aborted(text)),
        }
    }
}
