//! A fake `Verdicts` service without verdicts, so that the output over gRPC equals that for the recorded REST responses.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::verdicts_server::Verdicts;

type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct NoVerdicts;

#[tonic::async_trait]
impl Verdicts for NoVerdicts {
    async fn get(&self, _: Request<v1::GetVerdictRequest>) -> Answer<v1::ConnectorHealth> {
        Err(Status::not_found(""))
    }

    async fn list(&self, _: Request<v1::ListVerdictsRequest>) -> Answer<v1::ListVerdictsResponse> {
        Ok(Response::new(v1::ListVerdictsResponse::default()))
    }

    async fn acknowledge(
        &self,
        _: Request<v1::AcknowledgeLossRequest>,
    ) -> Answer<v1::AcknowledgeLossResponse> {
        Err(Status::not_found(""))
    }

    async fn get_readiness(&self, _: Request<v1::GetReadinessRequest>) -> Answer<v1::ConnectorReadiness> {
        Ok(Response::new(v1::ConnectorReadiness::default()))
    }
}
