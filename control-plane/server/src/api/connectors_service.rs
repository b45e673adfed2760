//! The `towpath.v1.Connectors` service. Its methods are declared together with their REST routes.

mod convert;
mod watch;

use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use towpath_rest::backfill::BackfillRequest;
use towpath_types::TargetState;
use towpath_wire::v1;
use towpath_wire::v1::connectors_server::Connectors;

use super::typed_offsets;
use crate::app::{Expansion, NewConnector, OffsetRequest, RestartOptions};
use crate::grpc::{GrpcApi, GrpcResult};
use crate::runs::Repetition;

#[tonic::async_trait]
impl Connectors for GrpcApi {
    async fn create(&self, request: Request<v1::CreateConnectorRequest>) -> GrpcResult<v1::Connector> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let initial_state = v1::TargetState::try_from(request.initial_state).map_err(|_unknown| {
            Status::invalid_argument(format!(
                "`initial_state` has the unknown value {}: use TARGET_STATE_RUNNING, TARGET_STATE_PAUSED or \
                 TARGET_STATE_STOPPED",
                request.initial_state
            ))
        })?;
        let new = NewConnector {
            initial_state: initial_state.into(),
            name: request.name,
            config: request.config.unwrap_or_default().into(),
        };
        Ok(Response::new((&app.create(new).await?).into()))
    }

    async fn get(&self, request: Request<v1::GetConnectorRequest>) -> GrpcResult<v1::Connector> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new((&app.get(&name).await?).into()))
    }

    async fn list(
        &self,
        request: Request<v1::ListConnectorsRequest>,
    ) -> GrpcResult<v1::ListConnectorsResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let expansion = Expansion {
            info: request.with_info,
            status: request.with_status,
        };
        let listed = app.list(expansion).await?;
        Ok(Response::new(v1::ListConnectorsResponse {
            connectors: listed.iter().map(Into::into).collect(),
        }))
    }

    async fn put_config(&self, request: Request<v1::PutConfigRequest>) -> GrpcResult<v1::PutConfigResponse> {
        let app = self.app_for(&request)?;
        let v1::PutConfigRequest { name, config } = request.into_inner();
        let (view, created) = app.put_config(&name, config.unwrap_or_default().into()).await?;
        Ok(Response::new(v1::PutConfigResponse {
            connector: Some((&view).into()),
            created,
        }))
    }

    async fn patch_config(&self, request: Request<v1::PatchConfigRequest>) -> GrpcResult<v1::Connector> {
        let app = self.app_for(&request)?;
        let v1::PatchConfigRequest { name, patch } = request.into_inner();
        let patch = patch.unwrap_or_default().into();
        Ok(Response::new((&app.patch_config(&name, &patch).await?).into()))
    }

    async fn pause(
        &self,
        request: Request<v1::PauseConnectorRequest>,
    ) -> GrpcResult<v1::PauseConnectorResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        app.set_target(&name, TargetState::Paused, Repetition::Forced)
            .await?;
        Ok(Response::new(v1::PauseConnectorResponse {}))
    }

    async fn resume(
        &self,
        request: Request<v1::ResumeConnectorRequest>,
    ) -> GrpcResult<v1::ResumeConnectorResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        app.set_target(&name, TargetState::Running, Repetition::Forced)
            .await?;
        Ok(Response::new(v1::ResumeConnectorResponse {}))
    }

    async fn stop(
        &self,
        request: Request<v1::StopConnectorRequest>,
    ) -> GrpcResult<v1::StopConnectorResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        app.set_target(&name, TargetState::Stopped, Repetition::Forced)
            .await?;
        Ok(Response::new(v1::StopConnectorResponse {}))
    }

    async fn restart(
        &self,
        request: Request<v1::RestartConnectorRequest>,
    ) -> GrpcResult<v1::RestartConnectorResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let options = RestartOptions {
            include_tasks: request.include_tasks,
            only_failed: request.only_failed,
        };
        let status = app.restart(&request.name, options).await?;
        Ok(Response::new(v1::RestartConnectorResponse {
            status: status.as_ref().map(Into::into),
        }))
    }

    async fn restart_task(
        &self,
        request: Request<v1::RestartTaskRequest>,
    ) -> GrpcResult<v1::RestartTaskResponse> {
        let app = self.app_for(&request)?;
        let v1::RestartTaskRequest { name, task } = request.into_inner();
        app.restart_task(&name, i64::from(task)).await?;
        Ok(Response::new(v1::RestartTaskResponse {}))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteConnectorRequest>,
    ) -> GrpcResult<v1::DeleteConnectorResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        app.delete(&name).await?;
        Ok(Response::new(v1::DeleteConnectorResponse {}))
    }

    async fn get_status(
        &self,
        request: Request<v1::GetConnectorStatusRequest>,
    ) -> GrpcResult<v1::ConnectorStatus> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new((&app.status(&name).await?).into()))
    }

    async fn get_diagnostics(
        &self,
        request: Request<v1::GetDiagnosticsRequest>,
    ) -> GrpcResult<v1::ConnectorDiagnostics> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new(app.diagnostics(&name).await?))
    }

    async fn get_warnings(&self, request: Request<v1::GetWarningsRequest>) -> GrpcResult<v1::ConfigWarnings> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        let warnings = app.warnings(&name).await?;
        Ok(Response::new(v1::ConfigWarnings { warnings }))
    }

    async fn list_tasks(&self, request: Request<v1::ListTasksRequest>) -> GrpcResult<v1::ListTasksResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new(app.tasks(&name).await?.into()))
    }

    async fn get_topics(&self, request: Request<v1::GetTopicsRequest>) -> GrpcResult<v1::GetTopicsResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        Ok(Response::new(v1::GetTopicsResponse {
            topics: app.topics(&name).await?,
        }))
    }

    async fn get_offsets(
        &self,
        request: Request<v1::GetOffsetsRequest>,
    ) -> GrpcResult<v1::GetOffsetsResponse> {
        let app = self.app_for(&request)?;
        let v1::GetOffsetsRequest { name, typed } = request.into_inner();
        let offsets = app.offsets(&name).await?;
        Ok(Response::new(if typed {
            typed_offsets::response(app.get(&name).await?.kind, &offsets)?
        } else {
            v1::GetOffsetsResponse {
                offsets,
                ..Default::default()
            }
        }))
    }

    async fn alter_offsets(
        &self,
        request: Request<v1::AlterOffsetsRequest>,
    ) -> GrpcResult<v1::AlterOffsetsResponse> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let name = request.name.clone();
        let offsets = if request.source_offsets.is_empty() && request.sink_offsets.is_empty() {
            request.offsets
        } else {
            typed_offsets::changes(app.get(&name).await?.kind, request)?
        };
        let message = app.change_offsets(&name, OffsetRequest::Alter(offsets)).await?;
        Ok(Response::new(v1::AlterOffsetsResponse { message }))
    }

    async fn reset_offsets(
        &self,
        request: Request<v1::ResetOffsetsRequest>,
    ) -> GrpcResult<v1::ResetOffsetsResponse> {
        let app = self.app_for(&request)?;
        let name = request.into_inner().name;
        let message = app.change_offsets(&name, OffsetRequest::Reset).await?;
        Ok(Response::new(v1::ResetOffsetsResponse { message }))
    }

    async fn backfill(&self, request: Request<v1::BackfillRequest>) -> GrpcResult<v1::BackfillResponse> {
        let app = self.app_for(&request)?;
        let v1::BackfillRequest {
            name,
            tables,
            condition,
            cancel,
        } = request.into_inner();
        let target = app
            .backfill(
                &name,
                BackfillRequest {
                    tables,
                    condition,
                    cancel,
                },
            )
            .await?;
        let target_state = v1::TargetState::from(target).into();
        Ok(Response::new(v1::BackfillResponse { target_state }))
    }

    type WatchStream = ReceiverStream<Result<v1::ConnectorEvent, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> GrpcResult<Self::WatchStream> {
        self.begin_watch(self.app_for(&request)?.watch(request.into_inner().names))
    }
}
