//! The workers' log lines for a connector.

use std::time::Duration;

use tokio::time::Instant;
use towpath_rest::logs::{LogLines, parse_cursor};
use towpath_wire::v1;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::error::ApiError;
use crate::guard::Need;
use crate::guard::Role::Operator;
use crate::rest::query::bad_query;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.logs", Need::Connector(Operator))
            .grpc("Monitoring/ReadLogs")
            .rest("GET /connectors/{name}/logs", "readConnectorLogs", read)
            .summary("Read the workers' recent log lines for a connector")
            .not_in_kafka_connect()
            .query::<u32>("task", "Only lines of this task.")
            .query::<u32>("tail", "At most this many of the newest lines.")
            .query::<u64>("max_age_ms", "Only lines that are at most this old.")
            .query::<Vec<String>>(
                "after",
                "The `after` cursors of the previous response, one parameter each.",
            )
            .query::<u64>(
                "wait_ms",
                "How long to wait for a line if there is none, at most 5000.",
            )
            .returns::<LogLines>(200, "Ordered by time.")
            .error(404, NO_CONNECTOR),
    ]
}

/// The maximum wait for new lines. It is short, because a stopping node waits for in-flight requests.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Returns the log lines. If there are none and `wait_ms` is set, waits for new ones.
async fn read(call: Call) -> Answer {
    let app = &call.app;
    let query = &call.query;
    let wait: Option<u64> = query.number("wait_ms")?;
    let request = v1::ReadLogsRequest {
        connector: call.name.clone(),
        max_age_ms: query.number("max_age_ms")?,
        task: query.number("task")?,
        tail: query.number("tail")?,
        follow: false,
        read: query.all("after").map(position).collect::<Result<_, _>>()?,
    };

    let mut reader = app.log_reader(request).await?;
    let mut answer = reader.read_all().await;
    if let Some(wait) = wait
        && answer.lines.is_empty()
    {
        let end = Instant::now() + Duration::from_millis(wait).min(MAX_WAIT);
        answer = app.follow_log(reader)?.next(end).await?;
    }
    Ok(reply::ok(&LogLines::from(answer)))
}

fn position(text: &str) -> Result<v1::LogPosition, ApiError> {
    let advice = "The parameter `after` must be a value from the `after` field of the previous response";
    parse_cursor(text).ok_or_else(|| bad_query(format!("{advice}, but it is `{text}`")))
}
