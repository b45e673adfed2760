//! Pins, manual moves and the dry run of a rebalance. Includes the `towpath.v1.Placement` service.

use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::placement_server::Placement;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Operator, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply::{self, RestError};

/// The worker to which a connector instance or task is pinned.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Destination {
    worker: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct ConnectorPlacement {
    pins: Vec<v1::PinnedUnit>,
    /// The workers to which a unit can be moved now. `null` if the caller may not read the cluster.
    destinations: Option<Vec<String>>,
    /// `null` unless the connector is an autoscaled sink.
    autoscaling: Option<AutoscalingRange>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct AutoscalingRange {
    min_tasks: u32,
    max_tasks: u32,
    /// The lag of all tasks together, in records, above which tasks are added.
    max_lag: u64,
}

pub(super) fn operations() -> Vec<Operation> {
    let moving = || Operation::audited("connector.move", Need::Connector(Operator));
    let unpinning = || Operation::audited("connector.unpin", Need::Connector(Operator));
    let describe_move = |operation: Operation| {
        operation
            .not_in_kafka_connect()
            .body::<Destination>()
            .returns_nothing(
                202,
                "The pin is stored. The status shows when the move is complete.",
            )
            .error(400, "The body is invalid, or the worker cannot take the unit.")
            .error(404, "The connector, the task or the worker does not exist.")
    };
    let describe_unpin = |operation: Operation| {
        operation
            .not_in_kafka_connect()
            .returns_nothing(204, "The unit has no pin.")
            .error(404, "The connector or the task does not exist.")
    };
    vec![
        describe_move(
            moving()
                .grpc("Placement/Move")
                .rest("PUT /connectors/{name}/worker", "moveConnector", |call| {
                    pin(call, Ok(None))
                })
                .summary("Move a connector instance to a worker, and pin it there"),
        ),
        describe_move(
            moving()
                .rest("PUT /connectors/{name}/tasks/{task}/worker", "moveTask", |call| {
                    let task = task(&call);
                    pin(call, task)
                })
                .summary("Move a task to a worker, and pin it there"),
        ),
        describe_unpin(
            unpinning()
                .grpc("Placement/Unpin")
                .rest("DELETE /connectors/{name}/worker", "unpinConnector", |call| {
                    unpin(call, Ok(None))
                })
                .summary("Remove the pin of a connector instance"),
        ),
        describe_unpin(
            unpinning()
                .rest(
                    "DELETE /connectors/{name}/tasks/{task}/worker",
                    "unpinTask",
                    |call| {
                        let task = task(&call);
                        unpin(call, task)
                    },
                )
                .summary("Remove the pin of a task"),
        ),
        prepare_operation(),
        dry_run_operation(),
        read_operation(),
    ]
}

fn prepare_operation() -> Operation {
    Operation::audited("connector.prepare", Need::Connector(Operator))
        .grpc("Placement/Prepare")
        .rest("POST /connectors/{name}/prepare", "prepareConnector", prepare)
        .summary("Start a connector's JVM or other plugin processes on the workers that may run it")
        .not_in_kafka_connect()
        .returns_nothing(
            204,
            "Each worker has started the processes, has failed to, or has had 60 seconds.",
        )
        .error(404, NO_CONNECTOR)
}

fn read_operation() -> Operation {
    Operation::new("connector.status", Need::Connector(Viewer))
        .rest("GET /connectors/{name}/placement", "getConnectorPlacement", read)
        .summary("Get a connector's pins and its autoscaling range")
        .not_in_kafka_connect()
        .returns::<ConnectorPlacement>(200, "The pins and the range.")
        .error(404, NO_CONNECTOR)
}

fn dry_run_operation() -> Operation {
    Operation::new("cluster.read", Need::Cluster(Viewer))
        .grpc("Placement/DryRun")
        .rest("GET /rebalance", "dryRunRebalance", dry_run)
        .summary("Show the moves that a rebalance would make now")
        .not_in_kafka_connect()
        .query::<String>(
            "balance",
            "`count` or `load`. Defaults to the control plane's setting.",
        )
        .returns::<v1::RebalancePlan>(200, "The workers' loads, the moves and the pins.")
        .error(400, "`balance` is invalid.")
}

fn task(call: &Call) -> Result<Option<u32>, RestError> {
    let task = call.task.ok_or(RestError::NoSuchPath)?;
    let unknown = |_| ApiError::UnknownTask(format!("{}-{task}", call.name));
    Ok(Some(u32::try_from(task).map_err(unknown)?))
}

async fn pin(call: Call, task: Result<Option<u32>, RestError>) -> Answer {
    let task = task?;
    let Destination { worker } = serde_json::from_slice(&call.body)
        .map_err(|_| bad_query(r#"The body must name the worker, as in {"worker": "w1:8083"}"#.to_owned()))?;
    call.app.pin(&call.name, task, Some(&worker)).await?;
    Ok(reply::empty(StatusCode::ACCEPTED))
}

async fn unpin(call: Call, task: Result<Option<u32>, RestError>) -> Answer {
    call.app.pin(&call.name, task?, None).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn prepare(call: Call) -> Answer {
    call.app.prepare_workers(&call.name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn read(call: Call) -> Answer {
    let view = call.app.placement(&call.name).await?;
    Ok(reply::ok(&ConnectorPlacement {
        pins: view.pins,
        destinations: view.destinations,
        autoscaling: view.autoscaling.map(|settings| AutoscalingRange {
            min_tasks: settings.min_tasks,
            max_tasks: settings.max_tasks,
            max_lag: settings.max_lag,
        }),
    }))
}

async fn dry_run(call: Call) -> Answer {
    let balance = call.query.text("balance").unwrap_or_default();
    Ok(reply::ok(&call.app.dry_run(balance).await?))
}

#[tonic::async_trait]
impl Placement for GrpcApi {
    async fn r#move(&self, request: Request<v1::MoveRequest>) -> GrpcResult<v1::MoveResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        app.pin(&request.connector, request.task, Some(&request.worker))
            .await?;
        Ok(Response::new(v1::MoveResponse {}))
    }

    async fn unpin(&self, request: Request<v1::UnpinRequest>) -> GrpcResult<v1::UnpinResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        app.pin(&request.connector, request.task, None).await?;
        Ok(Response::new(v1::UnpinResponse {}))
    }

    async fn prepare(&self, request: Request<v1::PrepareRequest>) -> GrpcResult<v1::PrepareResponse> {
        let app = self.app_for(&request)?;
        app.prepare_workers(&request.into_inner().connector).await?;
        Ok(Response::new(v1::PrepareResponse {}))
    }

    async fn dry_run(&self, request: Request<v1::DryRunRequest>) -> GrpcResult<v1::RebalancePlan> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.dry_run(&request.into_inner().balance).await?))
    }
}
