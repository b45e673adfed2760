//! Versions, health, and the description of the API. Includes the `towpath.v1.Cluster` service.

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::cluster_server::Cluster;

use super::openapi;
use super::operation::{Answer, Call, Executor, Operation};
use crate::app::{CONTRACT_VERSION, Health};
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Role::Viewer;
use crate::guard::{Need, Probe};
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("health", Need::Probe(Probe::Health))
            .runs_on(Executor::LeaderIfReplicating)
            .rest("GET /health", "getHealth", health)
            .summary("Check the health of this node")
            .returns::<WorkerStatus<'_>>(200, "The node is ready.")
            .returns::<WorkerStatus<'_>>(503, "The node is still starting.")
            .returns::<WorkerStatus<'_>>(500, "The node was ready, but cannot handle requests now."),
        Operation::new("health", Need::Probe(Probe::Health))
            .runs_on(Executor::Receiver)
            .rest("GET /ready", "getReadiness", readiness)
            .summary("Check that this node replicates the log, whatever the state of Kafka")
            .returns::<Readiness>(200, "The node is the leader, or keeps up with the leader's log."),
        Operation::new("info", Need::Anywhere(Viewer))
            .grpc("Cluster/GetInfo")
            .rest("GET /", "getServerInfo", server_info)
            .summary("Get the versions and the Kafka cluster ID")
            .returns::<ServerInfo<'_>>(200, "The versions, the commit and the workers' Kafka cluster."),
        Operation::new("info", Need::Anywhere(Viewer))
            .rest("GET /openapi.json", "getApiDescription", api_description)
            .summary("Get the OpenAPI document of this API")
            .not_in_kafka_connect()
            .returns::<Map<String, Value>>(200, "An OpenAPI 3.1 document."),
    ]
}

#[derive(Debug, Serialize, JsonSchema)]
struct ServerInfo<'a> {
    /// The version of Kafka Connect whose API is implemented.
    version: &'a str,
    /// The first 16 digits of Towpath's Git commit, or zeros if the build does not know it.
    commit: &'a str,
    /// Empty until a worker has reported it.
    #[schemars(with = "Option<String>")]
    kafka_cluster_id: &'a str,
    /// Towpath's release number. Not in Kafka Connect.
    towpath_version: &'a str,
}

#[derive(Debug, Serialize, JsonSchema)]
struct WorkerStatus<'a> {
    #[schemars(extend("enum" = ["healthy", "starting", "unhealthy"]))]
    status: &'a str,
    message: &'a str,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Readiness {
    #[schemars(extend("enum" = ["ready"]))]
    status: &'static str,
}

async fn readiness(call: Call) -> Answer {
    call.app.check_replication().await?;
    Ok(reply::ok(&Readiness { status: "ready" }))
}

async fn server_info(call: Call) -> Answer {
    let info = call.app.info();
    Ok(reply::ok(&ServerInfo {
        version: &info.version,
        commit: &info.commit,
        kafka_cluster_id: &info.kafka_cluster_id,
        towpath_version: &info.towpath_version,
    }))
}

async fn health(call: Call) -> Answer {
    let (code, status, message, reason) = match call.app.health().await {
        Health::Healthy => (
            StatusCode::OK,
            "healthy",
            "Worker has completed startup and is ready to handle requests.",
            None,
        ),
        Health::Starting(reason) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "starting",
            "Worker is still starting up.",
            reason,
        ),
        Health::Unhealthy(reason) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            "unhealthy",
            "Worker was unable to handle this request and may be unable to handle other requests.",
            reason,
        ),
    };

    let message = match reason {
        Some(reason) => format!("{message} {reason}"),
        None => message.to_owned(),
    };
    Ok(reply::json(
        code,
        &WorkerStatus {
            status,
            message: &message,
        },
    ))
}

async fn api_description(call: Call) -> Answer {
    Ok(reply::ok(&openapi::document(call.operations, CONTRACT_VERSION)))
}

#[tonic::async_trait]
impl Cluster for GrpcApi {
    async fn get_info(&self, request: Request<v1::GetInfoRequest>) -> GrpcResult<v1::GetInfoResponse> {
        Ok(Response::new(self.app_for(&request)?.info()))
    }
}
