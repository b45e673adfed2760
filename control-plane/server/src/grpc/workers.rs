//! The `towpath.v1.Workers` service.

use tonic::{Request, Response, Status};
use towpath_types::ProcessId;
use towpath_wire::v1;
use towpath_wire::v1::workers_server::Workers;

use super::{GrpcApi, answered};

#[tonic::async_trait]
impl Workers for GrpcApi {
    async fn list(
        &self,
        request: Request<v1::ListWorkersRequest>,
    ) -> Result<Response<v1::ListWorkersResponse>, Status> {
        let app = self.app_for(&request)?;
        answered(async {
            let workers = app.workers().await?.into_iter().map(Into::into);
            Ok(v1::ListWorkersResponse {
                workers: workers.collect(),
            })
        })
        .await
    }

    async fn get(&self, request: Request<v1::GetWorkerRequest>) -> Result<Response<v1::Worker>, Status> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        answered(async {
            let (worker, units) = app.worker(&name).await?;
            Ok(v1::Worker {
                units: units.into_iter().map(Into::into).collect(),
                ..worker.into()
            })
        })
        .await
    }

    async fn drain(
        &self,
        request: Request<v1::DrainWorkerRequest>,
    ) -> Result<Response<v1::DrainWorkerResponse>, Status> {
        let app = self.app_for(&request)?;
        let v1::DrainWorkerRequest { name, process_id } = request.into_inner();
        let process = (!process_id.is_empty()).then(|| ProcessId::from(process_id));
        answered(async {
            app.set_draining(&name, process, true).await?;
            Ok(v1::DrainWorkerResponse {})
        })
        .await
    }

    async fn undrain(
        &self,
        request: Request<v1::UndrainWorkerRequest>,
    ) -> Result<Response<v1::UndrainWorkerResponse>, Status> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        answered(async {
            app.set_draining(&name, None, false).await?;
            Ok(v1::UndrainWorkerResponse {})
        })
        .await
    }

    async fn list_loggers(
        &self,
        request: Request<v1::ListLoggersRequest>,
    ) -> Result<Response<v1::ListLoggersResponse>, Status> {
        let app = self.app_for(&request)?;
        answered(async {
            let loggers = app.loggers(None).await?.into_iter();
            let loggers = loggers.map(|(name, logger)| v1::Logger {
                name,
                level: logger.level,
                last_modified: logger.last_modified,
            });
            Ok(v1::ListLoggersResponse {
                loggers: loggers.collect(),
            })
        })
        .await
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        let app = self.app_for(&request)?;
        let v1::SetLogLevelRequest { logger, level } = request.into_inner();
        answered(async {
            let changed = app.set_log_level(&logger, &level, None).await?;
            Ok(v1::SetLogLevelResponse { changed })
        })
        .await
    }
}
