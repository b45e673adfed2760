//! A node's gRPC API.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use towpath_testkit::linearizable::Answer;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::members_client::MembersClient;

use super::{Change, Request, RequestResult, VALUE, configuration, had_no_effect};

/// The connect timeout. It is short, so that the channel reconnects soon after an unavailable node returns.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for the harness's own requests, as opposed to those of the simulated clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct Grpc {
    client: ConnectorsClient<Channel>,
    members: MembersClient<Channel>,
}

impl Grpc {
    /// # Errors
    /// If the address is invalid.
    pub fn new(address: &str) -> Result<Self, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(CONNECT_TIMEOUT);
        let channel = endpoint.connect_lazy();
        Ok(Self {
            client: ConnectorsClient::new(channel.clone()),
            members: MembersClient::new(channel),
        })
    }

    /// Lists the nodes of the control plane.
    ///
    /// # Errors
    /// If the node returns an error.
    pub async fn members(&self) -> Result<Vec<v1::Member>, Status> {
        let request = limited(v1::ListMembersRequest {});
        let answer = self.members.clone().list(request).await?;
        Ok(answer.into_inner().members)
    }

    /// Lists all connectors with their states.
    ///
    /// # Errors
    /// If the node returns an error.
    pub async fn list(&self) -> Result<Vec<v1::ListedConnector>, Status> {
        let request = v1::ListConnectorsRequest {
            with_status: true,
            with_info: true,
        };
        let answer = self.client.clone().list(limited(request)).await?;
        Ok(answer.into_inner().connectors)
    }

    /// Deletes a connector. Succeeds if it does not exist.
    ///
    /// # Errors
    /// If the node returns an error.
    pub async fn delete(&self, name: &str) -> Result<(), Status> {
        let name = name.to_owned();
        let request = v1::DeleteConnectorRequest { name };
        match self.client.clone().delete(limited(request)).await {
            Err(status) if status.code() != Code::NotFound => Err(status),
            _ => Ok(()),
        }
    }

    pub(super) async fn ask(&self, request: &Request, template: &[(String, String)]) -> RequestResult {
        match self.call(request, template).await {
            Ok(answer) => Ok(answer),
            Err(status) => match (status.code(), &request.change) {
                (Code::NotFound, Change::Read) => Ok(Answer::Found(None)),
                (Code::NotFound, Change::Patch(_) | Change::Delete)
                | (Code::AlreadyExists, Change::Create(_)) => Ok(Answer::Refused),
                (Code::Aborted, _) => Ok(Answer::Failed),
                (Code::Unavailable, _) if was_not_sent(&status) || had_no_effect(status.message()) => {
                    Ok(Answer::Failed)
                }
                (
                    Code::NotFound | Code::AlreadyExists | Code::InvalidArgument | Code::PermissionDenied,
                    _,
                ) => Err(status.to_string()),
                _ => Ok(Answer::Unknown),
            },
        }
    }

    async fn call(&self, request: &Request, template: &[(String, String)]) -> Result<Answer<String>, Status> {
        let mut client = self.client.clone();
        let name = request.connector.clone();
        match &request.change {
            Change::Create(value) => {
                let config = Some(wire(configuration(template, value)));
                let initial_state = v1::TargetState::Running.into();
                client
                    .create(v1::CreateConnectorRequest {
                        name,
                        config,
                        initial_state,
                    })
                    .await?;
            }
            Change::Put(value) => {
                let config = Some(wire(configuration(template, value)));
                client.put_config(v1::PutConfigRequest { name, config }).await?;
            }
            Change::Patch(value) => {
                let patch = Some(wire(BTreeMap::from([(VALUE.to_owned(), value.clone())])));
                client
                    .patch_config(v1::PatchConfigRequest { name, patch })
                    .await?;
            }
            Change::Delete => drop(client.delete(v1::DeleteConnectorRequest { name }).await?),
            Change::SetTarget("PAUSED") => drop(client.pause(v1::PauseConnectorRequest { name }).await?),
            Change::SetTarget("STOPPED") => drop(client.stop(v1::StopConnectorRequest { name }).await?),
            Change::SetTarget(_) => drop(client.resume(v1::ResumeConnectorRequest { name }).await?),
            Change::Read => {
                let found = client.get(v1::GetConnectorRequest { name }).await?.into_inner();
                return Ok(Answer::Found(value_of(found)));
            }
            Change::ReadTarget => {
                let found = client.get(v1::GetConnectorRequest { name }).await?.into_inner();
                let target = found.target_state().as_str_name().replace("TARGET_STATE_", "");
                return Ok(Answer::Found(Some(target)));
            }
        }
        Ok(Answer::Done)
    }
}

/// Whether the request failed while connecting, and so was never sent.
fn was_not_sent(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn limited<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    request
}

fn value_of(connector: v1::Connector) -> Option<String> {
    let entries = connector.config.unwrap_or_default().entries;
    entries.into_iter().find(|entry| entry.key == VALUE)?.value
}

fn wire(config: BTreeMap<String, String>) -> v1::Config {
    let entries = config.into_iter().map(|(key, value)| v1::ConfigEntry {
        key,
        value: Some(value),
    });
    v1::Config {
        entries: entries.collect(),
    }
}
