//! The status and the resync of ordered copies. Includes the `towpath.v1.Copies` service.

use http::StatusCode;
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::copies_server::Copies;

use super::operation::{Answer, Call, NO_CONNECTOR, NO_WORKER, Operation};
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Editor, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.status", Need::Connector(Viewer))
            .grpc("Copies/Get")
            .rest("GET /connectors/{name}/copy", "getCopyStatus", get)
            .summary("Get the tables and the lag of an ordered copy's sink")
            .not_in_kafka_connect()
            .returns::<v1::CopyStatus>(200, "What the sink last reported.")
            .error(400, "The connector is not the sink of an ordered copy.")
            .error(404, NO_CONNECTOR),
        Operation::audited("connector.resync", Need::Connector(Editor))
            .grpc("Copies/Resync")
            .rest("POST /connectors/{name}/resync", "resyncCopy", resync)
            .summary("Make an ordered copy's source load tables again")
            .description("Like a backfill, this briefly stops the source. Loads in progress start again.")
            .not_in_kafka_connect()
            .body::<v1::ResyncRequest>()
            .returns::<v1::ResyncResponse>(202, "The request is stored.")
            .error(
                400,
                "The body is invalid, or the connector is not an ordered source of these tables.",
            )
            .error(404, NO_CONNECTOR)
            .error(409, "Another request for the connector is in progress.")
            .error(503, NO_WORKER),
    ]
}

async fn get(call: Call) -> Answer {
    Ok(reply::ok(&call.app.copy_status(&call.name).await?))
}

async fn resync(call: Call) -> Answer {
    let request = if call.body.is_empty() {
        v1::ResyncRequest::default()
    } else {
        serde_json::from_slice(&call.body)
            .map_err(|error| bad_query(format!("The body is not a resync request: {error}")))?
    };
    Ok(reply::json(
        StatusCode::ACCEPTED,
        &call.app.resync(&call.name, request.tables).await?,
    ))
}

#[tonic::async_trait]
impl Copies for GrpcApi {
    async fn get(&self, request: Request<v1::GetCopyRequest>) -> GrpcResult<v1::CopyStatus> {
        let app = self.app_for(&request)?;
        Ok(Response::new(
            app.copy_status(&request.get_ref().connector).await?,
        ))
    }

    async fn resync(&self, request: Request<v1::ResyncRequest>) -> GrpcResult<v1::ResyncResponse> {
        let app = self.app_for(&request)?;
        let v1::ResyncRequest { connector, tables } = request.into_inner();
        Ok(Response::new(app.resync(&connector, tables).await?))
    }
}
