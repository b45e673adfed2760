//! The `towpath.v1.Records` service.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::records_server::Records;

use super::{GrpcApi, answered};

#[tonic::async_trait]
impl Records for GrpcApi {
    async fn tap(&self, request: Request<v1::TapRequest>) -> Result<Response<v1::TappedRecords>, Status> {
        let app = self.app_for(&request)?;
        answered(app.tap(request.into_inner())).await
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Result<Response<v1::DeadLetters>, Status> {
        let app = self.app_for(&request)?;
        answered(app.dead_letters(request.into_inner())).await
    }

    async fn get_dead_letter(
        &self,
        request: Request<v1::GetDeadLetterRequest>,
    ) -> Result<Response<v1::DeadLetter>, Status> {
        let app = self.app_for(&request)?;
        answered(app.dead_letter(request.into_inner())).await
    }

    async fn replay(&self, request: Request<v1::ReplayRequest>) -> Result<Response<v1::Replayed>, Status> {
        answered(self.app_for(&request)?.replay(request.into_inner())).await
    }

    async fn find_offsets(
        &self,
        request: Request<v1::FindOffsetsRequest>,
    ) -> Result<Response<v1::GetOffsetsResponse>, Status> {
        let app = self.app_for(&request)?;
        answered(app.find_offsets(request.into_inner())).await
    }
}
