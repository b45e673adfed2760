//! The `towpath.v1.History` service.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::history_server::History;

use super::{GrpcApi, answered};

#[tonic::async_trait]
impl History for GrpcApi {
    async fn list(
        &self,
        request: Request<v1::ListRevisionsRequest>,
    ) -> Result<Response<v1::ListRevisionsResponse>, Status> {
        let app = self.app_for(&request)?;
        answered(app.history(&request.into_inner().connector)).await
    }
}
