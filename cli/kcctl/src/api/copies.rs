//! Reads the status of an ordered copy, and requests a resync.

use serde_json::json;
use towpath_wire::v1;
use towpath_wire::v1::copies_client::CopiesClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::connector_path;

const WHAT: &str = "an ordered copy";

impl Client for CopiesClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    pub(crate) async fn copy_status(&self, sink: &str) -> Result<v1::CopyStatus, ApiError> {
        match self {
            Self::Rest(rest) => {
                let answer = rest.get(&connector_path(sink, "/copy")).await;
                answer.map_err(|error| rest.map_unsupported(error, WHAT))
            }
            Self::Grpc(grpc) => {
                let connector = sink.to_owned();
                let answer = grpc
                    .ask(CopiesClient::get, v1::GetCopyRequest { connector })
                    .await;
                answer.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }

    pub(crate) async fn resync(&self, request: v1::ResyncRequest) -> Result<v1::ResyncResponse, ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(&request.connector, "/resync");
                let answer = rest.post(&path, &json!(request)).await;
                answer.map_err(|error| rest.map_unsupported(error, WHAT))
            }
            Self::Grpc(grpc) => {
                let answer = grpc.ask(CopiesClient::resync, request).await;
                answer.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }
}
