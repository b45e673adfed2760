//! The event log. Includes the `towpath.v1.Events` service.

use tonic::{Request, Response};
use towpath_rest::events::EventList;
use towpath_wire::v1;
use towpath_wire::v1::events_server::Events;

use super::operation::{Answer, Call, Operation};
use crate::grpc::{GrpcApi, GrpcResult};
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
            .returns::<EventList>(200, "Oldest first.")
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

/// Lists a connector's events, or those of all connectors and workers if the path names none.
async fn list(call: Call) -> Answer {
    let app = &call.app;
    let query = &call.query;
    let wanted = v1::ListEventsRequest {
        connector: call.name.clone(),
        task: query.number("task")?,
        max_age_ms: query.number("max_age_ms")?,
        after: query.number("after")?.unwrap_or_default(),
        wait_ms: query
            .number::<u64>("wait_ms")?
            .map_or(0, |wait| wait.try_into().unwrap_or(u32::MAX)),
    };
    let tail = query.number("tail")?.unwrap_or(usize::MAX);
    let listed = app.events(&wanted).await?;
    let older = listed.events.len().saturating_sub(tail);
    Ok(reply::ok(&EventList {
        events: listed.events.into_iter().skip(older).map(Into::into).collect(),
        after: listed.last,
    }))
}

#[tonic::async_trait]
impl Events for GrpcApi {
    async fn list(&self, request: Request<v1::ListEventsRequest>) -> GrpcResult<v1::ListEventsResponse> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.events(request.get_ref()).await?))
    }
}
