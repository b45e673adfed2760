//! The workers' log lines for a connector.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;
use towpath_wire::v1;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::app::LogQuery;
use crate::clock::iso;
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
            .returns::<LogLines<'_>>(200, "Ordered by time.")
            .error(404, NO_CONNECTOR),
    ]
}

/// The maximum wait for new lines. It is short, because a stopping node waits for in-flight requests.
const MAX_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize, JsonSchema)]
struct LogLines<'a> {
    lines: Vec<LogLine<'a>>,
    /// The cursors to pass as `after` in the next request, to get newer lines.
    after: Vec<String>,
    /// Workers whose lines are partly or entirely missing.
    missing: Vec<MissingLines<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct LogLine<'a> {
    #[schemars(extend("format" = "date-time"))]
    time: Option<String>,
    #[schemars(extend("enum" = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"]))]
    level: &'a str,
    worker: &'a str,
    /// `null` for the connector instance.
    task: Option<u32>,
    /// The module that logged the line.
    target: &'a str,
    message: &'a str,
    #[schemars(with = "BTreeMap<String, String>")]
    fields: IndexMap<&'a str, &'a str>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct MissingLines<'a> {
    worker: &'a str,
    reason: &'a str,
}

/// Returns the log lines. If there are none and `wait_ms` is set, waits for new ones.
async fn read(call: Call) -> Answer {
    let (app, query) = (&call.app, &call.query);
    let wait: Option<u64> = query.number("wait_ms")?;
    let max_age: Option<u64> = query.number("max_age_ms")?;
    let mut reader = app
        .log_reader(LogQuery {
            connector: call.name.clone(),
            task: query.number("task")?,
            tail: query.number("tail")?,
            max_age: max_age.map(Duration::from_millis),
            read: query.all("after").map(position).collect::<Result<_, _>>()?,
        })
        .await?;
    let mut answer = reader.read_all().await;
    if let Some(wait) = wait
        && answer.lines.is_empty()
    {
        let end = Instant::now() + Duration::from_millis(wait).min(MAX_WAIT);
        answer = app.follow_log(reader)?.next(end).await?;
    }
    Ok(reply::ok(&LogLines::from(&answer)))
}

/// Parses a cursor written by [`LogLines`]: `LOG.SEQUENCE.WORKER`. The worker name comes last, because it may contain
/// any character.
fn position(text: &str) -> Result<v1::LogPosition, ApiError> {
    let parsed = || {
        let (log, rest) = text.split_once('.')?;
        let (sequence, worker) = rest.split_once('.')?;
        Some(v1::LogPosition {
            worker: worker.to_owned(),
            log: log.to_owned(),
            sequence: sequence.parse().ok()?,
        })
    };
    let advice = "The parameter `after` must be a value from the `after` field of the previous response";
    parsed().ok_or_else(|| bad_query(format!("{advice}, but it is `{text}`")))
}

impl<'a> From<&'a v1::LogLines> for LogLines<'a> {
    fn from(message: &'a v1::LogLines) -> Self {
        let after = |at: &v1::LogPosition| format!("{}.{}.{}", at.log, at.sequence, at.worker);
        let missing = |missing: &'a v1::MissingLines| MissingLines {
            worker: &missing.worker,
            reason: &missing.reason,
        };
        Self {
            lines: message.lines.iter().map(Into::into).collect(),
            after: message.read.iter().map(after).collect(),
            missing: message.missing.iter().map(missing).collect(),
        }
    }
}

impl<'a> From<&'a v1::LogLine> for LogLine<'a> {
    fn from(line: &'a v1::LogLine) -> Self {
        let field = |field: &'a v1::LogField| (field.name.as_str(), field.value.as_str());
        Self {
            time: iso(line.time_ms),
            level: &line.level,
            worker: &line.worker,
            task: line.task,
            target: &line.target,
            message: &line.message,
            fields: line.fields.iter().map(field).collect(),
        }
    }
}
