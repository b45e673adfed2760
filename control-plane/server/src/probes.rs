//! A read-only port with `/metrics` and `/health`, for a process whose API is closed. It does not depend on a node, so
//! it also answers while the node cannot start.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::StatusCode;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_telemetry::metrics::Samples;
use towpath_transport::{Protection, Server};

use crate::metrics::render;

/// What a process shows at its read-only port, which has no login.
pub trait Probes: Send + Sync + 'static {
    /// Writes the metrics. It is called on a thread that may block.
    fn write_metrics(&self, out: &mut dyn Samples);

    /// Returns the body of `/health`.
    ///
    /// # Errors
    /// The body, if the status must be 503.
    fn health(&self) -> Result<Value, Value>;
}

/// Serves the port until `stop` is cancelled.
pub async fn serve_probes(listener: TcpListener, probes: Arc<dyn Probes>, stop: CancellationToken) {
    let routes = Router::new()
        .route("/metrics", get(metrics))
        .route("/health", get(health))
        .with_state(probes);
    Server::new(routes, Protection::default())
        .run(listener, stop)
        .await;
}

async fn metrics(State(probes): State<Arc<dyn Probes>>) -> Response {
    render(move |out| probes.write_metrics(out)).await
}

async fn health(State(probes): State<Arc<dyn Probes>>) -> Response {
    match probes.health() {
        Ok(body) => Json(body).into_response(),
        Err(body) => (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response(),
    }
}
