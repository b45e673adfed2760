//! `GET /connectors/{name}/history`, which Kafka Connect does not have.

use axum::response::Response;
use serde::Serialize;
use towpath_types::ConnectorConfig;

use super::events::Caller;
use super::reply;
use crate::app::App;
use crate::clock::iso;
use crate::error::ApiError;

#[derive(Debug, Serialize)]
struct ConfigRevision<'a> {
    revision: u64,
    time: Option<String>,
    by: Option<Caller<'a>>,
    config: ConnectorConfig,
}

pub(super) async fn list(app: &App, connector: &str) -> Result<Response, ApiError> {
    let listed = app.history(connector).await?;
    let revisions = listed.revisions.iter().map(|kept| ConfigRevision {
        revision: kept.revision,
        time: kept.time_ms.and_then(iso),
        by: kept.by.as_ref().map(Into::into),
        config: kept.config.clone().unwrap_or_default().into(),
    });
    Ok(reply::ok(&revisions.collect::<Vec<_>>()))
}
