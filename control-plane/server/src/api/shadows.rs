//! The shadows of Kafka Connect's connectors. Includes the `towpath.v1.Shadows` service, whose messages are also the
//! JSON of the REST routes.

use http::StatusCode;
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::shadows_server::Shadows;

use super::operation::{Answer, Call, NO_WORKER, Operation};
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Editor, Operator, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply;

const ID: &str = "The `id` in the response that started the shadow.";
const NO_SHADOW: &str = "The shadow does not exist, or nobody has asked for it during a minute.";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::audited("shadow.start", Need::Connector(Editor))
            .grpc("Shadows/Start")
            .rest("POST /connectors/{name}/shadow", "startShadow", start)
            .summary("Run a connector of a live Kafka Connect beside it, and compare their results")
            .description("The connector need not exist in Towpath, and is not stored.")
            .not_in_kafka_connect()
            .body::<v1::StartShadowRequest>()
            .returns::<v1::Shadow>(202, "The shadow has started.")
            .error(
                400,
                "The body or the configuration is invalid, or a second instance could disturb the first.",
            )
            .error(409, "No worker can take the shadow.")
            .error(503, NO_WORKER),
        Operation::new("shadow.read", Need::Connector(Viewer))
            .grpc("Shadows/Get")
            .rest("GET /connectors/{name}/shadow", "getShadow", |call| {
                follow(call, false)
            })
            .summary("Get a shadow, and keep it running")
            .description("Only an operator gets the notes, and the examples of a shadow that has ended.")
            .not_in_kafka_connect()
            .required_query::<String>("id", ID)
            .returns::<v1::Shadow>(200, "The shadow.")
            .error(404, NO_SHADOW),
        Operation::audited("shadow.cancel", Need::Connector(Operator))
            .grpc("Shadows/Cancel")
            .rest("DELETE /connectors/{name}/shadow", "cancelShadow", |call| {
                follow(call, true)
            })
            .summary("Cancel a shadow")
            .not_in_kafka_connect()
            .required_query::<String>("id", ID)
            .returns::<v1::Shadow>(200, "The shadow is stopping, or has ended.")
            .error(404, NO_SHADOW),
    ]
}

async fn start(call: Call) -> Answer {
    // Do not use serde's message, which may quote a password.
    let mut request: v1::StartShadowRequest = serde_json::from_slice(&call.body).map_err(|error| {
        bad_query(format!(
            "The body is wrong at line {}, column {}: it takes `config` and `scratch`, objects of strings; the lists \
             `topics`, `offsets` and `ignore`; the numbers `duration_ms`, `lag_timeout_ms` and `min_records`; and \
             `allow_unknown_plugins`",
            error.line(),
            error.column()
        ))
    })?;
    request.connector = call.name;
    Ok(reply::json(
        StatusCode::ACCEPTED,
        &call.app.start_shadow(request).await?,
    ))
}

async fn follow(call: Call, cancel: bool) -> Answer {
    let request = v1::ShadowRequest {
        connector: call.name,
        id: call.query.text("id").unwrap_or_default().to_owned(),
    };
    Ok(reply::ok(&call.app.shadow(request, cancel).await?))
}

#[tonic::async_trait]
impl Shadows for GrpcApi {
    async fn start(&self, request: Request<v1::StartShadowRequest>) -> GrpcResult<v1::Shadow> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.start_shadow(request.into_inner()).await?))
    }

    async fn get(&self, request: Request<v1::ShadowRequest>) -> GrpcResult<v1::Shadow> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.shadow(request.into_inner(), false).await?))
    }

    async fn cancel(&self, request: Request<v1::ShadowRequest>) -> GrpcResult<v1::Shadow> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.shadow(request.into_inner(), true).await?))
    }
}
