//! Records, dead letters and offsets by timestamp. Includes the `towpath.v1.Records` service, whose messages are also
//! the JSON of the REST routes.

use tonic::{Request, Response};
use towpath_types::ConnectorKind;
use towpath_wire::v1;
use towpath_wire::v1::records_server::Records;

use super::offsets::{ConnectorOffsets, offsets_reply};
use super::operation::{Answer, Call, Operation};
use super::typed_offsets;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Editor, Operator, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    let mut operations = vec![
        Operation::audited("records.read", Need::Connector(Operator))
            .grpc("Records/Tap")
            .rest("GET /connectors/{name}/records", "tapConnector", tap)
            .summary("Read the newest records in a connector's topics")
            .not_in_kafka_connect()
            .query::<String>(
                "topic",
                "The topic to read. Defaults to all of the connector's topics.",
            )
            .query::<u32>(
                "limit",
                "The maximum number of records, from 1 to 500. Defaults to 20.",
            )
            .query::<String>(
                "after",
                "The `after` cursor of the previous response, for newer records.",
            )
            .returns::<v1::TappedRecords>(200, "The records."),
        Operation::new("offsets.read", Need::Connector(Viewer))
            .grpc("Records/FindOffsets")
            .rest(
                "GET /connectors/{name}/offsets/at",
                "findConnectorOffsets",
                find_offsets,
            )
            .summary("Find the offsets of a sink's topics at a point in time")
            .not_in_kafka_connect()
            .required_query::<i64>("time_ms", "Milliseconds since the epoch.")
            .returns::<ConnectorOffsets>(
                200,
                "The first offset at or after the time, or else the end offset.",
            ),
    ];
    operations.extend(dead_letter_operations());
    operations
}

fn dead_letter_operations() -> Vec<Operation> {
    vec![
        // Listing dead letters needs the same role as reading records, because their error messages quote records.
        Operation::audited("records.read", Need::Connector(Operator))
            .grpc("Records/ListDeadLetters")
            .rest(
                "GET /connectors/{name}/dead-letters",
                "listDeadLetters",
                dead_letters,
            )
            .summary("List a connector's dead letters by cause")
            .not_in_kafka_connect()
            .query::<u32>(
                "limit",
                "How many of the newest offsets to read, from 1 to 1000. Defaults to 1000.",
            )
            .query::<i64>("before", "Only offsets below this one, in each partition.")
            .returns::<v1::DeadLetters>(200, "The causes."),
        Operation::audited("records.read", Need::Connector(Operator))
            .grpc("Records/GetDeadLetter")
            .rest(
                "GET /connectors/{name}/dead-letters/letter",
                "getDeadLetter",
                dead_letter,
            )
            .summary("Get a dead letter")
            .not_in_kafka_connect()
            .required_query::<String>(
                "id",
                "The position in the dead letter topic, as `PARTITION:OFFSET`.",
            )
            .returns::<v1::DeadLetter>(200, "The dead letter."),
        Operation::audited("records.replay", Need::Connector(Editor))
            .grpc("Records/Replay")
            .rest(
                "POST /connectors/{name}/dead-letters/replay",
                "replayDeadLetters",
                replay,
            )
            .summary("Write a sink's dead letters back to their original topics")
            .not_in_kafka_connect()
            .description(
                "Sent dead letters are marked as replayed, and later replays skip them. With `all` or `cause`, repeat \
                 the request with the response's `cursor` until that is empty.",
            )
            .body::<v1::ReplayRequest>()
            .returns::<v1::Replayed>(200, "Kafka has acknowledged the records in `sent`."),
    ]
}

async fn tap(call: Call) -> Answer {
    let text = |name| call.query.text(name).unwrap_or_default().to_owned();
    let request = v1::TapRequest {
        connector: call.name,
        topic: text("topic"),
        limit: call.query.number("limit")?,
        after: text("after"),
    };
    Ok(reply::ok(&call.app.tap(request).await?))
}

async fn dead_letters(call: Call) -> Answer {
    let request = v1::ListDeadLettersRequest {
        connector: call.name,
        limit: call.query.number("limit")?,
        before: call.query.number("before")?,
    };
    Ok(reply::ok(&call.app.dead_letters(request).await?))
}

async fn dead_letter(call: Call) -> Answer {
    let request = v1::GetDeadLetterRequest {
        connector: call.name,
        letter: call.query.text("id").unwrap_or_default().to_owned(),
    };
    Ok(reply::ok(&call.app.dead_letter(request).await?))
}

async fn replay(call: Call) -> Answer {
    // Do not use serde's message, which may quote the record.
    let mut request: v1::ReplayRequest = serde_json::from_slice(&call.body).map_err(|error| {
        bad_query(format!(
            "The body is wrong at line {}, column {}: it takes only `letters`, a list of strings; `key` and \
             `value`, each with `format` and `text`; the booleans `all` and `again`; the strings `cause` and \
             `cursor`; and the numbers `before` and `limit`",
            error.line(),
            error.column()
        ))
    })?;
    request.connector = call.name;
    Ok(reply::ok(&call.app.replay(request).await?))
}

async fn find_offsets(call: Call) -> Answer {
    let missing = || bad_query("The parameter `time_ms` is missing: give milliseconds since 1970".to_owned());
    let request = v1::FindOffsetsRequest {
        connector: call.name,
        time_ms: call.query.number("time_ms")?.ok_or_else(missing)?,
        typed: false,
    };
    let found = call.app.find_offsets(request).await?;
    offsets_reply(found.offsets)
}

#[tonic::async_trait]
impl Records for GrpcApi {
    async fn tap(&self, request: Request<v1::TapRequest>) -> GrpcResult<v1::TappedRecords> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.tap(request.into_inner()).await?))
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> GrpcResult<v1::DeadLetters> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.dead_letters(request.into_inner()).await?))
    }

    async fn get_dead_letter(
        &self,
        request: Request<v1::GetDeadLetterRequest>,
    ) -> GrpcResult<v1::DeadLetter> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.dead_letter(request.into_inner()).await?))
    }

    async fn replay(&self, request: Request<v1::ReplayRequest>) -> GrpcResult<v1::Replayed> {
        Ok(Response::new(
            self.app_for(&request)?.replay(request.into_inner()).await?,
        ))
    }

    async fn find_offsets(
        &self,
        request: Request<v1::FindOffsetsRequest>,
    ) -> GrpcResult<v1::GetOffsetsResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let is_typed = request.typed;
        let found = app.find_offsets(request).await?;
        Ok(Response::new(if is_typed {
            typed_offsets::response(ConnectorKind::Sink, &found.offsets)?
        } else {
            found
        }))
    }
}
