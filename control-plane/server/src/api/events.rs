//! The event log. Includes the `towpath.v1.Events` service.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::events_server::Events;

use super::operation::{Answer, Call, Operation};
use crate::app::EventQuery;
use crate::clock::iso;
use crate::error::ApiError;
use crate::grpc::{GrpcApi, answered};
use crate::guard::Need;
use crate::guard::Role::Viewer;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    let events = |route, id| {
        Operation::new("connector.events", Need::ConnectorOrList(Viewer))
            .rest(route, id, list)
            .not_in_kafka_connect()
            .query::<u32>("task", "Only events of this task.")
            .query::<u32>("tail", "At most this many of the newest events.")
            .query::<u64>("max_age_ms", "Only events that are at most this old.")
            .query::<u64>(
                "after",
                "The `after` cursor of the previous response, for newer events.",
            )
            .query::<u64>(
                "wait_ms",
                "How long to wait for an event if there is none, at most 30000.",
            )
            .returns::<EventList<'_>>(200, "Oldest first.")
    };
    vec![
        events("GET /connectors/{name}/events", "listConnectorEvents")
            .summary("List the events of a connector, and who triggered them")
            .error(404, "The connector does not exist and has no retained events."),
        events("GET /events", "listEvents")
            .grpc("Events/List")
            .summary("List the events of all connectors and workers, and who triggered them"),
    ]
}

#[derive(Debug, Serialize, JsonSchema)]
struct EventList<'a> {
    events: Vec<Event<'a>>,
    /// The cursor to pass as `after` in the next request, to get newer events.
    after: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Event<'a> {
    number: u64,
    /// For a repeated event, the time of the latest occurrence.
    #[schemars(extend("format" = "date-time"))]
    time: Option<String>,
    /// For example `CREATED`, `CHANGED`, `FAILED` or `WORKER_LOST`.
    kind: &'a str,
    /// `null` for a worker event.
    connector: Option<&'a str>,
    /// Empty if the event concerns the connector itself.
    tasks: &'a [u32],
    worker: Option<&'a str>,
    /// For a move, the worker that ran the unit before.
    from_worker: Option<&'a str>,
    reason: Option<&'a str>,
    /// The client that requested the change. `null` if the cluster triggered the event.
    by: Option<Caller<'a>>,
    /// For a configuration change, the keys that changed. Values that may be secrets are `[hidden]`.
    changes: Vec<KeyChange<'a>>,
    /// How many more keys have changed than are listed.
    more_changes: u32,
    times: u32,
    /// The time of the first occurrence. Set only if `times` is greater than 1.
    #[schemars(extend("format" = "date-time"))]
    first_time: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Caller<'a> {
    /// Verified only if the cluster has an access file.
    user: Option<&'a str>,
    /// For example `kcctl/0.1.0`.
    client: Option<&'a str>,
    address: Option<&'a str>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct KeyChange<'a> {
    key: &'a str,
    /// `null` if the key was added.
    before: Option<&'a str>,
    /// `null` if the key was removed.
    after: Option<&'a str>,
}

/// Lists a connector's events, or those of all connectors and workers if the path names none.
async fn list(call: Call) -> Answer {
    let (app, query) = (&call.app, &call.query);
    let millis = |name| Ok::<_, ApiError>(query.number(name)?.map(Duration::from_millis));
    let wanted = EventQuery {
        connector: call.name.clone(),
        task: query.number("task")?,
        max_age: millis("max_age_ms")?,
        after: query.number("after")?.unwrap_or_default(),
        wait: millis("wait_ms")?.unwrap_or_default(),
    };
    let tail = query.number("tail")?.unwrap_or(usize::MAX);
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

#[tonic::async_trait]
impl Events for GrpcApi {
    async fn list(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let query = EventQuery {
            connector: request.connector,
            task: request.task,
            max_age: request.max_age_ms.map(Duration::from_millis),
            after: request.after,
            wait: Duration::from_millis(request.wait_ms.into()),
        };
        answered(app.events(&query)).await
    }
}
