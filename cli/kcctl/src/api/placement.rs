//! Requests for manual moves and the dry run of a rebalance. REST and gRPC use the same message types.

use reqwest::Method;
use serde_json::json;
use towpath_wire::v1;
use towpath_wire::v1::placement_client::PlacementClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, MAX_ANSWER_BYTES, TracedChannel, map_unsupported};
use super::rest::connector_path;

const WHAT: &str = "control over placement";

impl Client for PlacementClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}

impl Cluster {
    /// Starts the processes of a connector's plugins on the workers that may run it.
    pub(crate) async fn prepare_workers(&self, name: &str) -> Result<(), ApiError> {
        match self {
            Self::Rest(rest) => {
                let path = connector_path(name, "/prepare");
                rest.await_long(Method::POST, &path, None).await.map(drop)
            }
            Self::Grpc(grpc) => {
                let connector = name.to_owned();
                let answer = grpc.ask(PlacementClient::prepare, v1::PrepareRequest { connector });
                answer.await.map(drop)
            }
        }
    }

    /// Pins a task or connector instance to `worker`, or removes its pin.
    pub(crate) async fn pin(
        &self,
        name: &str,
        task: Option<u32>,
        worker: Option<&str>,
    ) -> Result<(), ApiError> {
        match self {
            Self::Rest(rest) => {
                let unit = task.map(|task| format!("/tasks/{task}")).unwrap_or_default();
                let path = connector_path(name, &format!("{unit}/worker"));
                let method = if worker.is_some() {
                    Method::PUT
                } else {
                    Method::DELETE
                };
                let body = worker.map(|worker| json!({ "worker": worker }));
                let answer = rest.send(method, &path, body.as_ref()).await;
                answer
                    .map(drop)
                    .map_err(|error| rest.map_unsupported(error, WHAT))
            }
            Self::Grpc(grpc) => {
                let connector = name.to_owned();
                let answer = match worker.map(str::to_owned) {
                    Some(worker) => {
                        let request = v1::MoveRequest {
                            connector,
                            task,
                            worker,
                        };
                        grpc.ask(PlacementClient::r#move, request).await.map(drop)
                    }
                    None => grpc
                        .ask(PlacementClient::unpin, v1::UnpinRequest { connector, task })
                        .await
                        .map(drop),
                };
                answer.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }

    /// Returns the moves that a rebalance would make. `balance` is `count`, `load`, or empty for the cluster's setting.
    pub(crate) async fn dry_run_rebalance(&self, balance: &str) -> Result<v1::RebalancePlan, ApiError> {
        match self {
            Self::Rest(rest) => {
                let answer = rest.get(&format!("/rebalance?balance={balance}")).await;
                answer.map_err(|error| rest.map_unsupported(error, WHAT))
            }
            Self::Grpc(grpc) => {
                let balance = balance.to_owned();
                let answer = grpc.ask(PlacementClient::dry_run, v1::DryRunRequest { balance });
                answer.await.map_err(|error| map_unsupported(error, WHAT))
            }
        }
    }
}
