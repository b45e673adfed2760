//! Workers and their log levels. Includes the `towpath.v1.Workers` service.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use tonic::{Request, Response};
use towpath_rest::iso;
use towpath_rest::load::WorkerLoad;
use towpath_rest::logs::LoggerLevel;
use towpath_types::ProcessId;
use towpath_wire::v1;
use towpath_wire::v1::workers_server::Workers;

use super::operation::{Answer, Call, Operation};
use super::schemas::LevelRequest;
use crate::app::WorkerDetails;
use crate::grpc::{GrpcApi, GrpcResult};
use crate::guard::Role::{Admin, Operator, Viewer};
use crate::guard::{Need, Target};
use crate::rest::{body, reply};

const UNKNOWN_WORKER: &str = "The worker is not registered.";

/// A worker with its labels and the measured load of its tasks.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct ListedWorker {
    #[serde(flatten)]
    worker: WorkerLoad,
    /// The labels from `worker.labels`.
    labels: BTreeMap<String, String>,
    /// The value of the label that `--zone-label` names.
    zone: Option<String>,
    tasks: u32,
    /// The load of the measured tasks, in points. One core, 100 MB/s and 4 GB each count 1,000.
    load: f64,
    cpu_cores: f64,
    bytes_per_second: f64,
    /// Why units cannot leave a draining worker, and what to do.
    obstacles: BTreeSet<String>,
    /// When the worker was lost. Present only in the state `LOST`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    lost_time: Option<String>,
}

impl From<WorkerDetails> for ListedWorker {
    fn from(details: WorkerDetails) -> Self {
        Self {
            worker: details.load.into(),
            labels: details.labels,
            zone: details.placement.zone,
            tasks: details.placement.tasks,
            load: details.placement.load,
            cpu_cores: details.placement.cpu_cores,
            bytes_per_second: details.placement.bytes_per_second,
            obstacles: details.obstacles,
            lost_time: details.lost_ms.and_then(|ms| iso(ms.cast_signed())),
        }
    }
}

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("cluster.read", Need::Cluster(Viewer)).grpc("Workers/List").grpc("Workers/Get"),
        Operation::new("cluster.read", Need::Cluster(Viewer))
            .rest("GET /workers", "listWorkers", list_workers)
            .summary("List the workers with their labels, load and memory")
            .not_in_kafka_connect()
            .returns::<Vec<ListedWorker>>(200, "The workers, sorted by name."),
        Operation::audited("worker.drain", Need::OperatorOrItself)
            .target(Target::Name)
            .grpc("Workers/Drain")
            .rest("PUT /workers/{name}/drain", "drainWorker", drain)
            .summary("Drain a worker: move its units to other workers, and give it no new ones")
            .not_in_kafka_connect()
            .returns_nothing(202, "The units will move. `GET /workers` shows the progress.")
            .error(404, UNKNOWN_WORKER),
        Operation::audited("worker.undrain", Need::Cluster(Operator))
            .target(Target::Name)
            .grpc("Workers/Undrain")
            .rest("DELETE /workers/{name}/drain", "undrainWorker", undrain)
            .summary("Make a drained worker accept units again")
            .not_in_kafka_connect()
            .returns_nothing(204, "The worker accepts units.")
            .error(404, UNKNOWN_WORKER),
        Operation::new("logger.read", Need::Cluster(Viewer))
            .grpc("Workers/ListLoggers")
            .rest("GET /admin/loggers", "listLoggers", list_loggers)
            .summary("List the workers' log levels")
            .returns::<BTreeMap<String, LoggerLevel>>(200, "The most verbose level, by name."),
        Operation::new("logger.read", Need::Cluster(Viewer))
            .rest("GET /admin/loggers/{name}", "getLogger", get_logger)
            .summary("Get the level of a logger")
            .returns::<LoggerLevel>(200, "The level.")
            .error(404, "The logger does not exist."),
        Operation::audited("logger.set", Need::Cluster(Admin))
            .target(Target::Name)
            .grpc("Workers/SetLogLevel")
            .rest("PUT /admin/loggers/{name}", "setLogLevel", set_log_level)
            .summary("Set the level of a logger")
            .description(
                "The name also matches every logger that starts with it. The level applies to all workers. A request \
                 to a worker's own port applies only to that worker, unless the scope is `cluster`.",
            )
            .query::<String>("scope", "`worker` (the default) or `cluster`.")
            .body::<LevelRequest>()
            .returns::<Vec<String>>(200, "The loggers whose level has changed.")
            .returns_nothing(204, "With `scope=cluster`: the level was set.")
            .error(400, "The body has no `level`.")
            .error(404, "The level does not exist."),
    ]
}

async fn list_workers(call: Call) -> Answer {
    let workers = call.app.worker_details().await?.into_iter();
    Ok(reply::ok(&workers.map(ListedWorker::from).collect::<Vec<_>>()))
}

async fn drain(call: Call) -> Answer {
    call.app.set_draining(&call.name, None, true).await?;
    Ok(reply::empty(StatusCode::ACCEPTED))
}

async fn undrain(call: Call) -> Answer {
    call.app.set_draining(&call.name, None, false).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn list_loggers(call: Call) -> Answer {
    Ok(reply::ok(&call.app.loggers(call.worker.as_deref()).await?))
}

async fn get_logger(call: Call) -> Answer {
    let logger = call.app.logger(&call.name, call.worker.as_deref()).await?;
    Ok(reply::ok(&logger))
}

/// Sets a log level. Any scope other than `cluster` means the worker that received the request. A request sent directly
/// to the control plane applies to all workers.
async fn set_log_level(call: Call) -> Answer {
    let level = body::log_level(&call.body)?;
    let scope = call.query.text("scope").unwrap_or_default();
    if scope.eq_ignore_ascii_case("cluster") {
        call.app.set_log_level(&call.name, &level, None).await?;
        return Ok(reply::empty(StatusCode::NO_CONTENT));
    }
    let worker = call.worker.as_deref();
    Ok(reply::ok(
        &call.app.set_log_level(&call.name, &level, worker).await?,
    ))
}

#[tonic::async_trait]
impl Workers for GrpcApi {
    async fn list(&self, request: Request<v1::ListWorkersRequest>) -> GrpcResult<v1::ListWorkersResponse> {
        let app = self.app_for(&request)?;
        let workers = app.workers().await?;
        Ok(Response::new(v1::ListWorkersResponse { workers }))
    }

    async fn get(&self, request: Request<v1::GetWorkerRequest>) -> GrpcResult<v1::Worker> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new(app.worker(&name).await?))
    }

    async fn drain(&self, request: Request<v1::DrainWorkerRequest>) -> GrpcResult<v1::DrainWorkerResponse> {
        let app = self.app_for(&request)?;
        let v1::DrainWorkerRequest { name, process_id } = request.into_inner();
        let process = (!process_id.is_empty()).then(|| ProcessId::from(process_id));
        app.set_draining(&name, process, true).await?;
        Ok(Response::new(v1::DrainWorkerResponse {}))
    }

    async fn undrain(
        &self,
        request: Request<v1::UndrainWorkerRequest>,
    ) -> GrpcResult<v1::UndrainWorkerResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        app.set_draining(&name, None, false).await?;
        Ok(Response::new(v1::UndrainWorkerResponse {}))
    }

    async fn list_loggers(
        &self,
        request: Request<v1::ListLoggersRequest>,
    ) -> GrpcResult<v1::ListLoggersResponse> {
        let app = self.app_for(&request)?;
        let loggers = app.loggers(None).await?.into_iter();
        let loggers = loggers.map(|(name, logger)| v1::Logger {
            name,
            level: logger.level,
            last_modified: logger.last_modified,
        });
        Ok(Response::new(v1::ListLoggersResponse {
            loggers: loggers.collect(),
        }))
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> GrpcResult<v1::SetLogLevelResponse> {
        let app = self.app_for(&request)?;
        let v1::SetLogLevelRequest { logger, level } = request.into_inner();
        let changed = app.set_log_level(&logger, &level, None).await?;
        Ok(Response::new(v1::SetLogLevelResponse { changed }))
    }
}
