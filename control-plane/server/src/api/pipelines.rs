//! The operations on pipelines. Includes the `towpath.v1.Pipelines` service. Roles are granted for connectors, so the
//! application layer checks them once it knows the pipeline's connectors.

use http::StatusCode;
use serde::de::DeserializeOwned;
use tonic::{Request, Response};
use towpath_wire::v1;
use towpath_wire::v1::pipelines_server::Pipelines;

use super::operation::{Answer, Call, NO_WORKER, Operation};
use crate::app::App;
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Need;
use crate::guard::Role::{Editor, Viewer};
use crate::rest::query::bad_query;
use crate::rest::reply;

const NO_PIPELINE: &str = "The pipeline does not exist.";
const FAILED_CHECK: &str = "The body is invalid, or a check failed.";
/// The maximum size of an error message. A gRPC error travels in a header, which clients limit to 8 KB after
/// percent-encoding.
const MAX_ERROR_BYTES: usize = 2_000;

pub(super) fn operations() -> Vec<Operation> {
    let edit = |action| Operation::audited(action, Need::Pipeline(Editor));
    let operations = [
        Operation::new("pipeline.list", Need::Anywhere(Viewer))
            .grpc("Pipelines/List")
            .rest("GET /pipelines", "listPipelines", list)
            .summary("List the pipelines")
            .returns::<v1::ListPipelinesResponse>(200, "The pipelines, without their tables."),
        Operation::new("pipeline.describe", Need::Pipeline(Viewer))
            .grpc("Pipelines/Describe")
            .rest("GET /pipelines/{name}", "describePipeline", describe)
            .summary("Get a pipeline with its tables")
            .returns::<v1::Pipeline>(200, "The pipeline.")
            .error(404, NO_PIPELINE),
        edit("pipeline.check")
            .grpc("Pipelines/Check")
            .rest("POST /pipelines/{name}/check", "checkPipeline", check)
            .strict()
            .summary("Check a pipeline without creating it")
            .body::<v1::CreatePipelineRequest>()
            .returns::<v1::PipelinePlan>(200, "The plan, which may be invalid.")
            .error(400, "The body is invalid.")
            .error(503, NO_WORKER),
        edit("pipeline.create")
            .grpc("Pipelines/Create")
            .rest("PUT /pipelines/{name}", "createPipeline", put)
            .strict()
            .summary("Create a pipeline, or add a target")
            .body::<v1::CreatePipelineRequest>()
            .returns::<v1::PipelinePlan>(200, "The plan.")
            .error(400, FAILED_CHECK)
            .error(503, NO_WORKER),
        edit("pipeline.change")
            .grpc("Pipelines/Change")
            .rest("PATCH /pipelines/{name}", "changePipeline", patch)
            .strict()
            .summary("Change a pipeline's tables or format")
            .body::<v1::ChangePipelineRequest>()
            .returns::<v1::PipelinePlan>(200, "The plan.")
            .error(400, FAILED_CHECK)
            .error(404, NO_PIPELINE)
            .error(503, NO_WORKER),
        edit("pipeline.resync")
            .grpc("Pipelines/Resync")
            .rest("POST /pipelines/{name}/resync", "resyncPipeline", post_resync)
            .strict()
            .summary("Load a pipeline's tables again")
            .body::<v1::ResyncPipelineRequest>()
            .returns::<v1::ResyncResponse>(202, "The request is stored.")
            .error(400, "The body is invalid, or a table is not copied.")
            .error(404, NO_PIPELINE)
            .error(503, NO_WORKER),
        edit("pipeline.delete")
            .grpc("Pipelines/Delete")
            .rest("DELETE /pipelines/{name}", "deletePipeline", delete)
            .strict()
            .summary("Remove a pipeline, but not its copy")
            .flag("dry_run", false, "Only list the resources.")
            .flag("force", false, "Continue if a resource cannot be removed.")
            .returns::<v1::DeletePipelineResponse>(200, "The resources.")
            .error(400, "A flag is invalid.")
            .error(404, NO_PIPELINE)
            .error(503, NO_WORKER),
    ];
    operations.map(Operation::not_in_kafka_connect).into()
}

async fn list(call: Call) -> Answer {
    Ok(reply::ok(&Box::pin(call.app.list_pipelines()).await?))
}

async fn describe(call: Call) -> Answer {
    Ok(reply::ok(
        &Box::pin(call.app.describe_pipeline(&call.name)).await?,
    ))
}

async fn check(call: Call) -> Answer {
    let request = v1::CreatePipelineRequest {
        name: call.name,
        ..parse(&call.body)?
    };
    Ok(reply::ok(&plan(&call.app, &request).await?))
}

async fn put(call: Call) -> Answer {
    let request = v1::CreatePipelineRequest {
        name: call.name,
        ..parse(&call.body)?
    };
    Ok(reply::ok(&create(&call.app, request).await?))
}

async fn patch(call: Call) -> Answer {
    let request = v1::ChangePipelineRequest {
        name: call.name,
        ..parse(&call.body)?
    };
    Ok(reply::ok(&change(&call.app, request).await?))
}

async fn post_resync(call: Call) -> Answer {
    let request = v1::ResyncPipelineRequest {
        name: call.name,
        ..parse(&call.body)?
    };
    Ok(reply::json(
        StatusCode::ACCEPTED,
        &resync(&call.app, request).await?,
    ))
}

async fn delete(call: Call) -> Answer {
    // Reject an invalid flag. Other routes read it as false, as Kafka Connect does, but here `dry_run=1` would then
    // delete the pipeline.
    let flag = |name| match call.query.all(name).next() {
        None => Ok(false),
        Some(value) => value
            .to_ascii_lowercase()
            .parse()
            .map_err(|_| bad_query(format!("`{name}` must be `true` or `false`"))),
    };
    let request = v1::DeletePipelineRequest {
        dry_run: flag("dry_run")?,
        force: flag("force")?,
        name: call.name,
    };
    Ok(reply::ok(&remove(&call.app, request).await?))
}

fn parse<T: Default + DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_slice(body).map_err(|error| {
        // Remove quoted text from the error, because the parser quotes a string of the wrong type, which can be a URL
        // with a password.
        let mut reason = error.to_string();
        if let Some((start, end)) = reason.find(" \"").zip(reason.rfind('"')) {
            reason.replace_range(start..=end, "");
        }
        bad_query(format!("The body is not a valid request: {reason}"))
    })
}

async fn plan(app: &App, request: &v1::CreatePipelineRequest) -> Result<v1::PipelinePlan, ApiError> {
    require_editor(app, request)?;
    Box::pin(app.check_pipeline(request)).await
}

async fn create(app: &App, request: v1::CreatePipelineRequest) -> Result<v1::PipelinePlan, ApiError> {
    require_editor(app, &request)?;
    let name = request.name.clone();
    let returns_findings = request.return_findings;
    let steps = |app: App| async move { Box::pin(app.create_pipeline(&request)).await };
    outcome(app, app.in_turn(&name, steps).await?, returns_findings)
}

async fn change(app: &App, request: v1::ChangePipelineRequest) -> Result<v1::PipelinePlan, ApiError> {
    if request.dry_run {
        app.permit().note_dry_run();
    }
    let name = request.name.clone();
    let returns_findings = request.return_findings;
    let steps = |app: App| async move { Box::pin(app.change_pipeline(&request)).await };
    outcome(app, app.in_turn(&name, steps).await?, returns_findings)
}

async fn resync(app: &App, request: v1::ResyncPipelineRequest) -> Result<v1::ResyncResponse, ApiError> {
    let name = request.name.clone();
    let steps = |app: App| async move { Box::pin(app.resync_pipeline(&request)).await };
    app.in_turn(&name, steps).await
}

async fn remove(
    app: &App,
    request: v1::DeletePipelineRequest,
) -> Result<v1::DeletePipelineResponse, ApiError> {
    if request.dry_run {
        app.permit().note_dry_run();
    }
    let name = request.name.clone();
    let steps = |app: App| async move { Box::pin(app.delete_pipeline(&request)).await };
    app.in_turn(&name, steps).await
}

fn require_editor(app: &App, request: &v1::CreatePipelineRequest) -> Result<(), ApiError> {
    app.permit()
        .require_role(Editor, &format!("{}-source", request.name))
}

/// Turns an invalid plan into an error, so that a client cannot mistake it for success.
fn outcome(app: &App, plan: v1::PipelinePlan, returns_findings: bool) -> Result<v1::PipelinePlan, ApiError> {
    if plan.is_valid {
        return Ok(plan);
    }

    let errors: Vec<_> = plan
        .findings
        .iter()
        .filter(|finding| finding.severity == "ERROR")
        .collect();
    let summary = format!("the checks found {} problem(s)", errors.len());
    app.permit().note_failure(summary.clone());
    if returns_findings {
        return Ok(plan);
    }

    let mut lines = String::new();
    for error in errors {
        let parts = [&error.connector, &error.message, &error.fix].map(String::as_str);
        lines.push('\n');
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        lines += &parts.join(": ");
    }

    lines.truncate(lines.floor_char_boundary(MAX_ERROR_BYTES));
    Err(bad_query(format!(
        "{summary}; set `return_findings` to get all of them, with any SQL script:{lines}"
    )))
}

#[tonic::async_trait]
impl Pipelines for GrpcApi {
    async fn check(&self, request: Request<v1::CreatePipelineRequest>) -> GrpcResult<v1::PipelinePlan> {
        let app = self.app_for(&request)?;
        Ok(Response::new(plan(&app, request.get_ref()).await?))
    }

    async fn create(&self, request: Request<v1::CreatePipelineRequest>) -> GrpcResult<v1::PipelinePlan> {
        let app = self.app_for(&request)?;
        Ok(Response::new(create(&app, request.into_inner()).await?))
    }

    async fn change(&self, request: Request<v1::ChangePipelineRequest>) -> GrpcResult<v1::PipelinePlan> {
        let app = self.app_for(&request)?;
        Ok(Response::new(change(&app, request.into_inner()).await?))
    }

    async fn list(
        &self,
        request: Request<v1::ListPipelinesRequest>,
    ) -> GrpcResult<v1::ListPipelinesResponse> {
        let app = self.app_for(&request)?;
        Ok(Response::new(Box::pin(app.list_pipelines()).await?))
    }

    async fn describe(&self, request: Request<v1::DescribePipelineRequest>) -> GrpcResult<v1::Pipeline> {
        let app = self.app_for(&request)?;
        Ok(Response::new(
            Box::pin(app.describe_pipeline(&request.get_ref().name)).await?,
        ))
    }

    async fn resync(&self, request: Request<v1::ResyncPipelineRequest>) -> GrpcResult<v1::ResyncResponse> {
        let app = self.app_for(&request)?;
        Ok(Response::new(resync(&app, request.into_inner()).await?))
    }

    async fn delete(
        &self,
        request: Request<v1::DeletePipelineRequest>,
    ) -> GrpcResult<v1::DeletePipelineResponse> {
        let app = self.app_for(&request)?;
        Ok(Response::new(remove(&app, request.into_inner()).await?))
    }
}
