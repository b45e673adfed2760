//! `GET /permissions`, `GET /admin/audit` and `POST /admin/certificates`, which Kafka Connect does not have.

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::logs::number;
use super::query::Query;
use super::reply;
use crate::app::App;
use crate::error::ApiError;
use crate::guard::Audit;

/// Anyone may send a join request, so its body is kept small.
pub(super) const MAX_JOIN_REQUEST_BYTES: usize = 16 * 1024;

#[derive(Deserialize)]
struct JoinRequest {
    token: String,
    public_key: String,
}

pub(super) fn permissions(app: &App, query: &Query) -> Response {
    let permit = app.permit();
    reply::ok(&json!({"user": permit.user_name(), "actions": permit.actions(query.text("connector"))}))
}

pub(super) fn read_audit(audit: &Audit, query: &Query) -> Result<Response, ApiError> {
    if !audit.is_on() {
        return Err(ApiError::Refused {
            status: StatusCode::NOT_FOUND,
            message: "This node keeps no audit log: start it with `--audit-log FILE`".to_owned(),
        });
    }
    let after = number(query, "after")?.unwrap_or_default();
    Ok(reply::ok(&json!({"entries": audit.entries_after(after)})))
}

pub(super) async fn issue_certificate(app: &App, body: &[u8]) -> Result<Response, ApiError> {
    let malformed = || ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message: "The body must be a JSON object with `token` and, in Base64, `public_key`".to_owned(),
    };
    let request: JoinRequest = serde_json::from_slice(body).map_err(|_| malformed())?;
    let public_key = STANDARD.decode(request.public_key).map_err(|_| malformed())?;
    let certificate = app.issue_certificate(&request.token, &public_key).await?;
    Ok(reply::ok(&json!({"certificate": certificate})))
}
