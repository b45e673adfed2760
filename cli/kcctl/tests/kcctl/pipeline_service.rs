//! A fake `Pipelines` service, which reports a chosen release and records the requests to create a pipeline.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::pipelines_server::Pipelines;

use crate::grpc_server::Fake;

type Answer<T> = Result<Response<T>, Status>;

fn unused<T>() -> Answer<T> {
    Err(Status::unimplemented(""))
}

#[tonic::async_trait]
impl Pipelines for Fake {
    async fn list(&self, _: Request<v1::ListPipelinesRequest>) -> Answer<v1::ListPipelinesResponse> {
        Ok(Response::new(self.pipelines()))
    }

    async fn create(&self, request: Request<v1::CreatePipelineRequest>) -> Answer<v1::PipelinePlan> {
        self.note("create pipeline", &request);
        Ok(Response::new(v1::PipelinePlan::default()))
    }

    async fn check(&self, _: Request<v1::CreatePipelineRequest>) -> Answer<v1::PipelinePlan> {
        unused()
    }

    async fn change(&self, _: Request<v1::ChangePipelineRequest>) -> Answer<v1::PipelinePlan> {
        unused()
    }

    async fn describe(&self, _: Request<v1::DescribePipelineRequest>) -> Answer<v1::Pipeline> {
        unused()
    }

    async fn resync(&self, _: Request<v1::ResyncPipelineRequest>) -> Answer<v1::ResyncResponse> {
        unused()
    }

    async fn delete(&self, _: Request<v1::DeletePipelineRequest>) -> Answer<v1::DeletePipelineResponse> {
        unused()
    }
}
