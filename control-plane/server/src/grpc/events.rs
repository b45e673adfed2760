//! The `towpath.v1.Events` service, and identification of gRPC callers.

use std::time::Duration;

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::events_server::Events;

use super::{GrpcApi, answered};
use crate::app::{App, EventQuery};

#[tonic::async_trait]
impl Events for GrpcApi {
    async fn list(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let request = request.into_inner();
        let query = EventQuery {
            connector: request.connector,
            task: request.task,
            max_age: request.max_age_ms.map(Duration::from_millis),
            after: request.after,
            wait: Duration::from_millis(request.wait_ms.into()),
        };
        answered(self.app.events(&query)).await
    }
}

impl GrpcApi {
    /// Binds the application layer to the request's caller. Needed for operations that record events or depend on the
    /// caller's roles.
    pub(super) fn app_for<T>(&self, request: &Request<T>) -> App {
        let headers = request.metadata().as_ref();
        self.app.asked_by(headers, request.extensions())
    }
}
