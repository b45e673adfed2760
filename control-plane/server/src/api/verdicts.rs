//! The health verdicts of connectors. Includes the `towpath.v1.Verdicts` service.

use std::collections::HashMap;

use tonic::{Request, Response};
use towpath_rest::health::{AcknowledgeLoss, ConnectorHealth, ConnectorReadiness, LossAcknowledged};
use towpath_wire::v1;
use towpath_wire::v1::verdicts_server::Verdicts;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::app::App;
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Operator, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.status", Need::Connector(Viewer))
            .grpc("Verdicts/Get")
            .rest("GET /connectors/{name}/health", "getConnectorHealth", get)
            .summary("Get the health verdict of a connector, with reasons and fixes")
            .description("Neither a worker nor an external system is contacted.")
            .not_in_kafka_connect()
            .returns::<ConnectorHealth>(
                200,
                "The verdict. The status is 200 even for a failing connector.",
            )
            .error(404, NO_CONNECTOR),
        Operation::new("connector.status", Need::Connector(Viewer))
            .grpc("Verdicts/GetReadiness")
            .rest(
                "GET /connectors/{name}/readiness",
                "getConnectorReadiness",
                readiness,
            )
            .summary("Get whether a connector's tasks have begun to move data")
            .description("A task that has not confirmed its first records yet commits early, once per start.")
            .not_in_kafka_connect()
            .returns::<ConnectorReadiness>(200, "The readiness. The status is 200 even if tasks are pending.")
            .error(404, NO_CONNECTOR),
        Operation::new("connector.list", Need::Anywhere(Viewer)).grpc("Verdicts/List"),
        Operation::audited("connector.acknowledge", Need::Connector(Operator))
            .grpc("Verdicts/Acknowledge")
            .rest(
                "POST /connectors/{name}/health/acknowledge",
                "acknowledgeLoss",
                acknowledge,
            )
            .summary("Accept a connector's known loss without repairing it")
            .not_in_kafka_connect()
            .body::<AcknowledgeLoss>()
            .returns::<LossAcknowledged>(200, "The loss no longer affects the verdict or runs.")
            .error(
                400,
                "The body is invalid, or names an input without a known loss.",
            )
            .error(404, NO_CONNECTOR),
    ]
}

async fn get(call: Call) -> Answer {
    Ok(reply::ok(&ConnectorHealth::from(
        call.app.verdict(&call.name).await?,
    )))
}

async fn readiness(call: Call) -> Answer {
    let readiness = call.app.readiness(&call.name).await?;
    Ok(reply::ok(&ConnectorReadiness::from(readiness)))
}

async fn acknowledge(call: Call) -> Answer {
    let request = if call.body.is_empty() {
        AcknowledgeLoss::default()
    } else {
        serde_json::from_slice(&call.body)
            .map_err(|error| bad_query(format!("The body is not an acknowledgement: {error}")))?
    };
    let acknowledged = call.app.acknowledge_loss(&call.name, &request.inputs).await?;
    Ok(reply::ok(&LossAcknowledged { acknowledged }))
}

/// Returns the verdicts that the caller may view, for the routes that list connectors.
pub(super) async fn by_name(app: &App) -> Result<HashMap<String, ConnectorHealth>, ApiError> {
    let verdicts = app.verdicts().await?.into_iter();
    Ok(verdicts
        .map(|health| (health.name.clone(), health.into()))
        .collect())
}

#[tonic::async_trait]
impl Verdicts for GrpcApi {
    async fn get(&self, request: Request<v1::GetVerdictRequest>) -> GrpcResult<v1::ConnectorHealth> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.verdict(&request.get_ref().name).await?))
    }

    async fn get_readiness(
        &self,
        request: Request<v1::GetReadinessRequest>,
    ) -> GrpcResult<v1::ConnectorReadiness> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.readiness(&request.get_ref().name).await?))
    }

    async fn acknowledge(
        &self,
        request: Request<v1::AcknowledgeLossRequest>,
    ) -> GrpcResult<v1::AcknowledgeLossResponse> {
        let app = self.app_for(&request)?;
        let v1::AcknowledgeLossRequest { name, inputs } = request.into_inner();
        let acknowledged = app.acknowledge_loss(&name, &inputs).await?;
        Ok(Response::new(v1::AcknowledgeLossResponse { acknowledged }))
    }

    async fn list(&self, request: Request<v1::ListVerdictsRequest>) -> GrpcResult<v1::ListVerdictsResponse> {
        let connectors = self.app_for(&request)?.verdicts().await?;
        Ok(Response::new(v1::ListVerdictsResponse { connectors }))
    }
}
