//! Endpoints for records, dead letters and offsets by timestamp, which Kafka Connect does not have. Their JSON mirrors
//! the protobuf messages.

use axum::response::Response;
use towpath_wire::v1;

use super::logs::{bad_query, number};
use super::operations::{Call, offsets_reply};
use super::reply::{self, RestError};
use super::routes::RecordsOperation;

pub(super) async fn run(operation: RecordsOperation, call: Call<'_>) -> Result<Response, RestError> {
    let (app, query, connector) = (call.app, &call.query, call.parameters.name);
    let text = |name| query.text(name).unwrap_or_default().to_owned();
    Ok(match operation {
        RecordsOperation::Tap => {
            let request = v1::TapRequest {
                connector,
                topic: text("topic"),
                limit: number(query, "limit")?,
                after: text("after"),
            };
            reply::ok(&app.tap(request).await?)
        }
        RecordsOperation::ListDeadLetters => {
            let request = v1::ListDeadLettersRequest {
                connector,
                limit: number(query, "limit")?,
                before: number(query, "before")?,
            };
            reply::ok(&app.dead_letters(request).await?)
        }
        RecordsOperation::GetDeadLetter => {
            let letter = text("id");
            reply::ok(
                &app.dead_letter(v1::GetDeadLetterRequest { connector, letter })
                    .await?,
            )
        }
        RecordsOperation::Replay => {
            // Do not use serde's message, which may quote the record.
            let request = serde_json::from_slice(&call.body).map_err(|error| {
                bad_query(format!(
                    "The body is wrong at line {}, column {}: it takes only `letters`, a list of strings, and optionally \
                     `key` and `value`, each with `format` and `text`",
                    error.line(), error.column()
                ))
            })?;
            reply::ok(&app.replay(v1::ReplayRequest { connector, ..request }).await?)
        }
        RecordsOperation::FindOffsets => {
            let missing =
                || bad_query("The parameter `time_ms` is missing: give milliseconds since 1970".to_owned());
            let time_ms = number(query, "time_ms")?.ok_or_else(missing)?;
            let found = app
                .find_offsets(v1::FindOffsetsRequest { connector, time_ms })
                .await?;
            offsets_reply(found.offsets.into_iter().map(Into::into).collect())?
        }
    })
}
