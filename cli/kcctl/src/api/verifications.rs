//! Starts, reads and cancels verifications. REST and gRPC use the same message types.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_wire::v1;
use towpath_wire::v1::verifications_client::VerificationsClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::{Rest, connector_path};

const WHAT: &str = "verifying a copy";

impl Client for VerificationsClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn start_verification(
        &self,
        request: &v1::StartVerificationRequest,
    ) -> Result<v1::Verification, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(&request.connector, "/verifications");
                rest.verification(Method::POST, &path, Some(&json!(request)))
                    .await
            }
            Self::Grpc(grpc) => {
                let answer = grpc.ask(VerificationsClient::start, request.clone());
                answer.await.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }

    pub(crate) async fn verification(&self, name: &str, number: u64) -> Result<v1::Verification, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, &format!("/verifications/{number}"));
                rest.verification(Method::GET, &path, None).await
            }
            Self::Grpc(grpc) => {
                let connector = name.to_owned();
                let answer = grpc.ask(
                    VerificationsClient::get,
                    v1::GetVerificationRequest { connector, number },
                );
                answer.await.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }

    /// Returns the source's latest verification, or the latest with `sink`, without its tables and differences.
    pub(crate) async fn last_verification(
        &self,
        name: &str,
        sink: Option<&str>,
    ) -> Result<Option<v1::Verification>, ApiError> {
        let mut listed: v1::ListVerificationsResponse = match self {
            Self::Rest(rest) => {
                let answer = rest.get(&connector_path(name, "/verifications")).await;
                answer.map_err(|error| rest.map_unsupported(error, WHAT))?
            }
            Self::Grpc(grpc) => {
                let connector = name.to_owned();
                let answer = grpc.ask(
                    VerificationsClient::list,
                    v1::ListVerificationsRequest { connector },
                );
                answer.await.map_err(|error| map_unsupported(error, WHAT))?
            }
        };

        if let Some(sink) = sink {
            let has_sink = |one: &v1::Verification| one.request.as_ref().is_some_and(|own| own.sink == sink);
            listed.verifications.retain(has_sink);
        }
        Ok(listed.verifications.pop())
    }

    pub(crate) async fn cancel_verification(
        &self,
        name: &str,
        number: u64,
    ) -> Result<v1::Verification, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, &format!("/verifications/{number}/cancel"));
                rest.verification(Method::POST, &path, None).await
            }
            Self::Grpc(grpc) => {
                let connector = name.to_owned();
                let answer = grpc.ask(
                    VerificationsClient::cancel,
                    v1::CancelVerificationRequest { connector, number },
                );
                answer.await.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }
}

impl Rest {
    async fn verification(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<v1::Verification, ApiError> {
        let answer = self.send(method, path, body).await;
        self.parse(&answer.map_err(|error| self.map_unsupported(error, WHAT))?.body)
    }
}
