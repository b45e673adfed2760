//! The query parameters and JSON of `GET /connectors/{name}/logs`, which Kafka Connect does not have.

use std::str::FromStr;
use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use indexmap::IndexMap;
use serde::Serialize;
use tokio::time::Instant;
use towpath_wire::v1;

use super::query::Query;
use super::reply;
use crate::app::{App, LogQuery};
use crate::clock::iso;
use crate::error::ApiError;

/// The maximum wait for new lines. It is short, because a stopping node waits for in-flight requests.
const MAX_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize)]
struct LogLines<'a> {
    lines: Vec<LogLine<'a>>,
    /// The cursors to pass as `after` in the next request, to get newer lines.
    after: Vec<String>,
    missing: Vec<MissingLines<'a>>,
}

#[derive(Debug, Serialize)]
struct LogLine<'a> {
    time: Option<String>,
    level: &'a str,
    worker: &'a str,
    /// `null` for the connector instance.
    task: Option<u32>,
    target: &'a str,
    message: &'a str,
    fields: IndexMap<&'a str, &'a str>,
}

#[derive(Debug, Serialize)]
struct MissingLines<'a> {
    worker: &'a str,
    reason: &'a str,
}

/// Returns the log lines. If there are none and `wait_ms` is set, waits for new ones.
pub(super) async fn read(app: &App, connector: &str, query: &Query) -> Result<Response, ApiError> {
    let wait: Option<u64> = number(query, "wait_ms")?;
    let max_age: Option<u64> = number(query, "max_age_ms")?;
    let mut reader = app
        .log_reader(LogQuery {
            connector: connector.to_owned(),
            task: number(query, "task")?,
            tail: number(query, "tail")?,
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

pub(super) fn number<N: FromStr>(query: &Query, name: &str) -> Result<Option<N>, ApiError> {
    let wrong = |text: &str| {
        bad_query(format!(
            "The parameter `{name}` has to be a number, but it is `{text}`"
        ))
    };
    let text = query.text(name);
    text.map(|text| text.parse().map_err(|_| wrong(text))).transpose()
}

pub(super) fn bad_query(message: String) -> ApiError {
    ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message,
    }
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
