//! Makes gRPC calls to a REST address, for the operations on workers and nodes that the REST API lacks.

use tokio::sync::OnceCell;
use towpath_transport::{ClientAuth, PemFiles};
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::ApiError;
use super::grpc::Grpc;
use super::retry_policy::RetryPolicy;
use crate::target::Target;

/// A gRPC connection to a REST address, which is opened on first use.
pub(super) struct SamePortGrpc {
    target: Target,
    retry_policy: RetryPolicy,
    connected: OnceCell<Grpc>,
}

impl SamePortGrpc {
    pub(super) fn new(target: &Target, retry_policy: RetryPolicy) -> Self {
        Self {
            target: target.clone(),
            retry_policy,
            connected: OnceCell::new(),
        }
    }

    pub(super) async fn get(&self, what: &'static str) -> Result<&Grpc, ApiError> {
        self.connected.get_or_try_init(|| self.connect(what)).await
    }

    async fn connect(&self, what: &'static str) -> Result<Grpc, ApiError> {
        let mut target = self.target.clone();
        let url = self.target.shown.clone();
        // Reject a URL with a path. gRPC has no path prefix, so the call would reach another service of the same
        // gateway.
        if target.url.path() != "/" {
            return Err(ApiError::NeedsGrpc { url, what });
        }
        if target.url.scheme() == "https" && target.tls.is_none() {
            let tls = PemFiles::default().load(ClientAuth::None);
            target.tls = Some(tls.map_err(|error| ApiError::Connect {
                url: url.clone(),
                cause: error.to_string(),
            })?);
        }

        let grpc = Grpc::connect(&target, self.retry_policy.clone()).await?;
        // Probe with a read, so that a change whose connection is lost is not mistaken for a server without gRPC.
        match grpc.ask(MembersClient::list, v1::ListMembersRequest {}).await {
            Err(
                ApiError::Lost { .. } | ApiError::UnexpectedResponse { .. } | ApiError::NoSuchMethod { .. },
            ) => Err(ApiError::NeedsGrpc { url, what }),
            Err(error @ (ApiError::Unauthorized | ApiError::TimedOut { .. })) => Err(error),
            _ => Ok(grpc),
        }
    }
}
