//! Reads and changes a connector's offsets.

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use towpath_rest::backfill::BackfillRequest;
use towpath_types::TargetState;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::map_unsupported;
use super::model::Offsets;
use super::rest::connector_path;

#[derive(Deserialize)]
struct Message {
    message: String,
}

#[derive(Deserialize)]
struct BackfillAccepted {
    target_state: TargetState,
}

impl Cluster {
    pub(crate) async fn offsets(&self, name: &str) -> Result<Offsets, ApiError> {
        match self {
            Self::Rest(rest) => rest.get(&connector_path(name, "/offsets")).await,
            Self::Grpc(grpc) => {
                let request = v1::GetOffsetsRequest {
                    name: name.into(),
                    typed: false,
                };
                let answer = grpc.ask(ConnectorsClient::get_offsets, request).await?;
                answer
                    .try_into()
                    .map_err(|error| grpc.unexpected_response(&error))
            }
        }
    }

    /// Alters the connector's offsets and returns the server's confirmation message.
    pub(crate) async fn alter_offsets(&self, name: &str, offsets: &Offsets) -> Result<String, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, "/offsets");
                let answer = rest.send(Method::PATCH, &path, Some(&json!(offsets))).await?;
                Ok(rest.parse::<Message>(&answer.body)?.message)
            }
            Self::Grpc(grpc) => {
                let request = v1::AlterOffsetsRequest {
                    name: name.to_owned(),
                    offsets: offsets.offsets.iter().map(Into::into).collect(),
                    ..Default::default()
                };
                Ok(grpc.ask(ConnectorsClient::alter_offsets, request).await?.message)
            }
        }
    }

    /// Asks the server to store a backfill request, and returns the connector's target state.
    pub(crate) async fn backfill(
        &self,
        name: &str,
        request: &BackfillRequest,
    ) -> Result<TargetState, ApiError> {
        const WHAT: &str = "a backfill";
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, "/backfill");
                let answer = rest.post::<BackfillAccepted>(&path, &json!(request)).await;
                let accepted = answer.map_err(|error| rest.map_unsupported(error, WHAT))?;
                Ok(accepted.target_state)
            }
            Self::Grpc(grpc) => {
                let request = v1::BackfillRequest {
                    name: name.to_owned(),
                    tables: request.tables.clone(),
                    condition: request.condition.clone(),
                    cancel: request.cancel,
                };
                let answer = grpc.ask(ConnectorsClient::backfill, request).await;
                let accepted = answer.map_err(|error| map_unsupported(error, WHAT))?;
                Ok(accepted.target_state().into())
            }
        }
    }

    pub(crate) async fn reset_offsets(&self, name: &str) -> Result<String, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, "/offsets");
                let answer = rest.send(Method::DELETE, &path, None).await?;
                Ok(rest.parse::<Message>(&answer.body)?.message)
            }
            Self::Grpc(grpc) => {
                let request = v1::ResetOffsetsRequest { name: name.into() };
                Ok(grpc.ask(ConnectorsClient::reset_offsets, request).await?.message)
            }
        }
    }
}
