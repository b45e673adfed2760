//! The gRPC services of a node: the API, worker sessions, reflection and health.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use towpath_raft::ClusterStore;
use towpath_wire::v1::worker_sessions_server::{WorkerSessions, WorkerSessionsServer};

use crate::startup::StartError;
use crate::{api, grpc};

/// How often the status of the gRPC health service is refreshed.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn grpc_services(
    api: grpc::GrpcApi,
    sessions: WorkerSessionsServer<impl WorkerSessions>,
) -> Result<(Router, HealthReporter), StartError> {
    let described = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(towpath_wire::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET);
        api::public_grpc_service_names()
            .into_iter()
            .fold(builder, tonic_reflection::server::Builder::with_service_name)
    };

    let reflection = described().build_v1().map_err(StartError::Reflection)?;
    // Many tools still use the v1alpha reflection API.
    let older_reflection = described().build_v1alpha().map_err(StartError::Reflection)?;
    let (health, health_service) = tonic_health::server::health_reporter();

    let mut services = api::grpc_services(api);
    services
        .add_service(health_service)
        .add_service(reflection)
        .add_service(older_reflection)
        .add_service(sessions);
    Ok((services.routes().into_axum_router(), health))
}

pub(super) async fn report_serving(health: &HealthReporter) {
    for service in api::grpc_service_names() {
        health.set_service_status(service, ServingStatus::Serving).await;
    }
}

/// Updates the overall gRPC health status. Like `GET /ready`, it is healthy only while the node takes part in
/// replication.
pub(super) async fn report_replication(
    health: HealthReporter,
    store: Arc<dyn ClusterStore>,
    stop: CancellationToken,
) {
    let mut reported = ServingStatus::Serving;
    while !stop.is_cancelled() {
        let status = if store.check_replication().is_ok() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        if std::mem::replace(&mut reported, status) != status {
            health.set_service_status("", status).await;
        }
        stop.run_until_cancelled(tokio::time::sleep(HEALTH_INTERVAL))
            .await;
    }
}
