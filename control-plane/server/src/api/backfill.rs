//! Requests or cancels a backfill of a CDC connector's tables.

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use towpath_rest::backfill::BackfillRequest;

use super::operation::{Answer, Call, NO_CONNECTOR, NO_WORKER, Operation};
use crate::error::ApiError;
use crate::guard::Need;
use crate::guard::Role::Editor;
use crate::rest::query::bad_query;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::audited("connector.backfill", Need::Connector(Editor))
            .grpc("Connectors/Backfill")
            .rest("POST /connectors/{name}/backfill", "backfillConnector", backfill)
            .summary("Request or cancel a backfill of a native CDC connector's tables")
            .description(
                "The leader briefly stops the connector to add the request to its offset. It restores the connector's \
                 state even if the client disconnects. If the leader fails meanwhile, the next one continues. A run \
                 in progress is cancelled, and a new one starts.",
            )
            .not_in_kafka_connect()
            .body::<BackfillRequest>()
            .returns::<BackfillAccepted>(202, "The request is stored. The task carries it out when it runs.")
            .error(400, "The body or condition is invalid, or the connector cannot backfill these tables.")
            .error(404, NO_CONNECTOR)
            .error(409, "Another request for the connector is in progress.")
            .error(503, NO_WORKER),
    ]
}

#[derive(Serialize, JsonSchema)]
struct BackfillAccepted {
    /// `RUNNING`, `PAUSED` or `STOPPED`, as before the request unless a user changed it meanwhile.
    target_state: String,
}

async fn backfill(call: Call) -> Answer {
    let target = call.app.backfill(&call.name, parse(&call.body)?).await?;
    let accepted = BackfillAccepted {
        target_state: target.to_string(),
    };
    Ok(reply::json(StatusCode::ACCEPTED, &accepted))
}

fn parse(body: &[u8]) -> Result<BackfillRequest, ApiError> {
    // Do not use serde's message, which may quote the condition.
    serde_json::from_slice(body).map_err(|error| {
        bad_query(format!(
            "The body is invalid at line {}, column {}: it takes only `tables` (a list of strings), `condition` (a \
             string) and `cancel` (a boolean)",
            error.line(),
            error.column()
        ))
    })
}
