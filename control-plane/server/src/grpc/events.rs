//! The `towpath.v1.Events` service.

use std::time::Duration;

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::events_server::Events;

use super::{GrpcApi, answered};
use crate::app::EventQuery;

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
