//! The verifications of a source. Includes the `towpath.v1.Verifications` service, whose messages are also the JSON of
//! the REST routes.

use http::StatusCode;
use serde_json::{Map, Value, json};
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::verifications_server::Verifications;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Operator, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply::{self, RestError};

const NO_VERIFICATION: &str =
    "The connector does not exist, or the verification is not among its latest ones.";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("verification.read", Need::Connector(Viewer))
            .grpc("Verifications/List")
            .rest("GET /connectors/{name}/verifications", "listVerifications", list)
            .summary("List the latest verifications of a source, and its next scheduled time")
            .not_in_kafka_connect()
            .returns::<v1::ListVerificationsResponse>(
                200,
                "The verifications, without tables and differences.",
            )
            .error(404, NO_CONNECTOR),
        Operation::audited("verification.start", Need::Connector(Operator))
            .grpc("Verifications/Start")
            .rest(
                "POST /connectors/{name}/verifications",
                "startVerification",
                start,
            )
            .summary("Compare the tables of a CDC source with their topics and with a sink's target")
            .description(
                "Needs the operator role for the sink too, and the editor role for the source to repair.",
            )
            .not_in_kafka_connect()
            .body::<v1::StartVerificationRequest>()
            .returns::<v1::Verification>(202, "The verification has started.")
            .error(
                400,
                "The body is invalid, or a connector is of a kind that cannot be verified.",
            )
            .error(404, "The source or the sink does not exist.")
            .error(
                409,
                "A verification is in progress, or a connector is paused or stopped.",
            )
            .error(503, "No connected worker can verify both connectors."),
        Operation::new("verification.read", Need::Connector(Viewer))
            .grpc("Verifications/Get")
            .rest(
                "GET /connectors/{name}/verifications/{number}",
                "getVerification",
                get,
            )
            .summary("Get a verification")
            .description("Only an operator of both connectors gets the tables and differences.")
            .not_in_kafka_connect()
            .returns::<v1::Verification>(200, "The verification.")
            .error(404, NO_VERIFICATION),
        Operation::audited("verification.cancel", Need::Connector(Operator))
            .grpc("Verifications/Cancel")
            .rest(
                "POST /connectors/{name}/verifications/{number}/cancel",
                "cancelVerification",
                cancel,
            )
            .summary("Cancel a verification")
            .description("Needs the operator role for the sink too.")
            .not_in_kafka_connect()
            .returns::<v1::Verification>(200, "The verification has been cancelled, or had already ended.")
            .error(404, NO_VERIFICATION),
    ]
}

async fn list(call: Call) -> Answer {
    Ok(reply::ok(&call.app.verifications(&call.name).await?))
}

async fn start(call: Call) -> Answer {
    let request = parse_request(&call.name, &call.body)?;
    Ok(reply::json(
        StatusCode::ACCEPTED,
        &call.app.start_verification(request).await?,
    ))
}

async fn get(call: Call) -> Answer {
    let number = call.number.ok_or(RestError::NoSuchPath)?;
    Ok(reply::ok(&call.app.verification(&call.name, number).await?))
}

async fn cancel(call: Call) -> Answer {
    let number = call.number.ok_or(RestError::NoSuchPath)?;
    Ok(reply::ok(
        &call.app.cancel_verification(&call.name, number).await?,
    ))
}

/// Rejects unknown fields, because a misspelled `sink` would otherwise yield `EQUAL` without comparing the target.
fn parse_request(name: &str, body: &[u8]) -> Result<v1::StartVerificationRequest, ApiError> {
    let body = if body.is_empty() { b"{}".as_slice() } else { body };
    let malformed =
        |error: serde_json::Error| bad_query(format!("The body is not a verification request: {error}"));
    let fields: Map<String, Value> = serde_json::from_slice(body).map_err(malformed)?;
    let mut request: v1::StartVerificationRequest = serde_json::from_slice(body).map_err(malformed)?;
    let known = json!(&request);
    if let Some(unknown) = fields.keys().find(|field| known.get(field.as_str()).is_none()) {
        return Err(bad_query(format!(
            "The body has the unknown field `{unknown}`: it takes `tables`, `sink`, `repair`, `delete_extra`, \
             `max_deletes`, `rate_limit` and `lag_timeout_ms`"
        )));
    }
    if !request.connector.is_empty() && request.connector != name {
        return Err(bad_query(
            "The body names another `connector` than the path: omit the field".to_owned(),
        ));
    }
    request.connector = name.to_owned();
    Ok(request)
}

#[tonic::async_trait]
impl Verifications for GrpcApi {
    async fn start(&self, request: Request<v1::StartVerificationRequest>) -> GrpcResult<v1::Verification> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.start_verification(request.into_inner()).await?))
    }

    async fn get(&self, request: Request<v1::GetVerificationRequest>) -> GrpcResult<v1::Verification> {
        let app = self.app_for(&request)?;
        let v1::GetVerificationRequest { connector, number } = request.into_inner();
        Ok(Response::new(app.verification(&connector, number).await?))
    }

    async fn list(
        &self,
        request: Request<v1::ListVerificationsRequest>,
    ) -> GrpcResult<v1::ListVerificationsResponse> {
        let app = self.app_for(&request)?;
        Ok(Response::new(
            app.verifications(&request.get_ref().connector).await?,
        ))
    }

    async fn cancel(&self, request: Request<v1::CancelVerificationRequest>) -> GrpcResult<v1::Verification> {
        let app = self.app_for(&request)?;
        let v1::CancelVerificationRequest { connector, number } = request.into_inner();
        Ok(Response::new(app.cancel_verification(&connector, number).await?))
    }
}
