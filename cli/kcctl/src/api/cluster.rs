//! The cluster that kcctl talks to. Each sibling module adds the requests for one resource, over both protocols.

use std::time::Duration;

use super::ApiError;
use super::grpc::Grpc;
use super::rest::Rest;
use super::retry_policy::RetryPolicy;
use crate::target::{Protocol, Target};

/// How long one of several addresses may take to answer. This covers an election on a loaded machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a cluster. Each request is retried while the cluster rebalances, up to the request timeout.
pub(crate) enum Cluster {
    Rest(Rest),
    Grpc(Grpc),
}

impl Cluster {
    /// Creates a client for `target`. With one address, REST connects only on the first request.
    pub(crate) async fn connect(target: &Target, timeout: Duration) -> Result<Self, ApiError> {
        let policy = RetryPolicy::new(target, timeout);
        let cluster = match target.protocol {
            Protocol::Rest => Self::Rest(Rest::new(target, policy.clone())?),
            Protocol::Grpc => Self::Grpc(Grpc::connect(target, policy.clone()).await?),
        };
        if target.urls().count() > 1 {
            policy.select(Box::pin(cluster.find_available(target, &policy)).await?);
        }
        Ok(cluster)
    }

    /// Returns the index of the first address that answers a read, so that no write has to be repeated. If none does,
    /// falls back to a node without a leader, which can still answer some commands, or to a slow node, which then gets
    /// the full timeout.
    async fn find_available(&self, target: &Target, policy: &RetryPolicy) -> Result<usize, ApiError> {
        let mut failing = None;
        let mut slow = None;
        let mut causes = Vec::new();
        for index in 0..target.urls().count() {
            policy.select(index);
            match tokio::time::timeout(PROBE_TIMEOUT, self.names()).await {
                Ok(Ok(_)) => return Ok(index),
                Ok(Err(ApiError::Unauthorized)) => return Err(ApiError::Unauthorized),
                Ok(Err(ApiError::Connect { url, cause } | ApiError::Lost { url, cause })) => {
                    causes.push(format!("{url}: {cause}"));
                }
                Ok(Err(ApiError::TimedOut { .. })) | Err(_) => slow = slow.or(Some(index)),
                Ok(Err(_)) => failing = failing.or(Some(index)),
            }
        }
        failing.or(slow).ok_or_else(|| ApiError::Connect {
            url: target.shown.clone(),
            cause: causes.join("; "),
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
