//! The cluster that kcctl talks to. Each sibling module adds the requests for one resource, over both protocols.

use std::time::Duration;

use super::ApiError;
use super::grpc::Grpc;
use super::rest::Rest;
use super::retry_policy::RetryPolicy;
use crate::target::{Protocol, Target};

/// A connection to a cluster. Each request is retried while the cluster rebalances, up to the request timeout.
pub(crate) enum Cluster {
    Rest(Rest),
    Grpc(Grpc),
}

impl Cluster {
    /// Creates a client for `target`. REST connects on the first request; gRPC connects immediately.
    pub(crate) async fn connect(target: &Target, timeout: Duration) -> Result<Self, ApiError> {
        let retry_policy = RetryPolicy::new(target.shown.clone(), timeout);
        Ok(match target.protocol {
            Protocol::Rest => Self::Rest(Rest::new(target, retry_policy)?),
            Protocol::Grpc => Self::Grpc(Grpc::connect(target, retry_policy).await?),
        })
    }

    /// Returns the gRPC client, for a request that REST does not support. Nodes and workers also serve these requests
    /// on their REST ports. `what` names the request in the error.
    pub(super) async fn grpc(&self, what: &'static str) -> Result<&Grpc, ApiError> {
        match self {
            Self::Grpc(grpc) => Ok(grpc),
            // Boxed to keep the futures of the commands small.
            Self::Rest(rest) => Box::pin(rest.grpc.get(what)).await,
        }
    }
}
