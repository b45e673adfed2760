//! Starts, reads and cancels shadows. REST and gRPC use the same message types.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_wire::v1;
use towpath_wire::v1::shadows_client::ShadowsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::{ENCODED, Rest, connector_path};

const WHAT: &str = "a shadow run";

impl Client for ShadowsClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn start_shadow(
        &self,
        request: &v1::StartShadowRequest,
    ) -> Result<v1::Shadow, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(&request.connector, "/shadow");
                rest.shadow(Method::POST, &path, Some(&json!(request))).await
            }
            Self::Grpc(grpc) => {
                let answer = grpc.ask(ShadowsClient::start, request.clone());
                answer.await.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }

    /// Returns the current state of a shadow, which it first cancels if `cancel` is set.
    pub(crate) async fn shadow(&self, shadow: &v1::Shadow, cancel: bool) -> Result<v1::Shadow, ApiError> {
        let request = v1::ShadowRequest {
            connector: shadow.connector.clone(),
            id: shadow.id.clone(),
        };
        match self {
            Self::Rest(rest) => {
                let id = percent_encoding::utf8_percent_encode(&request.id, ENCODED);
                let path = connector_path(&request.connector, &format!("/shadow?id={id}"));
                rest.shadow(if cancel { Method::DELETE } else { Method::GET }, &path, None)
                    .await
            }
            Self::Grpc(grpc) if cancel => grpc.ask(ShadowsClient::cancel, request).await,
            Self::Grpc(grpc) => grpc.ask(ShadowsClient::get, request).await,
        }
    }
}

impl Rest {
    async fn shadow(&self, method: Method, path: &str, body: Option<&Value>) -> Result<v1::Shadow, ApiError> {
        let answer = self.send(method, path, body).await;
        self.parse(&answer.map_err(|error| self.map_unsupported(error, WHAT))?.body)
    }
}
