//! The calls that the import makes to this server's control plane.

use std::collections::HashMap;
use std::time::Duration;

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use towpath_transport::Dialer;
use towpath_types::{ConnectorConfig, TargetState};
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::plugins_client::PluginsClient;

/// Identifies these calls in the event log.
const USER_AGENT: &str = concat!("towpath/", env!("CARGO_PKG_VERSION"));
/// The timeout of a call. It is longer than the time that the control plane waits for a validation.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The size limit of a response. It is high because a listing holds the configuration of every connector.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A connector of this cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Existing {
    pub(super) is_stopped: bool,
    pub(super) is_source: bool,
    /// Whether its configuration was stored after this cluster was restored from a backup.
    pub(super) is_after_restore: bool,
}

impl From<v1::Connector> for Existing {
    fn from(connector: v1::Connector) -> Self {
        Self {
            // A connector that waits for its schedule is not stopped by its user.
            is_stopped: connector.target_state() == v1::TargetState::Stopped
                && connector.user_state.is_none(),
            is_source: connector.kind() == v1::ConnectorKind::Source,
            is_after_restore: towpath_state::is_after_restore(connector.revision),
        }
    }
}

/// Adds the server's own token to a request, if the control plane has an access file.
#[derive(Clone)]
struct Login(Option<AsciiMetadataValue>);

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = &self.0 {
            request.metadata_mut().insert("authorization", header.clone());
        }
        Ok(request)
    }
}

type Service = InterceptedService<Channel, Login>;

pub(crate) struct Local(Service);

impl Local {
    /// Connects to `endpoint` when the first call is made.
    pub(crate) fn new(
        endpoint: &str,
        dialer: &Dialer,
        token: Option<&str>,
    ) -> Result<Self, tonic::transport::Error> {
        let endpoint = dialer.endpoint(endpoint)?.user_agent(USER_AGENT)?;
        let header = token.map(|token| format!("Bearer {token}").parse().expect("a token is ASCII"));
        Ok(Self(InterceptedService::new(
            dialer.connect_lazy(&endpoint),
            Login(header),
        )))
    }

    pub(super) async fn list(&self) -> Result<HashMap<String, Existing>, Status> {
        let request = v1::ListConnectorsRequest {
            with_status: false,
            with_info: true,
        };
        let listed = call(self.connectors().list(request)).await?.connectors;
        let existing = |listed: v1::ListedConnector| Some((listed.name, listed.connector?.into()));
        Ok(listed.into_iter().filter_map(existing).collect())
    }

    /// Fails with the validation errors, if there are any.
    pub(super) async fn validate(&self, config: &ConnectorConfig) -> Result<(), Status> {
        let request = v1::ValidateRequest {
            plugin: config.get("connector.class").unwrap_or_default().to_owned(),
            config: Some(config.into()),
        };
        let result = call(PluginsClient::new(self.0.clone()).validate(request)).await?;
        if result.error_count == 0 {
            return Ok(());
        }
        let invalid = result.keys.iter().filter(|key| !key.errors.is_empty());
        let errors: Vec<_> = invalid
            .map(|key| format!("`{}`: {}", key.name, key.errors.join("; ")))
            .collect();
        Err(Status::invalid_argument(errors.join("; ")))
    }

    pub(super) async fn create_stopped(
        &self,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<Existing, Status> {
        let request = v1::CreateConnectorRequest {
            name: name.to_owned(),
            config: Some(config.into()),
            initial_state: v1::TargetState::Stopped.into(),
        };
        Ok(call(self.connectors().create(request)).await?.into())
    }

    pub(super) async fn set_state(&self, name: &str, state: TargetState) -> Result<(), Status> {
        let mut client = self.connectors();
        let name = name.to_owned();
        match state {
            TargetState::Running => call(client.resume(v1::ResumeConnectorRequest { name }))
                .await
                .map(drop),
            TargetState::Paused => call(client.pause(v1::PauseConnectorRequest { name }))
                .await
                .map(drop),
            TargetState::Stopped => call(client.stop(v1::StopConnectorRequest { name }))
                .await
                .map(drop),
        }
    }

    fn connectors(&self) -> ConnectorsClient<Service> {
        ConnectorsClient::new(self.0.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }
}

async fn call<T>(request: impl Future<Output = Result<tonic::Response<T>, Status>>) -> Result<T, Status> {
    let response = tokio::time::timeout(CALL_TIMEOUT, request).await;
    let response = response.map_err(|_| Status::deadline_exceeded("the control plane did not respond"))?;
    response
        .map(tonic::Response::into_inner)
        .map_err(|status| match status.code() {
            Code::Unauthenticated => Status::unauthenticated(
                "with an access file, only a server whose node is the leader can import",
            ),
            _ => status,
        })
}
