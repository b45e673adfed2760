//! The `towpath.v1.Cluster` service.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::cluster_server::Cluster;

use super::GrpcApi;

#[tonic::async_trait]
impl Cluster for GrpcApi {
    async fn get_info(
        &self,
        request: Request<v1::GetInfoRequest>,
    ) -> Result<Response<v1::GetInfoResponse>, Status> {
        let app = self.app_for(&request)?;
        let info = app.info();
        Ok(Response::new(v1::GetInfoResponse {
            version: info.version.to_owned(),
            commit: info.commit.to_owned(),
            kafka_cluster_id: info.kafka_cluster_id.as_ref().to_owned(),
            towpath_version: info.towpath_version.to_owned(),
        }))
    }
}
