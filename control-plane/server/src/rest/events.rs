//! The query parameters and JSON of `GET /events` and `GET /connectors/{name}/events`, which Kafka Connect does not
//! have.

use std::time::Duration;

use axum::response::Response;
use serde::Serialize;
use towpath_wire::v1;

use super::logs::number;
use super::query::Query;
use super::reply;
use crate::app::{App, EventQuery};
use crate::clock::iso;
use crate::error::ApiError;

#[derive(Debug, Serialize)]
struct EventList<'a> {
    events: Vec<Event<'a>>,
    /// The cursor to pass as `after` in the next request, to get newer events.
    after: u64,
}

#[derive(Debug, Serialize)]
struct Event<'a> {
    number: u64,
    time: Option<String>,
    kind: &'a str,
    /// `null` for a worker event.
    connector: Option<&'a str>,
    tasks: &'a [u32],
    worker: Option<&'a str>,
    from_worker: Option<&'a str>,
    reason: Option<&'a str>,
    by: Option<Caller<'a>>,
    changes: Vec<KeyChange<'a>>,
    more_changes: u32,
    times: u32,
    first_time: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Caller<'a> {
    user: Option<&'a str>,
    client: Option<&'a str>,
    address: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct KeyChange<'a> {
    key: &'a str,
    before: Option<&'a str>,
    after: Option<&'a str>,
}

/// Lists a connector's events, or those of all connectors and workers if `connector` is empty.
pub(super) async fn list(app: &App, connector: &str, query: &Query) -> Result<Response, ApiError> {
    let millis = |name| Ok::<_, ApiError>(number(query, name)?.map(Duration::from_millis));
    let wanted = EventQuery {
        connector: connector.to_owned(),
        task: number(query, "task")?,
        max_age: millis("max_age_ms")?,
        after: number(query, "after")?.unwrap_or_default(),
        wait: millis("wait_ms")?.unwrap_or_default(),
    };
    let tail = number(query, "tail")?.unwrap_or(usize::MAX);
    let listed = app.events(&wanted).await?;
    let older = listed.events.len().saturating_sub(tail);
    Ok(reply::ok(&EventList {
        events: listed.events.iter().skip(older).map(Into::into).collect(),
        after: listed.last,
    }))
}

impl<'a> From<&'a v1::Event> for Event<'a> {
    fn from(event: &'a v1::Event) -> Self {
        Self {
            number: event.number,
            time: iso(event.time_ms),
            kind: &event.kind,
            connector: event.connector.as_deref(),
            tasks: &event.tasks,
            worker: event.worker.as_deref(),
            from_worker: event.from_worker.as_deref(),
            reason: event.reason.as_deref(),
            by: event.by.as_ref().map(Into::into),
            changes: event.changes.iter().map(Into::into).collect(),
            more_changes: event.more_changes,
            times: event.times,
            first_time: event.first_time_ms.and_then(iso),
        }
    }
}

impl<'a> From<&'a v1::KeyChange> for KeyChange<'a> {
    fn from(change: &'a v1::KeyChange) -> Self {
        Self {
            key: &change.key,
            before: change.before.as_deref(),
            after: change.after.as_deref(),
        }
    }
}

impl<'a> From<&'a v1::Caller> for Caller<'a> {
    fn from(by: &'a v1::Caller) -> Self {
        Self {
            user: by.user.as_deref(),
            client: by.client.as_deref(),
            address: by.address.as_deref(),
        }
    }
}
