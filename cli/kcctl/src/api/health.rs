//! Reads health verdicts and readiness, and acknowledges known loss. Kafka Connect lacks these.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use towpath_rest::health::{AcknowledgeLoss, ConnectorHealth, ConnectorReadiness, LossAcknowledged};
use towpath_wire::v1;
use towpath_wire::v1::verdicts_client::VerdictsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::{Rest, connector_path};

/// Verdicts by connector name.
pub(crate) type Verdicts = BTreeMap<String, ConnectorHealth>;

#[derive(Deserialize)]
struct Expanded {
    health: Option<ConnectorHealth>,
}

impl Client for VerdictsClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn verdict(&self, name: &str) -> Result<Option<ConnectorHealth>, ApiError> {
        default_if_unsupported(match self {
            Self::Rest(rest) => rest.get(&connector_path(name, "/health")).await,
            Self::Grpc(grpc) => {
                let request = v1::GetVerdictRequest { name: name.into() };
                let answer = grpc.ask(VerdictsClient::get, request).await;
                answer.map(|health| Some(health.into()))
            }
        })
    }

    /// Returns a connector's readiness, or `None` if the server does not report it.
    pub(crate) async fn readiness(&self, name: &str) -> Result<Option<ConnectorReadiness>, ApiError> {
        default_if_unsupported(match self {
            Self::Rest(rest) => rest.get(&connector_path(name, "/readiness")).await,
            Self::Grpc(grpc) => {
                let request = v1::GetReadinessRequest { name: name.into() };
                let answer = grpc.ask(VerdictsClient::get_readiness, request).await;
                answer.map(|readiness| Some(readiness.into()))
            }
        })
    }

    /// Acknowledges a connector's known losses, and returns how many were cleared.
    pub(crate) async fn acknowledge_loss(&self, name: &str, inputs: Vec<String>) -> Result<u64, ApiError> {
        const WHAT: &str = "acknowledging a loss";
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, "/health/acknowledge");
                let body = json!(AcknowledgeLoss { inputs });
                let answer = rest.post::<LossAcknowledged>(&path, &body).await;
                Ok(answer
                    .map_err(|error| rest.map_unsupported(error, WHAT))?
                    .acknowledged)
            }
            Self::Grpc(grpc) => {
                let request = v1::AcknowledgeLossRequest {
                    name: name.into(),
                    inputs,
                };
                let answer = grpc.ask(VerdictsClient::acknowledge, request).await;
                Ok(answer.map_err(|error| map_unsupported(error, WHAT))?.acknowledged)
            }
        }
    }

    /// Returns the verdicts of all connectors that the user may see, with one request.
    pub(crate) async fn verdicts(&self) -> Result<Verdicts, ApiError> {
        let listed = default_if_unsupported(match self {
            Self::Rest(rest) => list(rest).await,
            Self::Grpc(grpc) => {
                let answer = grpc.ask(VerdictsClient::list, v1::ListVerdictsRequest {}).await;
                answer.map(|listed| listed.connectors.into_iter().map(Into::into).collect())
            }
        })?;
        let entry = |health: ConnectorHealth| (health.name.clone(), health);
        Ok(listed.into_iter().map(entry).collect())
    }
}

async fn list(rest: &Rest) -> Result<Vec<ConnectorHealth>, ApiError> {
    let body: Box<RawValue> = rest.get("/connectors?expand=health").await?;
    // Kafka Connect before 2.3 ignores `expand` and returns the names.
    if body.get().starts_with('[') {
        return Ok(Vec::new());
    }
    let expanded: BTreeMap<String, Expanded> = rest.parse(body.get().as_bytes())?;
    Ok(expanded.into_values().filter_map(|entry| entry.health).collect())
}

/// Returns the default if the server does not support the request. A forbidden request counts as unsupported, because a
/// proxy in front of Kafka Connect may forbid the paths that it does not know.
fn default_if_unsupported<T: Default>(answer: Result<T, ApiError>) -> Result<T, ApiError> {
    match answer {
        Err(error) if error.is_not_found() || error.is_forbidden() => Ok(T::default()),
        answer => answer,
    }
}
