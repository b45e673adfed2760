//! The server's versions and Kafka cluster.

use towpath_wire::v1;

use super::ApiError;
use super::cluster::Cluster;
use super::model::ServerInfo;

impl Cluster {
    pub(crate) async fn info(&self) -> Result<ServerInfo, ApiError> {
        match self {
            Self::Rest(rest) => rest.get("/").await,
            Self::Grpc(grpc) => {
                let answer = grpc
                    .ask(v1::GetInfoRequest {}, async |r| grpc.cluster().get_info(r).await)
                    .await?;
                Ok(answer.into())
            }
        }
    }
}
